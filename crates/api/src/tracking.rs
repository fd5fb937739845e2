//! The settings of open and click tracking.

use std::str::FromStr;

use model::TrackingSettings;

use crate::{DecodeError, v1};

/// Converts a tenant's tracking settings to the wire.
pub fn tracking_to_wire(settings: &TrackingSettings) -> v1::TrackingSettings {
    let mode = if settings.is_individual {
        v1::TrackingMode::Individual
    } else {
        v1::TrackingMode::Anonymous
    };
    let exempt_hosts = settings.exempt_hosts.iter().map(ToString::to_string);
    v1::TrackingSettings {
        opens: settings.opens,
        clicks: settings.clicks,
        mode: mode.into(),
        exempt_hosts: exempt_hosts.collect(),
    }
}

/// Converts stored tracking settings from the wire. An unknown mode is anonymous.
pub(crate) fn tracking_from_wire(
    wire: &v1::TrackingSettings,
) -> Result<TrackingSettings, DecodeError> {
    let exempt_hosts: Result<_, _> = wire.exempt_hosts.iter().map(|host| host.parse()).collect();
    Ok(TrackingSettings {
        opens: wire.opens,
        clicks: wire.clicks,
        is_individual: wire.mode() == v1::TrackingMode::Individual,
        exempt_hosts: exempt_hosts.map_err(|_| DecodeError::Field("tracking.exempt_hosts"))?,
    })
}

/// Reads "none", or a list such as "opens, clicks, anonymous". What it leaves out is not tracked. "anonymous" alone
/// keeps the tenant's switches.
impl FromStr for v1::MessageTracking {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.to_ascii_lowercase();
        let words: Vec<&str> = text.split(',').map(str::trim).collect();
        let is_known = |word: &&str| ["opens", "clicks", "anonymous"].contains(word);
        if words != ["none"] && !words.iter().all(is_known) {
            return Err("write none, or any of opens, clicks and anonymous, separated by commas");
        }
        let switch = |word| (words != ["anonymous"]).then(|| words.contains(&word));
        Ok(Self {
            opens: switch("opens"),
            clicks: switch("clicks"),
            anonymous: words.contains(&"anonymous"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_names_what_is_tracked() {
        let read = |text: &str| {
            let read: v1::MessageTracking = text.parse().ok()?;
            Some((read.opens, read.clicks, read.anonymous))
        };
        assert_eq!(read("None"), Some((Some(false), Some(false), false)));
        assert_eq!(read("clicks"), Some((Some(false), Some(true), false)));
        assert_eq!(read("opens, anonymous"), Some((Some(true), Some(false), true)));
        assert_eq!(read("anonymous"), Some((None, None, true)));
        for wrong in ["", "yes", "none, opens", "opens clicks"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}

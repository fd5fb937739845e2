//! The simulated providers, and settings that shorten hours to seconds.

use delivery::config::RawProviderLimits;
use mailsim::config::{Policy, RawDownWindow, RawMx, RawProvider, Tls};
use postrider::config::RawConfig;

/// Providers as the demo has them, and one that takes no mail at all.
///
/// Learned limits and the guard are on, as in every installation. A test that turns one off says why.
pub fn world() -> RawConfig {
    let mut config = RawConfig::default();
    config.nats.ack_wait = "10s".into();
    config.delivery.retry_delays = ["2s", "3s", "4s"].map(String::from).into();
    config.delivery.ehlo_name = "mail.postrider.example".into();
    config.mailsim.greylist = "1s".into();
    config.mailsim.providers = vec![
        provider("gmail"),
        RawProvider { rate_limit: Some("60/s".into()), ..provider("yahoo") },
        RawProvider { greylist: Some("1s".into()), ..provider("outlook") },
        RawProvider { latency: "20ms".into(), ..provider("slow") },
        RawProvider { policy: Policy::Reject, ..provider("rejects") },
        RawProvider {
            down: vec![RawDownWindow { from: "0s".into(), until: "10s".into() }],
            ..provider("down")
        },
        RawProvider { mx: RawMx::Null, ..provider("nullmx") },
    ];
    config
}

/// A provider without faults, which accepts all mail for `<name>.example`.
pub fn provider(name: &str) -> RawProvider {
    RawProvider {
        name: name.into(),
        domains: vec![format!("{name}.example")],
        ..RawProvider::default()
    }
}

/// Delivery settings that limit a provider to `rate` messages per second.
pub fn limited(name: &str, rate: u32) -> delivery::config::RawProvider {
    delivery::config::RawProvider {
        name: name.into(),
        mx: vec![format!(".{name}.example")],
        limits: RawProviderLimits {
            rate: Some(format!("{rate}/s")),
            ..RawProviderLimits::default()
        },
        ..delivery::config::RawProvider::default()
    }
}

/// A provider with this certificate and these faults, separated by "; ".
pub fn odd_provider(name: &str, tls: Tls, manners: &str) -> RawProvider {
    let manners = manners.split("; ").filter(|manner| !manner.is_empty());
    RawProvider { tls, manners: manners.map(str::to_owned).collect(), ..provider(name) }
}

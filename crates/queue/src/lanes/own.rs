//! Lanes that belong to one big provider (ADR 3).

use std::fmt;
use std::str::FromStr;

use model::Domain;

/// The maximum length of a name. It leaves room for the other parts of a stream name.
const MAX_LENGTH: usize = 32;

/// A provider with lanes of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnLanes {
    /// The name of its lanes.
    pub name: LaneName,
    /// The domains whose mail uses these lanes. The first identifies the provider.
    pub domains: Vec<Domain>,
    /// How many lanes share that mail.
    pub lanes: u32,
}

/// The name of a provider's lanes: lower-case letters and digits, beginning with a letter. It is part of stream names
/// and subjects, before a '-'.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LaneName(String);

/// Why a lane name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LaneNameError {
    /// The name has a wrong length or a forbidden character.
    #[error(
        "{0:?} must be 1 to {MAX_LENGTH} characters from a-z and 0-9 and begin with a letter, because it is part of stream names"
    )]
    Characters(String),
    /// The name looks like the key of a hashed or overflow lane.
    #[error("{0:?} looks like a hashed lane (h0) or an overflow lane (o0); use another name")]
    Reserved(String),
}

impl fmt::Display for LaneName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for LaneName {
    type Err = LaneNameError;

    fn from_str(text: &str) -> Result<Self, LaneNameError> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let begins_with_letter = text.starts_with(|c: char| c.is_ascii_lowercase());
        if !begins_with_letter || text.len() > MAX_LENGTH || !text.chars().all(is_plain) {
            let shown = text.chars().take(2 * MAX_LENGTH).collect();
            return Err(LaneNameError::Characters(shown));
        }
        let number = text.strip_prefix(['h', 'o']).unwrap_or_default();
        if !number.is_empty() && number.chars().all(|c| c.is_ascii_digit()) {
            return Err(LaneNameError::Reserved(text.to_owned()));
        }
        Ok(Self(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_letters_and_digits_and_begins_with_a_letter() {
        for good in ["gmail", "microsoft365", "hotmail", "o2online", "h"] {
            assert_eq!(good.parse::<LaneName>().unwrap().to_string(), good);
        }
        let long = "x".repeat(MAX_LENGTH + 1);
        for bad in ["", "Gmail", "1and1", "g-mail", "g.mail", "*", ">", "gmäil", "g mail", &long] {
            let refused = bad.parse::<LaneName>();
            assert!(matches!(refused, Err(LaneNameError::Characters(_))), "{bad:?}");
        }
    }

    #[test]
    fn names_of_hashed_and_overflow_lanes_are_reserved() {
        for bad in ["h0", "o12"] {
            let refused = bad.parse::<LaneName>();
            assert_eq!(refused, Err(LaneNameError::Reserved(bad.to_owned())));
        }
    }
}

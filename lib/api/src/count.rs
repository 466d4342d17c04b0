//! An app's number of instances.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A number of instances, or one on each agent. In JSON it is a number or `"all"`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Count {
    /// One instance on each agent that can run the app.
    All,
    #[serde(untagged)]
    Number(u32),
}

/// [`Count::All`] in JSON.
const ALL: &str = "all";

impl Count {
    /// The number, if it doesn't depend on the agents.
    pub fn number(self) -> Option<u32> {
        match self {
            Count::Number(number) => Some(number),
            Count::All => None,
        }
    }

    /// Whether a text means [`Count::All`].
    pub fn is_all(text: &str) -> bool {
        text.trim().eq_ignore_ascii_case(ALL)
    }
}

impl FromStr for Count {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Count, ParseIntError> {
        if Count::is_all(text) { Ok(Count::All) } else { text.trim().parse().map(Count::Number) }
    }
}

impl From<u32> for Count {
    fn from(number: u32) -> Count {
        Count::Number(number)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Count::Number(number) => number.fmt(f),
            Count::All => f.write_str(ALL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_count_is_a_number_or_all() {
        for (count, text) in [(Count::Number(3), "3"), (Count::All, "\"all\"")] {
            assert_eq!(serde_json::to_string(&count).unwrap(), text);
            assert_eq!(serde_json::from_str::<Count>(text).unwrap(), count);
        }
        assert!(serde_json::from_str::<Count>("\"some\"").is_err());
    }
}

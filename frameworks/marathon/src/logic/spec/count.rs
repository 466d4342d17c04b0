//! An app's number of instances.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// A number of instances, or one on each agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Count {
    Number(u32),
    /// One on each agent on which the app can run.
    All,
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

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum CountForm {
    Number(u32),
    Word(String),
}

impl Serialize for Count {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Count::Number(number) => CountForm::Number(*number).serialize(to),
            Count::All => to.serialize_str(ALL),
        }
    }
}

impl<'de> Deserialize<'de> for Count {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Count, D::Error> {
        match CountForm::deserialize(from)? {
            CountForm::Number(number) => Ok(Count::Number(number)),
            CountForm::Word(word) if Count::is_all(&word) => Ok(Count::All),
            CountForm::Word(word) => {
                Err(D::Error::custom(format!("'{word}' is not a valid number of instances")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_numbers_or_all() {
        for (count, text) in [(Count::Number(3), "3"), (Count::All, "\"all\"")] {
            assert_eq!(serde_json::to_string(&count).unwrap(), text);
            assert_eq!(serde_json::from_str::<Count>(text).unwrap(), count);
        }
        assert!(serde_json::from_str::<Count>("\"some\"").is_err());
    }
}

//! Upgrade strategy, kill selection, unreachable strategy and resource limits of an app.

use std::time::Duration;

use model::Milli;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{milli, numbers::Share};

/// How many instances there are while old ones are replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStrategy {
    /// The fraction of all instances that keeps serving.
    pub minimum_health_capacity: Share,
    /// The fraction of instances that may run in addition.
    pub maximum_over_capacity: Share,
}

impl Default for UpgradeStrategy {
    fn default() -> UpgradeStrategy {
        UpgradeStrategy { minimum_health_capacity: Share::ALL, maximum_over_capacity: Share::ALL }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum KillSelection {
    #[default]
    YoungestFirst,
    OldestFirst,
}

/// When an instance on a lost agent is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnreachableStrategy {
    /// Never: it may still run, and there must not be two.
    Disabled,
    Replace {
        inactive_after: Duration,
        /// The API hides the instance after this time.
        expunge_after: Duration,
    },
}

impl Default for UnreachableStrategy {
    /// As soon as the master removes its agent.
    fn default() -> UnreachableStrategy {
        UnreachableStrategy::Replace { inactive_after: Duration::ZERO, expunge_after: Duration::ZERO }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum UnreachableForm {
    Word(String),
    #[serde(rename_all = "camelCase")]
    Times {
        inactive_after_seconds: u64,
        expunge_after_seconds: u64,
    },
}

impl Serialize for UnreachableStrategy {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let form = match self {
            UnreachableStrategy::Disabled => UnreachableForm::Word("disabled".to_owned()),
            UnreachableStrategy::Replace { inactive_after, expunge_after } => UnreachableForm::Times {
                inactive_after_seconds: inactive_after.as_secs(),
                expunge_after_seconds: expunge_after.as_secs(),
            },
        };
        form.serialize(to)
    }
}

impl<'de> Deserialize<'de> for UnreachableStrategy {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<UnreachableStrategy, D::Error> {
        match UnreachableForm::deserialize(from)? {
            UnreachableForm::Word(word) if word == "disabled" => Ok(UnreachableStrategy::Disabled),
            UnreachableForm::Word(word) => Err(D::Error::custom(format!("'{word}' is not a valid strategy"))),
            UnreachableForm::Times { inactive_after_seconds, expunge_after_seconds } => {
                Ok(UnreachableStrategy::Replace {
                    inactive_after: Duration::from_secs(inactive_after_seconds),
                    expunge_after: Duration::from_secs(expunge_after_seconds),
                })
            }
        }
    }
}

/// Limits up to which an instance may use more than it requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ResourceLimits {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<Limit>,
    /// Memory in MB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mem: Option<Limit>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    Most(Milli),
    Unlimited,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum LimitForm {
    Number(#[serde(with = "milli")] Milli),
    Word(String),
}

impl Serialize for Limit {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match *self {
            Limit::Most(most) => LimitForm::Number(most).serialize(to),
            Limit::Unlimited => to.serialize_str("unlimited"),
        }
    }
}

impl<'de> Deserialize<'de> for Limit {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Limit, D::Error> {
        match LimitForm::deserialize(from)? {
            LimitForm::Number(most) => Ok(Limit::Most(most)),
            LimitForm::Word(word) if word == "unlimited" => Ok(Limit::Unlimited),
            LimitForm::Word(word) => Err(D::Error::custom(format!("'{word}' is not a valid limit"))),
        }
    }
}

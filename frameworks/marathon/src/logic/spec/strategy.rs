//! Upgrade strategy, kill selection and unreachable strategy of an app.

use serde::{Deserialize, Serialize};

use super::numbers::Share;

/// The capacity bounds of a rolling update.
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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UnreachableStrategy {
    /// Never: the instance may still be running, and there must not be two.
    Disabled,
    #[serde(untagged, rename_all = "camelCase")]
    Replace {
        inactive_after_seconds: u64,
        /// The API hides the instance after this time.
        expunge_after_seconds: u64,
    },
}

impl Default for UnreachableStrategy {
    /// As soon as the master removes its agent.
    fn default() -> UnreachableStrategy {
        UnreachableStrategy::Replace { inactive_after_seconds: 0, expunge_after_seconds: 0 }
    }
}

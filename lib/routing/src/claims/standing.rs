//! The master's decision about a task's or framework's claims. It travels as a label on the row itself, so
//! the gateway and the DNS server never see a row without it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wire::v1;

use super::{Claim, Kind};

const LABEL: &str = "tepui.claims";

/// The names that a task or framework may not use. The default, as in a cluster without teams, restricts
/// nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimVerdict {
    /// The top-level path of a task, if that belongs to a team.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// Claims that it doesn't own. They are strings, since a newer master may know more kinds.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unowned: BTreeSet<String>,
    /// Whether the task of a team owns `host:*`. A verdict in a stored state file may lack that claim in `unowned`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_catch_all: bool,
}

impl ClaimVerdict {
    /// Reads the master's label. Without a valid one, nothing is restricted.
    pub fn read(labels: &BTreeMap<String, String>) -> ClaimVerdict {
        labels.get(LABEL).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// The label that [`ClaimVerdict::read`] reads. It must come last, to override one that a scheduler has set.
    pub fn to_label(&self) -> v1::Label {
        v1::Label { key: LABEL.to_owned(), value: serde_json::to_string(self).ok() }
    }

    pub fn owns(&self, claim: &Claim) -> bool {
        self.unowned.is_empty() || !self.unowned.contains(&claim.to_string())
    }

    /// Whether the task may have a default route.
    pub fn allows_default_route(&self) -> bool {
        self.owns(&Claim::catch_all()) && (self.team.is_none() || self.has_catch_all)
    }

    /// Whether the task or framework owns all of its claims of this kind.
    pub fn owns_all(&self, kind: Kind) -> bool {
        !self.unowned.iter().any(|claim| claim.split(':').next() == Some(kind.as_str()))
    }
}

//! Releases: what a successful `apply` has deployed, so that a stack can return to it without its files.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Maximum number of characters of a commit's subject.
pub const MAX_SUBJECT: usize = 120;

/// What a stack's record says about one of its releases. The content is stored apart from the record.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseSummary {
    /// Counts from 1 within the stack. The master assigns it, and doesn't use it again while the stack has a record.
    pub number: u64,
    /// Identifies the content. An apply with the digest of a stored release makes that the newest, with its number,
    /// commit and content.
    pub digest: String,
    /// Whether the stack was seen to work on it. `compose up -d` returns before that is known.
    pub is_good: bool,
    /// Whether a rollback has left it, and it wasn't deployed since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_rolled_back: bool,
    /// When it last became the newest, in seconds since the epoch.
    pub time: f64,
    /// The git commit of its files.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The first line of that commit's message, cut to [`MAX_SUBJECT`] characters.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// Until when a backup may name it, in seconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backed_up_until: Option<u64>,
    /// The apps that have served clients well on it. Their later errors have other causes.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub proven_apps: BTreeSet<String>,
    /// The apps that have failed their clients on it, and never served them well.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub failed_apps: BTreeSet<String>,
}

/// Names a release outside of its stack's record. Numbers can repeat, so the digest decides.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseTag {
    /// See [`ReleaseSummary::number`].
    pub number: u64,
    /// See [`ReleaseSummary::digest`].
    pub digest: String,
}

impl ReleaseSummary {
    /// Its name in backups and restores.
    pub fn tag(&self) -> ReleaseTag {
        ReleaseTag { number: self.number, digest: self.digest.clone() }
    }

    /// Whether a rollback returns to it without being given its number.
    pub fn is_trusted(&self) -> bool {
        self.is_good && !self.is_rolled_back && self.failed_apps.is_empty()
    }
}

/// The body of [`StackChange::KeepRelease`](crate::stacks::StackChange::KeepRelease).
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NewRelease {
    /// See [`ReleaseSummary::digest`].
    pub digest: String,
    /// See [`ReleaseSummary::is_good`].
    pub is_good: bool,
    /// The definitions, in the client's format. Servers only search it for the names of images and file copies.
    pub content: serde_json::Value,
}

/// The response to `GET /stacks/releases` without a number.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseList {
    /// By stack, newest first, and of deleted stacks only those that a backup names.
    pub releases: Vec<ReleaseUses>,
}

/// What a release refers to on the servers.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseUses {
    /// The name of its stack.
    pub stack: String,
    /// See [`ReleaseSummary::number`].
    pub number: u64,
    /// See [`ReleaseSummary::time`]. One that a backup names has the present time, so that its images go last.
    pub time: f64,
    /// Whether a command is returning to it.
    pub is_held: bool,
    /// The digests of its images, as `sha256:HEX`, and the paths of its file copies.
    pub names: BTreeSet<String>,
}

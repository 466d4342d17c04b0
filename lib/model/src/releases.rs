//! Releases: what a successful `apply` has deployed, so that a stack can return to it without its files.

use serde::{Deserialize, Serialize};

/// What a stack's record says about one of its releases. The content is stored apart from the record.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseSummary {
    /// Counts from 1 within the stack. The master assigns it, and never uses it again.
    pub number: u64,
    /// Identifies the content. An apply with the digest of the newest release gets that release's number.
    pub digest: String,
    /// Whether the stack was seen to work on it. `compose up -d` returns before that is known.
    pub is_good: bool,
    /// When it was recorded, in seconds since the epoch.
    pub time: f64,
    /// The git commit of its files.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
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

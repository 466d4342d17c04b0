//! The master's record of a stack, and the bodies of `/stacks`. Times are seconds since the epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::releases::{NewRelease, ReleaseSummary, ReleaseTag};
use crate::stack_inputs::StackInputs;
use crate::stack_restores::StackRestore;

/// A lease that isn't renewed for this long can be taken by another client.
pub const LEASE_TIME: Duration = Duration::from_secs(20);

/// Maximum number of entries in the history of a stack.
pub const MAX_HISTORY: usize = 20;

/// Maximum number of host paths that an agent is asked about at once.
pub const MAX_LOCATED_PATHS: usize = 1000;

/// The entry of [`StackSettings::legacy`] that says whether a stack has `/.dockerenv`: `true` or `false`.
pub const DOCKERENV_KEY: &str = "/dockerenv";

/// What an agent's host has at a path, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostPath {
    /// Nothing.
    Missing,
    /// An empty directory, such as an earlier mount has created.
    Empty,
    /// Anything else.
    Present,
}

/// The response to `GET /stacks`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackList {
    /// Sorted by name.
    pub stacks: Vec<StackRecord>,
}

/// What the cluster knows about a stack besides its objects.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackRecord {
    /// Its path without the first slash.
    pub name: String,
    /// Where it was last applied from.
    pub origin: Origin,
    /// What later commands reuse.
    pub settings: StackSettings,
    /// Set while a command changes the stack.
    pub lease: Option<Lease>,
    /// The outcome of the last `apply` that passed validation; `None` after `delete`.
    pub last_result: Option<StackResult>,
    /// The outcomes before `last_result`, newest first. They include deletions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_results: Vec<StackResult>,
    /// Its last stops and starts, newest first. Only the master sets them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StackResult>,
    /// The host names and paths that the stack keeps while its apps are deleted, as claims. Only the master sets them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: BTreeSet<String>,
    /// The releases whose content is stored, the last deployed first. Only the master sets them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<ReleaseSummary>,
    /// The highest number that a release has had. Only the master sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub highest_release: Option<u64>,
    /// The project whose releases a deleted stack keeps. Only the master sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_origin: Option<Box<Origin>>,
    /// When each of its volumes was last restored, imported, deleted or given up, by path. Only the master sets it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaced_data: BTreeMap<String, f64>,
    /// Its last restore as a whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<Box<StackRestore>>,
}

impl StackRecord {
    /// Whether a named volume is one of its own, or the anonymous one of a replica.
    pub fn has_volume(&self, path: &str) -> bool {
        let directory = path.trim_start_matches('/').rsplit_once('/').map(|(directory, _)| directory);
        self.settings.volumes.contains(path)
            || (directory == Some(&self.name) && crate::replicas::replica_of(path).is_some())
    }

    /// The release that runs; `None` during a deploy or a restore, and after one that has failed.
    pub fn running_release(&self) -> Option<&ReleaseSummary> {
        let number = self.last_result.as_ref()?.release?;
        self.releases.first().filter(|newest| newest.number == number && self.unfinished_restore().is_none())
    }

    /// The stored release with this digest.
    pub fn find_release(&self, tag: &ReleaseTag) -> Option<&ReleaseSummary> {
        self.releases.iter().find(|release| release.digest == tag.digest)
    }

    /// The restore that runs, or was interrupted.
    pub fn unfinished_restore(&self) -> Option<&StackRestore> {
        self.restore.as_deref().filter(|restore| !restore.is_finished)
    }

    /// The last outcomes, newest first.
    pub fn history(&self) -> impl Iterator<Item = &StackResult> {
        self.last_result.iter().chain(&self.earlier_results).take(MAX_HISTORY)
    }

    /// Whether the last `apply` has defined this app or pod below the stack's path.
    pub fn has_app(&self, id: &str) -> bool {
        let relative_id = id.strip_prefix('/').and_then(|id| id.strip_prefix(&self.name)?.strip_prefix('/'));
        let Some(name) = relative_id else { return false };
        // The id of a Compose service differs from its name in case and punctuation, and in a suffix for reserved words.
        let normalize = |name: &str| -> String {
            let name = name.strip_suffix("-service").unwrap_or(name);
            name.chars()
                .filter(char::is_ascii_alphanumeric)
                .map(|letter| letter.to_ascii_lowercase())
                .collect()
        };
        let normalized_name = normalize(name);
        let is_service = |service: &String| !service.contains('/') && normalize(service) == normalized_name;
        // Native definitions are recorded by id. Compose services are recorded by name, and lie directly below the stack.
        self.origin.services.contains(id)
            || (!name.contains('/') && self.origin.services.iter().any(is_service))
    }
}

/// The project that a stack comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// The git remote and the path in the repository, as `host/repository#path`; empty without a remote.
    pub repository: String,
    /// The directory on the client.
    pub directory: String,
    /// The names of its services, or the ids of its native definitions.
    pub services: BTreeSet<String>,
    /// The git commit of its files; empty outside of a repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The first line of that commit's message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
}

/// The repository or directory of the recorded project, if that is another one than `local`. Without two repositories to
/// compare, both the directory and the services must differ.
pub fn find_other<'a>(recorded: &'a Origin, local: &Origin) -> Option<&'a str> {
    if !recorded.repository.is_empty() && !local.repository.is_empty() {
        return (recorded.repository != local.repository).then_some(recorded.repository.as_str());
    }
    let differs = recorded.directory != local.directory && recorded.services != local.services;
    (differs && !recorded.directory.is_empty()).then_some(recorded.directory.as_str())
}

/// What one command leaves for the next. Flags stay in effect until they are given again.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackSettings {
    /// `--dynamic_ports`.
    pub dynamic_ports: bool,
    /// `--default_memory_limit`, in MB.
    pub default_memory_limit: Option<f64>,
    /// `--pull_secret`.
    pub pull_secret: Option<String>,
    /// `--build_registry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build_registry: Option<String>,
    /// [`DOCKERENV_KEY`], and the service for which the ingress stands in. Other entries are kept, but not read.
    pub legacy: BTreeMap<String, String>,
    /// What the running services were deployed with; `None` if that is unknown. It outlasts them, until `down -v`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<Box<StackInputs>>,
    /// What the Compose services that keep their files were made from.
    #[serde(skip_serializing_if = "SourceHashes::is_empty")]
    pub sources: SourceHashes,
    /// The paths of the stack's own named volumes.
    pub volumes: BTreeSet<String>,
    /// The order in which hosts back them up: a database comes before the files that its rows name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_order: Vec<String>,
    /// The ids of the services whose Compose files give them a count other than one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub counted: BTreeSet<String>,
    /// The image names that the next `apply` resolves again.
    pub pulled: BTreeSet<String>,
    /// What deleted apps last ran, as `name:tag@digest` by their ids.
    pub images: BTreeMap<String, String>,
    /// The host of each host path to which apps and jobs write, by path. It outlasts them, as their data does.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, String>,
    /// The subnet of each network by its name, and the addresses of each service by the network's name and its id. They
    /// outlast the stack if its data does, since that may have the addresses of peers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<String, String>,
    /// Where the mounts of a Compose project's paths have their data. It outlasts the services, as that data does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<RecordedMount>,
    /// The published ports for which the stack has needed no substitute. They outlast the services, as their clients do.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ports: BTreeSet<u16>,
    /// The host paths that the user has accepted to share with another stack.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub shared_paths: BTreeSet<String>,
    /// Those of `volumes` that have no `name` in the files, so that Docker would prefix them with the project's.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unnamed_volumes: BTreeSet<String>,
    /// The release to which the last command has rolled back. If that command did not succeed, the next rollback resumes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_target: Option<u64>,
    /// The fingerprints of the lasting warnings that the last command had, which the next one doesn't repeat.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub warnings: BTreeSet<String>,
    /// `None` until a version that separates services has applied the stack.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub separation: Option<Separation>,
}

impl StackSettings {
    /// Whether there are volumes, hosts or images, for which the record of a deleted stack stays.
    pub fn outlasts_stack(&self) -> bool {
        !self.volumes.is_empty() || !self.hosts.is_empty() || !self.images.is_empty()
    }
}

/// Tells the edits of a stack's services from changes of their translation. The hashes have the master's key, since viewers
/// can read them, and could otherwise guess passwords.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceHashes {
    /// The hash of a constant. With another key, the others mean nothing.
    pub key: String,
    /// By the id of each app: its source, and the one before, to which a failed deploy or a rollback returns.
    pub apps: BTreeMap<String, Vec<SourceHash>>,
}

impl SourceHashes {
    /// Whether it has no app.
    pub fn is_empty(&self) -> bool {
        self.apps.is_empty()
    }
}

/// A service as its files have described it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceHash {
    /// The hash of that description; empty if it is unknown.
    pub source: String,
    /// The hashes of the definitions that were made from it, newest first. Each further translation adds one.
    pub definitions: Vec<String>,
}

/// How far the services of a stack are separated by their [Compose networks](crate::stack_networks).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Separation {
    /// Not at all: it was deployed without separation, and no command has completed that since.
    Open,
    /// Some services don't have the networks of the files.
    Partial,
    /// As the files say.
    Complete,
    /// Its networks forbid nothing. Also stands for the states of newer versions.
    #[serde(other)]
    Unneeded,
}

/// Where the mount of a project's path has its data.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountPlace {
    /// In a read-only copy that no other mount shares.
    #[default]
    Copy,
    /// At the same path on its agent.
    Host,
    /// In a named volume.
    Volume {
        /// The volume's path.
        volume: String,
        /// The relative path in it; empty for the whole volume.
        subpath: String,
    },
}

/// A mount of a path in a Compose project.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedMount {
    /// The name of its service.
    pub service: String,
    /// Its source as seen from the project's directory, such as `./data`.
    pub name: String,
    /// Its source if that is written as an absolute path, and otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Whether the service may write to it.
    pub is_writable: bool,
    /// Where its data is.
    pub place: MountPlace,
}

/// The right of one command to change a stack.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Lease {
    /// Chosen by the client.
    pub id: String,
    /// Who holds it.
    pub user: String,
    /// When it was acquired.
    pub since: f64,
    /// When it expires unless it is renewed.
    pub expires: f64,
    /// Whether the record's `last_result` is that of this command.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_begun: bool,
    /// See [`StackChange::HoldRelease`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_release: Option<u64>,
}

/// The outcome of an `apply`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackResult {
    /// Whether the command exited with 0.
    pub is_success: bool,
    /// Its last line, or its error.
    pub message: String,
    /// Who ran it.
    pub user: String,
    /// When it finished.
    pub time: f64,
    /// The git commit of the files.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The number of the release that it has deployed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<u64>,
}

/// The message of an `apply` that still runs, or whose client has died.
pub const NOT_FINISHED: &str = "not finished";
/// The message of an `apply` that got a signal.
pub const INTERRUPTED: &str = "interrupted";

impl StackResult {
    /// The outcome in one line.
    pub fn summary(&self) -> String {
        let line = self.message.lines().next().unwrap_or_default();
        if self.is_success || [NOT_FINISHED, INTERRUPTED].contains(&line) {
            return line.to_owned();
        }
        format!("failed: {line}")
    }
}

/// The body of `POST /stacks`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StackRequest {
    /// The stack.
    pub name: String,
    /// The id of the client's lease.
    pub lease: String,
    /// What to do.
    pub change: StackChange,
}

/// A change of a record. All but the first three need the lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "one value per request")]
pub enum StackChange {
    /// Takes the lease if it is free or has expired.
    Acquire,
    /// Takes the lease from its holder.
    Seize,
    /// Takes the lease even if a restore is unfinished.
    AcquireForRestore {
        /// Whether it is taken from its holder.
        seizes: bool,
    },
    /// Extends the lease.
    Renew,
    /// Records what an `apply` is about to deploy.
    Begin {
        /// Its project.
        origin: Origin,
        /// Its flags.
        settings: StackSettings,
    },
    /// Stores what has been deployed, between `Begin` and `Finish`. It becomes the release of this command's result.
    KeepRelease(NewRelease),
    /// Marks the release with this number as good.
    ConfirmRelease(u64),
    /// Protects the release with this number, its images and its file copies from eviction while the lease lasts.
    HoldRelease(u64),
    /// Removes all releases, the claims and [`StackSettings::inputs`].
    DropReleases,
    /// Records a failure with this message, and keeps the lease. The next `Begin` starts a new entry, for the rollback.
    RecordFailure(String),
    /// Records the outcome, and releases the lease.
    Finish {
        /// Whether the stack works.
        is_success: bool,
        /// The outcome in words.
        message: String,
    },
    /// Adds to [`StackRecord::steps`].
    RecordStep(String),
    /// Replaces [`StackRecord::restore`].
    KeepRestore(Option<Box<StackRestore>>),
    /// Releases the lease.
    Release,
    /// Adds to [`StackSettings::pulled`].
    MarkPulled(BTreeSet<String>),
    /// Replaces [`StackSettings::images`].
    KeepImages(BTreeMap<String, String>),
    /// Adds to [`StackSettings::hosts`].
    KeepHosts(BTreeMap<String, String>),
    /// Removes the record. If these volumes, its hosts, images or claims remain, it stays with its history and releases, but
    /// without a result.
    Delete(BTreeSet<String>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_remote_directory_and_services_must_both_differ() {
        let origin = |repository: &str, directory: &str, service: &str| Origin {
            repository: repository.to_owned(),
            directory: directory.to_owned(),
            services: [service.to_owned()].into(),
            ..Origin::default()
        };
        let recorded = origin("r", "/a", "web");
        assert_eq!(find_other(&recorded, &origin("r", "/b", "db")), None);
        assert_eq!(find_other(&recorded, &origin("r#test", "/a", "web")), Some("r"));
        assert_eq!(find_other(&recorded, &origin("", "/b", "web")), None);
        assert_eq!(find_other(&recorded, &origin("", "/a", "db")), None);
        assert_eq!(find_other(&recorded, &origin("", "/b", "db")), Some("/a"));
    }
}

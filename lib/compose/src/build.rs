//! The images that a stack needs from the user's machine: builds, and directories that are too large for secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::Location;

/// Stands in for the digest of a directory that is not packed yet.
pub const UNKNOWN_DIGEST: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";

/// What decides the names of these images.
#[derive(Clone, Debug, Default)]
pub struct BuildOptions {
    /// Whether services that also have an `image` are built.
    pub builds_all: bool,
    /// Whether those return to their `image` if they run an earlier build.
    pub pulls: bool,
    /// The prefix of built images, in place of the servers' registry.
    pub registry: Option<String>,
    /// Whether the servers keep images.
    pub has_cluster_registry: bool,
    /// The images that this command has made, by repository. The others stay as they are deployed.
    pub made: BTreeMap<String, String>,
    /// What deleted apps and jobs last ran, by their ids.
    pub kept: BTreeMap<String, String>,
}

/// The `build` of a service.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Build {
    /// The name of the service.
    pub service: String,
    /// The services that run the result.
    pub users: BTreeSet<String>,
    /// Where the result is pushed, with the registry.
    pub repository: String,
    /// A directory or a URL.
    pub context: String,
    /// Relative to the context.
    pub dockerfile: String,
    /// Replaces `dockerfile`.
    pub dockerfile_inline: Option<String>,
    /// The service's `platform`.
    pub platform: Option<String>,
    /// Flags that Docker, podman and buildah share, such as `--target=test`.
    pub flags: Vec<String>,
    /// The variables of the project that those flags name as secrets.
    pub variables: BTreeSet<String>,
    /// Where it is defined.
    pub location: Location,
}

/// A directory of the project, or a single file, as one service mounts it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct LargeDirectory {
    /// The index of the service's object.
    pub object: usize,
    /// The name of the service.
    pub service: String,
    /// Where it is pushed, with the registry.
    pub repository: String,
    /// The image in the service's new definition.
    pub image: String,
    /// The image that the service has for it in the cluster.
    pub deployed: Option<String>,
    /// Its absolute path.
    pub source: PathBuf,
    /// Its mount point.
    pub target: String,
    /// The relative paths that are left out.
    pub except: BTreeSet<PathBuf>,
    /// Where it is mounted.
    pub location: Location,
}

/// The repository in the name of a [`LargeDirectory`]'s image; `None` for any other text.
pub fn packed_repository(image: &str) -> Option<&str> {
    let (repository, _) = image.strip_prefix(model::cluster_images::HOST)?.split_once([':', '@'])?;
    repository.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with("_files").then_some(repository)
}

/// Whether the name of an image has this repository.
pub(crate) fn is_in(image: &str, repository: &str) -> bool {
    image.strip_prefix(repository).is_some_and(|rest| rest.starts_with([':', '@']))
}

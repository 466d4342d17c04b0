//! The images that a stack needs from the user's machine: builds, and directories that are too large for secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::Location;

/// Stands in for the digest of a directory that is not packed yet.
pub const UNKNOWN_DIGEST: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";

/// What decides the names of these images.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct BuildOptions {
    /// Whether services that also have an `image` are built.
    pub builds_all: bool,
    /// The services that run an earlier result of their `build`, although they have an `image`.
    pub prebuilt: BTreeSet<String>,
    /// Whether services with both `build` and `image` return to their `image` if they run an earlier build.
    pub pulls: bool,
    /// Whether a service is built only if it has no image yet, nor has another one with the same `build`.
    pub reuses: bool,
    /// The prefix of built images, in place of the servers' registry.
    pub registry: Option<String>,
    /// Whether the servers keep images.
    pub has_cluster_registry: bool,
    /// The images that this command has made, by repository. The others stay as they are deployed.
    pub made: BTreeMap<String, String>,
    /// What deleted apps and jobs last ran, by their ids.
    pub kept: BTreeMap<String, String>,
    /// The image names that their registry lacks or denies, each with the reason. They are built if a service can.
    pub missing: BTreeMap<String, String>,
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
    /// The service's `image`. The result gets this name in the builder, since other Dockerfiles may start from it.
    pub local_name: Option<String>,
    /// Why that image can't be pulled, if it is built only for this reason.
    pub pull_failure: Option<String>,
    /// `build.platforms`. If it isn't empty, the result must be for one of them.
    pub platforms: Vec<String>,
    /// What the builder gets.
    pub inputs: BuildInputs,
    /// Where it is defined.
    pub location: Location,
}

impl Build {
    /// Whether `build.platforms` admits this platform.
    pub fn is_allowed_on(&self, platform: &str) -> bool {
        self.platforms.is_empty() || self.platforms.iter().any(|listed| is_same_platform(listed, platform))
    }
}

/// All that decides the content of a built image, so services with equal inputs share one build. Local paths are absolute.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct BuildInputs {
    /// A directory or a URL.
    pub context: String,
    /// Relative to the context.
    pub dockerfile: String,
    /// Replaces `dockerfile`.
    pub dockerfile_inline: Option<String>,
    /// The service's `platform`.
    pub platform: Option<String>,
    /// Flags in Docker's spelling, such as `--target=test`.
    pub flags: Vec<String>,
    /// The variables of the project that those flags name as secrets.
    pub variables: BTreeSet<String>,
}

/// Compares two names such as `linux/arm64` and `linux/aarch64/v8`.
fn is_same_platform(left: &str, right: &str) -> bool {
    let canonical = |name: &str| {
        let name = name.trim().to_ascii_lowercase();
        match name.strip_prefix("linux/").unwrap_or(&name) {
            "x86_64" | "x86-64" | "amd64/v1" => "amd64",
            "aarch64" | "aarch64/v8" | "arm64/v8" => "arm64",
            "armhf" | "arm/v7" => "arm",
            rest => rest,
        }
        .to_owned()
    };
    canonical(left) == canonical(right)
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
    /// Whether it is copied into a volume, instead of being mounted.
    pub is_copied: bool,
    /// The owner of the project's directory.
    pub project_uid: u32,
    /// The relative paths that are left out.
    pub except: BTreeSet<PathBuf>,
    /// For the mount of a volume's subpath, the only relative path that is packed. `source` is then the volume's top.
    pub only: Option<PathBuf>,
    /// Where it is mounted.
    pub location: Location,
}

/// The repository in the name of a [`LargeDirectory`]'s image; `None` for any other text.
pub fn packed_repository(image: &str) -> Option<&str> {
    let (repository, _) = image.strip_prefix(model::cluster_images::HOST)?.split_once([':', '@'])?;
    model::cluster_images::is_repository_of_mount(repository).then_some(repository)
}

/// Whether the name of an image has this repository.
pub(crate) fn is_in(image: &str, repository: &str) -> bool {
    image.strip_prefix(repository).is_some_and(|rest| rest.starts_with([':', '@']))
}

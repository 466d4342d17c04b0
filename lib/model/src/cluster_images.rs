//! Names of the images that the servers keep, who may use them, and the routes beside the OCI distribution API.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use wire::InvalidInput;

/// The registry in their names. It is never looked up in DNS.
pub const HOST: &str = "tepui.internal";
/// Responds with an [`ImageList`].
pub const LIST_PATH: &str = "/cluster/images";
/// Responds with the names of the needed images that this server lacks.
pub const MISSING_PATH: &str = "/cluster/images/missing";
/// Takes a [`NewQuota`].
pub const QUOTA_PATH: &str = "/cluster/images/quota";
/// Takes a [`Prune`], and responds with [`Pruned`].
pub const PRUNE_PATH: &str = "/cluster/images/prune";
/// Maximum size of a manifest in bytes.
pub const MAX_MANIFEST_BYTES: usize = 256 << 10;
/// The `Content-Encoding` that a chunk of an upload may have, if the server names it in `Accept-Encoding` when the upload
/// begins. Each chunk is compressed by itself. Sizes, ranges and digests refer to the decoded bytes.
pub const CHUNK_ENCODING: &str = "zstd";
/// Maximum size of a compressed chunk in bytes, both before and after decoding.
pub const MAX_COMPRESSED_CHUNK_BYTES: usize = 8 << 20;
/// Maximum length of a repository's name.
const MAX_LENGTH: usize = 230;

/// A repository without the host, such as `shop/web`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Repository(String);

impl FromStr for Repository {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Repository, InvalidInput> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_valid = |part: &str| {
            part.starts_with(is_plain)
                && part.ends_with(is_plain)
                && part.chars().all(|c| is_plain(c) || "._-".contains(c))
        };
        if text.len() > MAX_LENGTH || !text.split('/').all(is_valid) {
            return Err(format!(
                "a repository must look like shop/web: up to {MAX_LENGTH} lowercase letters and digits, with '.', '_', \
                 '-' or '/' between them"
            )
            .into());
        }
        Ok(Repository(text.to_owned()))
    }
}

impl TryFrom<String> for Repository {
    type Error = InvalidInput;

    fn try_from(text: String) -> Result<Repository, InvalidInput> {
        text.parse()
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Repository {
    /// The path whose permissions apply: `/shop` for `shop/web`, and `/` for `base`.
    pub fn directory(&self) -> String {
        format!("/{}", self.0.rsplit_once('/').unwrap_or_default().0)
    }

    /// The path whose quota applies.
    pub fn top_level(&self) -> String {
        format!("/{}", self.0.split_once('/').unwrap_or_default().0)
    }

    /// Whether its images are mounted directories of a project, which only editors may read.
    pub fn has_project_files(&self) -> bool {
        is_repository_of_mount(&self.0)
    }

    /// Checks that a workload with this path may use its images, by the same rule as for secrets.
    pub fn check_use(&self, workload: &str) -> Result<(), InvalidInput> {
        let directory = self.directory();
        if Path::new(workload).starts_with(&directory) {
            return Ok(());
        }
        let workload = workload.escape_debug();
        Err(format!("the image {HOST}/{self} is for {directory} and all below it, not for {workload}").into())
    }
}

/// Whether a repository is named like those of mounted directories: it ends with `_files`, and optionally a number.
pub fn is_repository_of_mount(repository: &str) -> bool {
    repository.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with("_files")
}

/// The repository of a name at [`HOST`], and its digest or else its tag.
pub fn split(name: &str) -> Option<(&str, &str)> {
    let (_, rest) = name.trim().split_once('/').filter(|(host, _)| host.eq_ignore_ascii_case(HOST))?;
    let (tagged, digest) = rest.split_once('@').map_or((rest, None), |(name, digest)| (name, Some(digest)));
    let (repository, tag) = tagged.split_once(':').unwrap_or((tagged, "latest"));
    Some((repository, digest.unwrap_or(tag)))
}

/// Checks that a workload with this path may use an image. Images of registries other than [`HOST`] always pass.
pub fn check_use(image: &str, workload: &str) -> Result<(), InvalidInput> {
    split(image).map_or(Ok(()), |(repository, _)| repository.parse::<Repository>()?.check_use(workload))
}

/// The names at [`HOST`] among a container's image and its image volumes.
pub fn used_by(container: &wire::v1::ContainerInfo) -> impl Iterator<Item = &str> {
    let root_image = container.mesos.iter().filter_map(|mesos| mesos.image.as_ref());
    let images = root_image.chain(container.volumes.iter().filter_map(|volume| volume.image.as_ref()));
    let names = images.filter_map(|image| Some(image.docker.as_ref()?.name.as_str()));
    names
        .chain(container.docker.iter().map(|docker| docker.image.as_str()))
        .filter(|name| split(name).is_some())
}

/// Whether a path is one of the OCI distribution API. Marathon's paths begin with `/v2/` too.
pub fn is_distribution_path(path: &str) -> bool {
    path.strip_prefix("/v2/").is_some_and(|rest| {
        // The id of an app may contain `referrers`, but no colon.
        let is_referrers = rest
            .rsplit_once("/referrers/")
            .is_some_and(|(_, digest)| digest.contains(':') || digest.to_ascii_lowercase().contains("%3a"));
        is_referrers
            || matches!(rest, "" | "_catalog")
            || ["/blobs/", "/manifests/", "/tags/"].iter().any(|kind| rest.contains(kind))
    })
}

/// Whether a text is a valid tag.
pub fn is_valid_tag(text: &str) -> bool {
    (1..=128).contains(&text.len())
        && !text.starts_with(['.', '-'])
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// The images that the caller may view.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageList {
    /// Sorted by name and age.
    pub images: Vec<StoredImage>,
    /// By top-level path.
    pub quotas: BTreeMap<String, QuotaUse>,
}

/// A manifest or an index.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredImage {
    /// Host and repository.
    pub name: String,
    /// Its digest.
    pub digest: String,
    /// The tags that refer to it.
    pub tags: Vec<String>,
    /// Including layers that it shares with others.
    pub bytes: u64,
    /// Its last push, in seconds since 1970.
    pub pushed: u64,
    /// Whether it was saved to the backup target.
    pub is_backed_up: bool,
}

/// What a top-level path stores.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaUse {
    /// In bytes, including unfinished uploads.
    pub used: u64,
    /// In bytes.
    pub limit: u64,
}

/// A change of a quota.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewQuota {
    /// A top-level path.
    pub path: String,
    /// The limit.
    pub bytes: u64,
}

/// A request to delete the images that no task, job or current version of an app uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Prune {
    /// It applies to the repositories below this path.
    pub path: String,
    /// Whether tagged images are deleted too.
    #[serde(default)]
    pub all: bool,
    /// Whether nothing is changed.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a [`Prune`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pruned {
    /// The deleted images.
    pub names: Vec<String>,
    /// The size of the blobs that only they had.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_is_for_its_directory_and_below() {
        for (name, workload, is_allowed) in [
            ("shop/web", "/shop", true),
            ("shop/web", "/shop/blog/db", true),
            ("shop/web", "/shopping/web", false),
            ("shop/web", "/", false),
            ("shop/blog/web", "/shop/web", false),
            ("base", "/lab/web", true),
        ] {
            let repository: Repository = name.parse().unwrap();
            assert_eq!(repository.check_use(workload).is_ok(), is_allowed, "{name} {workload}");
        }
    }

    #[test]
    fn referrers_and_the_catalog_belong_to_the_registry() {
        for path in ["/v2/_catalog", "/v2/shop/web/referrers/sha256:1", "/v2/web/referrers/sha256%3A1"] {
            assert!(is_distribution_path(path), "{path}");
        }
        for path in ["/v2/apps", "/v2/apps/shop/referrers/versions", "/v2/apps/_catalog"] {
            assert!(!is_distribution_path(path), "{path}");
        }
    }

    #[test]
    fn names_are_split_and_validated() {
        assert_eq!(split("Tepui.Internal/shop/web"), Some(("shop/web", "latest")));
        assert_eq!(split("tepui.internal/web:1@sha256:2"), Some(("web", "sha256:2")));
        assert_eq!(split("tepui.internal.example/web"), None);
        for name in ["", "shop//web", "shop/../lab", "Shop/web", "a+b/c", "/shop"] {
            assert!(name.parse::<Repository>().is_err(), "{name}");
        }
    }
}

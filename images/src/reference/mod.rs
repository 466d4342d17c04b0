//! Image names: parsed by Docker's rules, printed in one canonical form.
//!
//! The `Reference` of `oci-spec` is not used: it has no IPv6 hosts, accepts port 99999, and compiles a 20 MB regex.

mod local;

pub use local::{ArchiveRef, LayoutRef};

pub(crate) use local::is_same_name;

use std::fmt;
use std::str::FromStr;

use crate::digest::Digest;

/// Registry of names that have none, as in Mesos' `--docker_registry`.
pub const DEFAULT_REGISTRY: &str = "registry-1.docker.io";

/// Docker's limit on the length of registry and repository together.
const NAME_MAX: usize = 255;
const TAG_MAX: usize = 128;

/// A parsed image name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ImageName {
    /// `alpine`, `ghcr.io/a/b:tag`, `127.0.0.1:5000/busybox@sha256:…`
    Registry(RegistryRef),
    /// `oci:/dir[:tag]`: a local OCI image layout.
    Layout(LayoutRef),
    /// `docker-archive:/file.tar[:name:tag]`: a local file as `docker save` writes it; `oci-archive:` for an OCI layout
    /// in a tar.
    Archive(ArchiveRef),
}

/// An image in a registry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegistryRef {
    /// Host with an optional port, in lower case.
    pub registry: String,
    /// Path below `/v2/`.
    pub repository: String,
    /// `latest` when neither tag nor digest was given.
    pub tag: Option<String>,
    /// Takes precedence over the tag.
    pub digest: Option<Digest>,
}

/// Why a text is not an image name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid image name {name:?}: {reason}")]
pub struct NameError {
    name: String,
    reason: &'static str,
}

impl ImageName {
    /// Parses `text`. Names without a registry belong to `default_registry` (host with optional port).
    pub fn parse(text: &str, default_registry: &str) -> Result<Self, NameError> {
        let refuse = |reason| NameError { name: text.chars().take(300).collect(), reason };
        if text.len() > 4096 {
            return Err(refuse("longer than 4096 bytes"));
        }
        if let Some(rest) = text.strip_prefix("oci:") {
            return LayoutRef::parse(rest).map(Self::Layout).map_err(refuse);
        }
        for (prefix, is_layout) in [("docker-archive:", false), ("oci-archive:", true)] {
            if let Some(rest) = text.strip_prefix(prefix) {
                return ArchiveRef::parse(rest, is_layout).map(Self::Archive).map_err(refuse);
            }
        }
        if text.contains("://") {
            return Err(refuse("write it without a scheme, as in registry.example.com/repository:tag"));
        }
        RegistryRef::parse(text, default_registry).map(Self::Registry).map_err(refuse)
    }
}

impl FromStr for ImageName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        Self::parse(text, DEFAULT_REGISTRY)
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registry(reference) => fmt::Display::fmt(reference, f),
            Self::Layout(layout) => fmt::Display::fmt(layout, f),
            Self::Archive(archive) => fmt::Display::fmt(archive, f),
        }
    }
}

impl RegistryRef {
    fn parse(text: &str, default_registry: &str) -> Result<Self, &'static str> {
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest.parse().map_err(|_| "the digest is malformed")?)),
            None => (text, None),
        };

        let (name, tag) = split_tag(rest);
        if let Some(tag) = tag
            && !is_tag(tag)
        {
            return Err("a tag has at most 128 letters, digits, underscores, dots and dashes");
        }

        let (registry, repository) = split_registry(name, default_registry);
        if registry.len() + repository.len() > NAME_MAX {
            return Err("registry and repository are longer than 255 bytes");
        }
        if !is_host(&registry) {
            return Err("the registry is not a host with an optional port");
        }
        // The registry has been lowercased, so the canonical form of `OCI:…` would parse as a local image.
        if ["oci:", "docker-archive:", "oci-archive:"].iter().any(|prefix| registry.starts_with(prefix)) {
            return Err("write oci:, docker-archive: and oci-archive: in lower case");
        }
        if !is_repository(&repository) {
            return Err(
                "a repository has lower-case letters, digits, and single separators . _ __ - between them",
            );
        }

        let tag = match (&digest, tag) {
            (None, None) => Some("latest".to_owned()),
            (_, tag) => tag.map(str::to_owned),
        };
        Ok(Self { registry, repository, tag, digest })
    }

    /// The digest, or else the tag: the last part of the `/manifests/` URL.
    pub fn target(&self) -> String {
        match (&self.digest, &self.tag) {
            (Some(digest), _) => digest.to_string(),
            (None, tag) => tag.clone().unwrap_or_else(|| "latest".into()),
        }
    }

    /// Whether both name the same repository of the same registry.
    pub fn same_repository(&self, other: &Self) -> bool {
        self.registry == other.registry && self.repository == other.repository
    }
}

impl fmt::Display for RegistryRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        if let Some(digest) = &self.digest {
            write!(f, "@{digest}")?;
        }
        Ok(())
    }
}

/// A colon after the last slash begins the tag; one before it belongs to the port.
fn split_tag(text: &str) -> (&str, Option<&str>) {
    match text.rfind(':') {
        Some(colon) if !text[colon..].contains('/') => (&text[..colon], Some(&text[colon + 1..])),
        _ => (text, None),
    }
}

/// Docker's rule: the first component is a registry when it has a dot or a colon or is `localhost`.
fn split_registry(name: &str, default_registry: &str) -> (String, String) {
    let (registry, repository) = match name.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':', '[']) || first == "localhost" => (first, rest),
        _ => (default_registry, name),
    };
    let registry = canonical_registry(registry);
    // Mesos: `library/` only on Docker's own registry.
    if registry == DEFAULT_REGISTRY && !repository.contains('/') {
        return (registry, format!("library/{repository}"));
    }
    (registry, repository.to_owned())
}

/// Lower case; Docker's own registry has three names.
pub(crate) fn canonical_registry(registry: &str) -> String {
    match registry.to_ascii_lowercase().as_str() {
        "docker.io" | "index.docker.io" => DEFAULT_REGISTRY.to_owned(),
        other => other.to_owned(),
    }
}

/// Whether `path` is a valid repository path, such as the prefix that a mirror adds.
pub(crate) fn is_repository(path: &str) -> bool {
    path.split('/').all(is_component)
}

fn is_tag(tag: &str) -> bool {
    let is_word_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    let mut bytes = tag.bytes();
    tag.len() <= TAG_MAX
        && bytes.next().is_some_and(is_word_byte)
        && bytes.all(|b| is_word_byte(b) || b == b'.' || b == b'-')
}

/// `[a-z0-9]+` joined by `.`, `_`, `__` or any number of `-`.
fn is_component(component: &str) -> bool {
    let is_word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    // The empty string between two adjacent word characters passes too.
    let is_separator = |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|b| b == b'-');
    component.starts_with(is_word)
        && component.ends_with(is_word)
        && component.split(is_word).all(is_separator)
}

/// Host with an optional port.
pub(crate) fn is_host(text: &str) -> bool {
    // A colon before `]` belongs to an IPv6 address.
    let (host, port) = match text.rfind(':') {
        Some(colon) if !text[colon..].contains(']') => (&text[..colon], Some(&text[colon + 1..])),
        _ => (text, None),
    };
    let is_port_valid = port.is_none_or(|port| port.parse::<u16>().is_ok_and(|n| n > 0));
    if let Some(v6) = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')) {
        return is_port_valid && v6.parse::<std::net::Ipv6Addr>().is_ok();
    }
    let is_label = |is_label: &str| {
        !is_label.is_empty()
            && is_label.len() <= 63
            && is_label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && !is_label.starts_with('-')
            && !is_label.ends_with('-')
    };
    is_port_valid && host.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn canonical(text: &str) -> String {
        text.parse::<ImageName>().map_or_else(|e| format!("refused: {}", e.reason), |n| n.to_string())
    }

    #[test]
    fn names_follow_dockers_rules() {
        let hex = "a".repeat(64);
        for (text, want) in [
            ("alpine", "registry-1.docker.io/library/alpine:latest"),
            ("alpine:3.20", "registry-1.docker.io/library/alpine:3.20"),
            ("docker.io/alpine", "registry-1.docker.io/library/alpine:latest"),
            ("index.docker.io/a/b", "registry-1.docker.io/a/b:latest"),
            ("a/b", "registry-1.docker.io/a/b:latest"),
            ("localhost/a", "localhost/a:latest"),
            ("GHCR.io/a/b:Tag", "ghcr.io/a/b:Tag"),
            ("127.0.0.1:5000/busybox", "127.0.0.1:5000/busybox:latest"),
            ("[::1]:5000/busybox:1", "[::1]:5000/busybox:1"),
            ("h.example:80/a__b/c---d.e_f", "h.example:80/a__b/c---d.e_f:latest"),
            ("oci:/srv/img", "oci:/srv/img"),
            ("oci:/srv/a:b/img:v1", "oci:/srv/a:b/img:v1"),
            ("docker-archive:/srv/a.tar", "docker-archive:/srv/a.tar"),
            ("docker-archive:/srv/a.tar:v1", "docker-archive:/srv/a.tar:v1"),
            ("docker-archive:/srv/a.tar:team/a:v1", "docker-archive:/srv/a.tar:team/a:v1"),
            ("oci:/srv/img:localhost/x:1", "oci:/srv/img:localhost/x:1"),
            ("oci:/srv/img:v1.0+build5", "oci:/srv/img:v1.0+build5"),
            ("oci-archive:/srv/a.tar", "oci-archive:/srv/a.tar"),
            ("oci-archive:/srv/a.tar:v1.0+build5", "oci-archive:/srv/a.tar:v1.0+build5"),
        ] {
            assert_eq!(canonical(text), want, "{text}");
            assert_eq!(canonical(want), want, "{want} is not a fixed point");
        }
        let digest = format!("127.0.0.1:5000/a@sha256:{hex}");
        assert_eq!(canonical(&digest), digest);
        let both = format!("127.0.0.1:5000/a:t@sha256:{hex}");
        assert_eq!(canonical(&both), both);
    }

    #[test]
    fn custom_default_registry_gets_no_library_prefix() {
        let name = ImageName::parse("busybox", "127.0.0.1:5000").unwrap();
        assert_eq!(name.to_string(), "127.0.0.1:5000/busybox:latest");
        let other = ImageName::parse("docker.io/busybox", "127.0.0.1:5000").unwrap();
        assert_eq!(other.to_string(), "registry-1.docker.io/library/busybox:latest");
    }

    #[test]
    fn invalid_references_are_rejected() {
        let long = "a".repeat(300);
        let tag = format!("a:{}", "b".repeat(129));
        for bad in [
            "",
            "/",
            "a/",
            "/a",
            "A",
            "a//b",
            "a:",
            "a:-b",
            "a..b",
            "a.-b",
            "a___b",
            "-a",
            "a b",
            "a@sha256:1",
            "a@md5:0",
            "../a",
            "a/../b",
            "h.x:0/a",
            "h.x:99999/a",
            "h..x/a",
            "-h.x/a",
            "http://h/a",
            "oci:rel",
            "oci:",
            "docker-archive:f.tar",
            "docker-archive:",
            "docker-archive:/f.tar:",
            "docker-archive:/f.tar:a:b:c",
            "docker-archive:/f.tar:../x",
            "docker-archive:/f.tar:v1+b",
            "oci-archive:f.tar",
            "oci:/d:",
            "oci:/d:a b",
            "h.x/a?b",
            "h.x/a#b",
            "u@h.x/a",
            "[::g]:1/a",
            "a\n",
            "é",
            &long,
            &tag,
        ] {
            assert!(bad.parse::<ImageName>().is_err(), "{bad:?} was taken as {}", canonical(bad));
        }
    }
}

//! Isolation of a container, with one file per feature.
use std::path::{Path, PathBuf};

pub(crate) mod apparmor;
pub(crate) mod capabilities;
pub mod devices;
pub(crate) mod filesystem;
pub(crate) mod namespaces;
pub(crate) mod rlimits;
pub mod seccomp;

/// Whether `path` is `directory` or lies in it. Compares components, without resolving links or `..`.
pub(crate) fn lies_in(path: &Path, directory: &Path) -> bool {
    let clean = |path: &Path| -> PathBuf { path.components().collect() };
    clean(path).starts_with(clean(directory))
}

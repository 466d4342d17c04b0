//! Reads the files of a stack and the cluster. It changes no workload.

pub(crate) mod access;
pub(crate) mod agents;
pub(crate) mod files;
pub(crate) mod host_paths;
pub(crate) mod image_lookup;
pub(crate) mod origin;
pub(crate) mod outdated_files;
pub(crate) mod subnet;

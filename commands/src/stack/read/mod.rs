//! Reads the files of a stack and the cluster. It changes no workload.

pub(crate) mod access;
pub(crate) mod agents;
pub(crate) mod broken;
pub(crate) mod capacity;
mod docker_mounts;
pub(crate) mod dry_run;
pub(crate) mod evidence;
mod facts;
pub(crate) mod feed;
pub(crate) mod files;
pub(crate) mod image_lookup;
pub(crate) mod images;
mod in_place;
pub(crate) mod origin;
pub(crate) mod outages;
pub(crate) mod outdated_files;
pub(crate) mod probes;
pub(crate) mod project_files;
pub(crate) mod release;
pub(crate) mod secrets;
pub(crate) mod siblings;
mod snapshot;
pub(crate) mod stand_in;

pub(crate) use facts::{decide, facts};

//! Reads the cluster. It changes no workload.

pub mod access;
pub mod agents;
pub mod broken;
pub mod capacity;
pub mod checkout;
pub mod docker_mounts;
pub mod dry_run;
pub mod evidence;
pub mod facts;
pub mod failed_output;
pub mod feed;
pub mod image_lookup;
pub mod images;
pub mod in_place;
pub mod named_volumes;
pub mod outages;
pub mod planning;
pub mod probes;
pub mod project_files;
pub mod pulls;
pub mod reachability;
pub mod release;
pub mod rollback_target;
pub mod secret_users;
pub mod secrets;
pub mod siblings;
pub mod snapshot;
pub mod stand_in;
pub mod trashed;

pub use facts::{decide, facts};

//! The vocabulary of the Marathon and Chronos APIs, shared by the schedulers and their clients. It does no I/O.

#![forbid(unsafe_code)]

// `responses!` names this crate in an attribute, where `$crate` is unavailable.
extern crate self as api;

pub mod admission;
mod body;
pub mod compose_commands;
pub mod constraints;
mod count;
pub mod definition;
pub mod directory_id;
mod error;
pub mod explanation;
pub mod fields;
pub mod host_paths;
mod ids;
mod job_name;
pub mod job_stop;
pub mod labels;
pub mod losses;
pub mod networks;
pub mod published;
pub mod reasons;
pub mod registry_login;
pub mod responses;
pub mod secret_users;
pub mod stored_logs;
pub mod subnets;

pub use body::{SyntaxError, read_body, read_values};
pub use count::Count;
pub use error::{ErrorBody, ErrorCode, ErrorDetail};
pub use ids::{BadId, DeploymentId, InstanceId, PathId, ReservationId, Uuid, Version};
pub use job_name::{BadJobName, JOB_PREFIX, JobName};

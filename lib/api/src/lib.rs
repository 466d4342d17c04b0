//! The vocabulary of the Marathon and Chronos APIs, shared by the schedulers and their clients. It does no I/O.

#![forbid(unsafe_code)]

mod body;
mod count;
pub mod explanation;
pub mod fields;
mod ids;
mod job_name;
pub mod labels;
pub mod networks;
pub mod reasons;

pub use body::{SyntaxError, read_body, read_values};
pub use count::Count;
pub use ids::{BadId, DeploymentId, InstanceId, PathId, ReservationId, Uuid, Version};
pub use job_name::{BadJobName, JobName};

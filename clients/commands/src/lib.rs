//! The commands that are clients of a cluster. Each module has `describe`, which adds its arguments, and `run`.

#![forbid(unsafe_code)]
// These macros panic if the reader has closed the stream; the functions of `print` don't.
#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod access;
pub mod agents;
pub mod app;
pub mod audit;
pub mod backup;
pub mod claim;
pub mod cluster_images;
pub mod compose;
mod container_io;
pub mod contexts;
pub mod explain;
pub mod frameworks;
mod git;
pub mod image_pull;
pub mod job;
pub mod key;
pub mod login;
mod logs;
pub mod migrate;
pub mod network;
pub mod policy;
pub mod port_forward;
pub mod progress;
pub mod quota;
pub mod reservation;
pub mod role;
pub mod run;
mod scheduler;
pub mod schema;
pub mod secret;
pub mod servers;
pub mod stack;
pub mod status;
pub mod task;
pub mod team;
pub mod token;
pub mod user;
pub mod volume;

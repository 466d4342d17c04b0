//! A Chronos-compatible scheduler: runs jobs by schedules, cron lines and dependencies on a Mesos-compatible cluster.
//!
//! Each due run starts once within its window, or is reported as missed with the reason. [`logic`] makes all decisions,
//! without I/O. [`api`] is the HTTP API of Chronos 2 and 3. [`messages`] converts tasks to Mesos' messages. [`start`]
//! runs all of it as a service: it listens, takes part in the leader election, stores the records, and connects to the
//! master.

#![forbid(unsafe_code)]

pub mod api;
pub mod logic;
pub mod messages;
mod service;

pub use service::{Config, Flags, IGNORED, start};

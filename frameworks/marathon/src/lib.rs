//! A Marathon-compatible scheduler: keeps apps running on a Mesos-compatible cluster.
//!
//! [`logic`] makes all decisions, without I/O. [`api`] reads requests, in all formats that Marathon ever accepted, and
//! writes responses. [`messages`] converts tasks to Mesos' messages. [`start`] runs all of it as a service: it listens,
//! takes part in the leader election, stores the records, and connects to the master.

#![forbid(unsafe_code)]

pub mod api;
pub mod logic;
pub mod messages;
mod service;

pub use service::{Config, Flags, IGNORED, start};

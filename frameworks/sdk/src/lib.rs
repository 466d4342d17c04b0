//! Library for schedulers on tepui or Apache Mesos: a session with the leading master that survives lost connections
//! and restarts of either side, a client of the v1 scheduler API, and task descriptions.
//!
//! - [`scheduler`] runs a session in the background.
//! - [`session`] is the session's state machine, without I/O.
//! - [`client`] sends single requests of the scheduler API.
//! - [`operator`] subscribes to events about the whole cluster.
//! - [`operations`] reserves resources and creates persistent volumes.
//! - [`explanation`] explains why apps wait or fail.
//! - [`grants`] keeps a copy of the cluster's permissions.
//! - [`http`] is the HTTP client beneath. It can also read `/state` or a file of a sandbox.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod fit;
pub mod grants;
pub mod launch;
pub mod operations;
pub mod scheduler;
pub mod session;

#[doc(inline)]
pub use api::explanation;
pub use client::Client;
#[doc(inline)]
pub use http_client::{client, http, operator, streaming};
pub use scheduler::Scheduler;
pub use session::{Notification, SessionOptions};

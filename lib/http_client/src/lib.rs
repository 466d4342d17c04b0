//! The HTTP client of all components and commands, and Mesos' v1 scheduler and operator calls on top of it.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod client;
mod connect;
mod event_stream;
mod gateways;
pub mod http;
pub mod operator;
mod streamed_body;
pub mod streaming;

pub use self::http::*;
pub use self::operator::{OperatorClient, OperatorEvents};

//! Chronos' HTTP API.
//!
//! `server` receives a request and forwards it if another process leads. `routes` parses its path, and `jobs` handles
//! it. [`schema`] reads definitions, [`json`] writes responses, and [`refusal`] has Chronos' error responses.

pub mod admission;
mod jobs;
pub mod json;
mod metrics;
mod names;
mod permissions;
pub mod refusal;
mod routes;
pub mod schema;
mod server;

pub use refusal::Refusal;
pub(crate) use server::Api;

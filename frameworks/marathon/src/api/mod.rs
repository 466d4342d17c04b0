//! Marathon's HTTP API.
//!
//! [`schema`] reads definitions. [`change`] turns them into changes, which [`logic`](crate::logic) applies. [`json`]
//! writes the state, and [`refusal`] Marathon's error responses. None of these does I/O.
//!
//! `server` receives a request and forwards it if another process leads. `routes` parses its path, and `dispatch` calls
//! the function that handles it, after `permissions` has checked the client's rights.
//! [`admission`] applies workload policies, `networks` asks the master for the networks that definitions use, and
//! `preflight` whether new instances can start.

pub mod admission;
mod apps;
pub mod change;
mod claims;
mod cluster;
mod dispatch;
mod dry_run;
mod endpoints;
mod events;
mod groups;
mod images;
pub mod json;
mod logging;
mod lost_versions;
mod merge;
mod metrics;
mod networks;
mod open_agents;
mod overview;
mod pace;
mod parameters;
mod permissions;
pub mod pins;
mod pods;
mod pods_as_apps;
mod preflight;
pub mod refusal;
mod route_checks;
mod routes;
pub mod schema;
mod selector;
mod server;
mod stack_plan;
mod stack_status;
mod stray_volumes;
mod tasks;
mod volumes;

pub(crate) use events::publish;
pub use lost_versions::ImageRegistry;
pub(crate) use permissions::audit_path;
pub use refusal::Refusal;
pub(crate) use server::Api;

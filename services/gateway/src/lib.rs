//! One address for operators and for clients of apps: the gateway passes requests on to masters, schedulers, agents and apps.
//!
//! ```text
//!   operators ──▶ operators (login, Admin Router's routes, console) ──┐
//!                                                                     ├──▶ proxy ──▶ masters, schedulers, apps
//!   clients ────▶ ingress (apps by host name and path) ───────────────┘
//! ```
//!
//! Both learn about tasks from the live view in [`discovery`]. All connections are served by [`serving::server`], on threads
//! of their own ([`Workers`](serving::server::Workers)).

#![forbid(unsafe_code)]

mod config;
mod flags;
mod ingress;
mod metrics;
mod operators;
mod paths;
mod proxy;
mod service;
#[cfg(test)]
mod test_servers;

pub use config::Config;
pub use flags::Flags;
pub use service::{Gateway, GatewayError};

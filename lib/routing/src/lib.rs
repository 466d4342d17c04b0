//! The names by which clients reach tasks: ingress routes from labels, DNS names, and the claims that they amount to.
//!
//! Master, Marathon, gateway and DNS server all read them here, so that what is checked is what is routed. No I/O.

#![forbid(unsafe_code)]

pub mod claims;
pub mod default_route;
pub mod dns_labels;
pub mod labels;
pub mod route_check;
pub mod warning;

/// The entry of [`model::stacks::StackSettings::legacy`] that names the Traefik service for which the ingress stands in.
pub const STAND_IN_KEY: &str = "/traefik";

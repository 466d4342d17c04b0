//! The capability flags on the link that peers of level 1 read. They are only sent: this release goes by
//! [`LEVEL`](crate::link::LEVEL).
//!
//! At level 3, delete this module and reserve its fields in `link.proto`.

use crate::link::{FromAgent, FromMaster, from_agent, from_master};

/// Metadata keys of an agent's request for a link.
pub const AGENT_KEYS: [&str; 4] =
    ["tepui-heartbeats", "tepui-image-digests", "tepui-tunnels", "tepui-grants"];

/// Metadata keys of a master's response.
pub const MASTER_KEYS: [&str; 2] = ["tepui-heartbeats", "tepui-volumes"];

/// Sets the flags in a message to the master.
pub fn with_agent_flags(mut message: FromAgent) -> FromAgent {
    match &mut message.body {
        Some(from_agent::Body::Register(body)) => {
            (body.runs_executors, body.enforces_policies, body.pulls_from_servers) = (true, true, true);
        }
        Some(from_agent::Body::Reregister(body)) => {
            (body.runs_executors, body.enforces_policies, body.pulls_from_servers) = (true, true, true);
        }
        Some(from_agent::Body::NetworkNeeds(body)) => {
            (body.wants_services, body.knows_stack_networks) = (true, true);
        }
        Some(from_agent::Body::HeldVolumes(body)) => body.keeps_marks = true,
        _ => {}
    }
    message
}

/// Sets the flags in a message to an agent.
pub fn with_master_flags(mut message: FromMaster) -> FromMaster {
    match &mut message.body {
        Some(from_master::Body::Services(body)) => body.has_stack_networks = true,
        Some(from_master::Body::OpenTunnel(body)) => body.may_share_connection = true,
        _ => {}
    }
    message
}

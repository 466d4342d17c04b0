//! The response of the master's `/networks`.

use std::collections::BTreeMap;

use super::or_default;

answers! {
    /// All overlay and CNI networks of a cluster.
    struct Networks {
        /// Networks that operators created, by name.
        networks: Vec<OverlayNetwork>,
        /// Names of the networks in the CNI configuration of agents.
        cni: Vec<String>,
    }

    /// An overlay network across agents.
    struct OverlayNetwork {
        name: String,
        /// Such as `10.0.0.0/24`.
        subnet: String,
        gateway: String,
        /// Addresses that containers get without choosing one, such as `10.0.0.100-10.0.0.200`.
        range: String,
        /// Number of the network in VXLAN packets.
        vni: u32,
        /// Notes of whoever created the network, such as the stack that it belongs to.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        labels: BTreeMap<String, String>,
        /// Agents with containers in the network.
        agents: Vec<NetworkAgent>,
    }

    /// An agent with containers in an overlay network.
    struct NetworkAgent {
        id: String,
        hostname: String,
        /// Blocks of addresses that belong to the agent, such as `10.0.0.193-10.0.0.200`.
        blocks: Vec<String>,
        /// Addresses that tasks on the agent chose.
        chosen: Vec<String>,
    }
}

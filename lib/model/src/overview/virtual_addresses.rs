//! The response of the master's `/virtual_addresses`.

use super::or_default;

answers! {
    /// All VIPs of a cluster.
    struct VirtualAddresses {
        /// Range of the addresses that the master chooses, such as `11.0.0.0/8`; empty if VIPs are off.
        range: String,
        /// A row for each port of each address.
        addresses: Vec<VirtualAddress>,
    }

    /// A port of a VIP, with the instances behind it.
    struct VirtualAddress {
        /// Such as `web.marathon`; empty for addresses that labels name.
        name: String,
        address: String,
        /// 0 for a name that keeps its address while no task uses it.
        port: u16,
        /// `tcp` or `udp`; empty without a port.
        protocol: String,
        /// `ip:port` of the instances that get new connections.
        backends: Vec<String>,
        /// `ip:port` of the instances that only keep their connections.
        draining: Vec<String>,
    }
}

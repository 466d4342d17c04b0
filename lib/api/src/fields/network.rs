//! The fields of a network in native definitions.

use super::Shape::{Map, Text, Whole};

crate::object_names! {
    /// The fields of an overlay network.
    pub NETWORK = "Network" requires [name] {
        /// The network's name: up to 63 letters, digits, dashes, underscores and dots.
        name: Text,
        /// Its addresses, such as `10.1.0.0/22`. Default: an unused subnet.
        subnet: Text,
        /// The address of its gateway. Default: the subnet's first.
        gateway: Text,
        /// The addresses that containers get without choosing one, such as `10.1.0.100-10.1.0.200`. Default: all.
        range: Text,
        /// Its VXLAN network identifier. Default: an unused one.
        vni: Whole,
        /// At most 16 labels, which can't be changed later.
        labels: Map(&Text),
    } hidden { agents };
}

//! The values of keys without effect that a service can't safely do without. Each function returns the consequence and
//! the remedy, or `None` for a harmless value.

use crate::Node;

pub(crate) fn network_driver(driver: &Node) -> Option<&'static str> {
    matches!(driver.as_str(), Some("macvlan" | "ipvlan"))
        .then_some("your LAN would not reach its services; remove the driver and publish their ports")
}

pub(crate) fn network_options(options: &Node) -> Option<&'static str> {
    // Docker reads these with Go's `ParseBool`.
    let is_off = |option: &str| {
        let value = options.get(&format!("com.docker.network.bridge.{option}")).and_then(Node::scalar);
        value.is_some_and(|value| matches!(value.to_ascii_lowercase().as_str(), "false" | "f" | "0"))
    };

    // Swarm encrypts whatever the value is.
    if options.entries().any(|(option, _)| option == "encrypted") {
        Some(
            "traffic between hosts is encrypted only for the whole cluster; turn that on, and remove the option",
        )
    } else if is_off("enable_icc") {
        Some("its services would reach each other; give them separate networks instead of enable_icc")
    } else if is_off("enable_ip_masquerade") {
        Some("its services would reach the internet; use internal: true instead of enable_ip_masquerade")
    } else {
        None
    }
}

pub(crate) fn template_driver(driver: &Node) -> Option<&'static str> {
    (driver.as_str() == Some("golang")).then_some(
        "the service would read the template in place of its values; fill them in, and remove the key",
    )
}

pub(crate) fn recursive(mode: &Node) -> Option<&'static str> {
    (mode.as_str() == Some("disabled"))
        .then_some("the service would get their files too; mount only the directories that it needs")
}

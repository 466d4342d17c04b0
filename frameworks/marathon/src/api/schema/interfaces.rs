//! Reads `container.networkInterfaces`, a list of interfaces with the network, name and address of each.
//!
//! It becomes `networks`, where labels have name and address. In all its values empty text means that nothing is set,
//! and neither letter case nor spaces around them matter.

use std::collections::BTreeMap;

use model::networks::INTERFACE_NAME;
use scheduling::json::Field;

use super::app::Cluster;
use super::network::{check_ipv4, check_name};
use crate::logic::spec::{IP_ADDRESS, Network, NetworkMode};

/// The field `container.networkInterfaces`, unless it is missing or empty.
pub(super) fn list<'a>(app: &Field<'a>) -> Option<Field<'a>> {
    let field = app.get("container").get("networkInterfaces");
    (!field.items().is_empty()).then_some(field)
}

pub(super) fn read(list: &Field<'_>, cluster: &Cluster) -> Vec<Network> {
    list.objects().iter().map(|item| read_interface(item, cluster)).collect()
}

/// The text of a field, trimmed and in lower case; `None` if it is missing or blank.
fn value(item: &Field<'_>, name: &str) -> Option<String> {
    let text = item.get(name).text()?.trim().to_lowercase();
    (!text.is_empty()).then_some(text)
}

fn read_interface(item: &Field<'_>, cluster: &Cluster) -> Network {
    let (name, address) = (value(item, "networkName"), value(item, "ipAddress"));
    if let Some(name) = &name {
        check_name(&item.get("networkName"), name, cluster);
    }
    if let Some(address) = &address {
        check_ipv4(&item.get("ipAddress"), address);
    }

    let kinds = [("dhcp", false), ("static", true)];
    let is_static = value(item, "bootproto").and_then(|_| item.get("bootproto").word(&kinds));
    match (is_static, &address) {
        (Some(true), None) => item.refuse_at("/ipAddress", "the bootproto static needs an address"),
        (Some(false), Some(_)) => {
            item.refuse_at("/ipAddress", "the bootproto dhcp chooses the address; use static for this one");
        }
        _ => {}
    }

    let name = name.or_else(|| cluster.default_network.clone());
    if let (Some(name), Some(networks)) = (&name, &cluster.networks) {
        for key in ["netmask", "gateway"] {
            let requested = value(item, key);
            if let Some(why) = requested.and_then(|requested| networks.difference(name, key, &requested)) {
                item.refuse_at(&format!("/{key}"), &why);
            }
        }
    }

    let labels = [(INTERFACE_NAME, value(item, "interfaceName")), (IP_ADDRESS, address)];
    let labels = labels.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Network { mode: NetworkMode::Container, name, labels: labels.collect::<BTreeMap<_, _>>() }
}

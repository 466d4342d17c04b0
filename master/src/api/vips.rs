//! `/virtual_addresses`: lists the ports of VIPs, with the instances behind them.

use std::collections::BTreeSet;

use model::networks::Subnet;
use model::overview::{VirtualAddress, VirtualAddresses};
use model::virtual_addresses::VirtualName;
use security::Caller;
use serde_json::json;

use super::{Api, HttpRequest, HttpResult, is_read, json_response, not_allowed, routes};
use crate::logic::address_in;
use crate::view::View;

pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;
    if !is_read(request.method()) {
        return Err(not_allowed(request.method(), "GET"));
    }
    api.encode(&api.small_encoders, caller, |about, view| {
        let addresses = list(view, about.config.settings.virtual_addresses);
        json_response(&json!(addresses))
    })
    .await
}

/// All ports whose address the registry has, and then the names that no task uses.
fn list(view: &View, range: Option<Subnet>) -> VirtualAddresses {
    let assignment_of = |name: &VirtualName| address_in(&view.virtual_addresses, range, name);
    let mut addresses: Vec<VirtualAddress> = Vec::new();
    for (port, instances) in view.virtual_ports.iter() {
        let Some(assignment) = assignment_of(&port.name) else { continue };
        let (backends, draining) = instances.backends(port, assignment);
        addresses.push(VirtualAddress {
            name: name_text(&port.name),
            address: assignment.address.to_string(),
            port: port.port,
            protocol: port.protocol().to_owned(),
            backends,
            draining,
        });
    }
    let used: BTreeSet<&VirtualName> = view.virtual_ports.keys().map(|port| &port.name).collect();
    let unused = view.virtual_addresses.keys().filter(|name| !used.contains(name));
    let unused_names = unused.filter(|name| matches!(name, VirtualName::Named(_)));
    addresses.extend(unused_names.filter_map(|name| {
        let address = assignment_of(name)?.address.to_string();
        Some(VirtualAddress { name: name_text(name), address, ..VirtualAddress::default() })
    }));
    VirtualAddresses { range: range.map(|range| range.to_string()).unwrap_or_default(), addresses }
}

/// The name for the response; empty for a VIP that is given as an address.
fn name_text(name: &VirtualName) -> String {
    match name {
        VirtualName::Named(name) => name.clone(),
        VirtualName::Fixed(_) => String::new(),
    }
}

//! `/virtual_addresses`: lists the ports of virtual addresses, with the instances behind them.

use std::collections::BTreeSet;

use http::{Request, Response, StatusCode};
use model::networks::Subnet;
use model::overview::{VirtualAddress, VirtualAddresses};
use model::virtual_addresses::VirtualName;
use security::Caller;
use serde_json::json;
use serving::routes::{self, NoRoute};
use serving::server::RequestBody;

use super::networks::{is_read, not_allowed};
use super::routes::ROUTES;
use super::{Api, Body, ErrorResponse, with_type};
use crate::logic::address_in;
use crate::view::View;

pub async fn handle(
    api: &Api,
    request: Request<RequestBody>,
    caller: Caller,
) -> Result<Response<Body>, ErrorResponse> {
    api.need_leader(request.uri())?;
    if !routes::find(ROUTES, "master", request.uri().path())?.rest.is_empty() {
        return Err(NoRoute::Unknown.into());
    }
    if !is_read(request.method()) {
        return Err(not_allowed(request.method(), "GET"));
    }
    api.encode(&api.small_encoders, caller, |about, view| {
        let all = list(view, about.config.settings.virtual_addresses);
        with_type(StatusCode::OK, wire::media::JSON, json!(all).to_string().into())
    })
    .await
}

/// All ports whose address the registry has, and then the names that no task uses.
fn list(view: &View, range: Option<Subnet>) -> VirtualAddresses {
    let find = |name: &VirtualName| address_in(&view.virtual_addresses, range, name);
    let mut addresses: Vec<VirtualAddress> = Vec::new();
    for (port, instances) in view.virtual_ports.iter() {
        let Some(kept) = find(&port.name) else { continue };
        let (backends, draining) = instances.backends(port, kept);
        addresses.push(VirtualAddress {
            name: name_text(&port.name),
            address: kept.address.to_string(),
            port: port.port,
            protocol: port.protocol().to_owned(),
            backends,
            draining,
        });
    }
    let used: BTreeSet<&VirtualName> = view.virtual_ports.keys().map(|port| &port.name).collect();
    let others = view.virtual_addresses.keys().filter(|name| !used.contains(name));
    let named = others.filter(|name| matches!(name, VirtualName::Named(_)));
    addresses.extend(named.filter_map(|name| {
        let address = find(name)?.address.to_string();
        Some(VirtualAddress { name: name_text(name), address, ..VirtualAddress::default() })
    }));
    VirtualAddresses { range: range.map(|range| range.to_string()).unwrap_or_default(), addresses }
}

fn name_text(name: &VirtualName) -> String {
    match name {
        VirtualName::Named(name) => name.clone(),
        VirtualName::Fixed(_) => String::new(),
    }
}

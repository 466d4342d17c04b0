//! `/networks`: lists, creates and removes overlay networks.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use model::AgentId;
use model::overview::{NetworkAgent, Networks, OverlayNetwork};
use security::Caller;
use serde_json::json;
use serving::routes::NoRoute;

use super::{
    Api, HttpRequest, HttpResult, bad_request, is_read, json_response, not_allowed, operator, routes, text,
};
use crate::logic::{Network, NetworkAction, NewNetwork, OperatorAction};
use crate::view::View;

/// Handles a request for all networks, or for the one in its path.
pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    let path = routes::subpath(request.uri().path())?;
    let method = request.method().clone();
    match path.as_slice() {
        [] if is_read(&method) => {
            api.encode(&api.small_encoders, caller, |_, view| json_response(&json!(list(view)))).await
        }
        [] if method == Method::POST => create(api, request, caller).await,
        [name] if method == Method::DELETE => {
            let action = OperatorAction::Network(NetworkAction::Remove(name.clone()));
            operator::operate(api, action, caller).await
        }
        [] => Err(not_allowed(&method, "GET, POST")),
        [_] => Err(not_allowed(&method, "DELETE")),
        _ => Err(NoRoute::Unknown.into()),
    }
}

/// Creates a network. The request has the fields of the response; omitted ones get defaults.
async fn create(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    let body = api.bodies.read(request).await?;
    let requested: OverlayNetwork = serde_json::from_slice(&body)
        .map_err(|why| bad_request(format!("Expecting a network in JSON, such as {EXAMPLE}: {why}")))?;
    let network = NewNetwork::parse(&requested).map_err(|error| bad_request(error.to_string()))?;
    let name = network.name.clone();
    serving::audit::set_target([&name]);
    let action = OperatorAction::Network(NetworkAction::Create(network.into()));
    operator::operate(api, action, caller.clone()).await?;
    api.encode(&api.small_encoders, caller, move |_, view| match view.networks.get(&name) {
        Some(network) => json_response(&json!(describe(&name, network, view))),
        None => text(StatusCode::NOT_FOUND, "The network was removed concurrently"),
    })
    .await
}

const EXAMPLE: &str = r#"{"name": "vnet1", "subnet": "10.0.0.0/24"}"#;

/// All networks, by name.
fn list(view: &View) -> Networks {
    let cni: BTreeSet<&String> = view.network_needs.values().flat_map(|needs| needs.cni_networks()).collect();
    Networks {
        networks: view.networks.iter().map(|(name, network)| describe(name, network, view)).collect(),
        cni: cni.into_iter().cloned().collect(),
    }
}

fn describe(name: &str, network: &Network, view: &View) -> OverlayNetwork {
    let agents = network.agents.iter().map(|(agent, member)| NetworkAgent {
        id: agent.to_string(),
        hostname: hostname(agent, view),
        blocks: member.blocks.iter().map(ToString::to_string).collect(),
        chosen: member.chosen.iter().map(ToString::to_string).collect(),
    });
    OverlayNetwork { agents: agents.collect(), ..network.overview(name) }
}

/// Hostname of an agent, even if it is disconnected.
fn hostname(agent: &AgentId, view: &View) -> String {
    let registered = view.agents.get(agent).map(|row| &row.facts.info.hostname);
    let recovered = || view.recovered.get(agent).map(|info| &info.hostname);
    let lost = || view.unreachable.get(agent).map(|lost| &lost.hostname);
    registered.or_else(recovered).or_else(lost).cloned().unwrap_or_default()
}

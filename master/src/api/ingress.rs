//! `/isolation/ingress`: gateways announce their ingress ports, which isolated containers may reach.
//!
//! The master holds the request open, and the ports count as long as it lasts. So they are closed when their gateway
//! exits, and the gateway notices at once when it has to tell another leader.
//!
//! Gateways face the internet and have only the role `view`. With it they open ports of no host but their own.

use std::time::Duration;

use http::{Method, StatusCode};
use model::networks::{IngressPorts, MAX_HOST_ADDRESSES};
use security::Caller;
use security::access::{Action, Object};
use serving::server::ConnectionHandle;

use super::{Api, HttpRequest, HttpResult, bad_request, empty, not_allowed};
use crate::logic::GatewayPorts;

/// Time after which a gateway has to repeat its request, in case its host has failed.
const LIFETIME: Duration = Duration::from_secs(300);
/// Maximum number of combinations of address and port of one gateway.
const MAX_ENTRIES: usize = 100_000;

/// Announces a gateway's ports and holds the request open until [`LIFETIME`] is over, or this master stops leading or serving.
pub async fn handle(
    api: &Api,
    request: HttpRequest,
    caller: &Caller,
    connection: &ConnectionHandle,
) -> HttpResult {
    // Requests of servers are not audited, since a server repeats this one after every change of grants.
    serving::audit::set_is_change(!caller.subject().is_server());
    api.need_leader(request.uri())?;
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "POST"));
    }

    // A client without the role edit for the whole cluster may open only ports of its own host, the `sender`.
    let sender = match api.policy().require(&caller.subject(), Action::ChangeNetworks, &Object::cluster()) {
        Ok(()) => None,
        // A user's request that a gateway passes on comes from the gateway's host, too.
        Err(denied) if request.headers().contains_key("x-forwarded-for") => return Err(denied.into()),
        Err(_) => Some(connection.peer().ip().to_canonical()),
    };

    let ingress: IngressPorts = serde_json::from_slice(&api.bodies.read(request).await?)
        .map_err(|why| bad_request(format!("Expecting JSON with host, addresses and ports: {why}")))?;
    if ingress.addresses.len() > MAX_HOST_ADDRESSES
        || ingress.addresses.len() * ingress.ports.len() > MAX_ENTRIES
    {
        return Err(bad_request(format!(
            "A gateway has at most {MAX_HOST_ADDRESSES} addresses, and {MAX_ENTRIES} ports at all of them together; \
             choose one address with --ingress_address"
        )));
    }

    // The ports stay open until this guard is dropped.
    let _announced = api.gateways.announce(GatewayPorts { ingress, sender });
    let mut leading = api.leading.clone();
    tokio::select! {
        () = tokio::time::sleep(LIFETIME) => {}
        _ = leading.wait_for(|is_leading| !is_leading) => {}
        () = connection.server_ends() => {}
    }
    Ok(empty(StatusCode::OK))
}

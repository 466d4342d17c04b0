//! The overlay network of a team or another restricted path.

use core::net::SocketAddrV4;

use api::subnets::{TEAM_PREFIX, first_free};
use model::networks::Subnet;
use model::overview::OverlayNetwork;
use security::access::{AccessRecord, Path};

use crate::logic::call_error::CallError;
use crate::logic::networks::{NetworkChange, NewNetwork, settings};
use crate::logic::state::State;

/// Creates a network unless it exists. Another subnet for an existing one is refused.
pub(super) fn create(
    state: &State,
    name: &str,
    subnet: Option<&str>,
) -> Result<Vec<NetworkChange>, CallError> {
    let subnet = match subnet {
        Some(subnet) => subnet.to_owned(),
        None if state.networks.table.contains_key(name) => return Ok(Vec::new()),
        None => free_subnet(state)?.to_string(),
    };
    let requested = OverlayNetwork { name: name.to_owned(), subnet, ..OverlayNetwork::default() };
    let new = NewNetwork::parse(&requested).map_err(|why| CallError::Invalid(why.to_string()))?;
    Ok(settings::create(state, &new, &state.networks.table)?.into_iter().collect())
}

/// A subnet that overlaps no network, no VIP and no agent's address.
fn free_subnet(state: &State) -> Result<Subnet, CallError> {
    let addresses =
        state.agents.values().filter_map(|agent| agent.facts.address.parse::<SocketAddrV4>().ok());
    let mut taken: Vec<Subnet> = addresses.map(|address| Subnet::around(*address.ip(), 32)).collect();
    taken.extend(state.networks.table.values().map(|network| network.subnet));
    taken.extend(state.settings.virtual_addresses);
    if state.is_recently_restored() && state.volumes.unlisted.len() + state.agents.recovered().len() > 0 {
        // Absent agents may use the subnets that were next in line when the backup was taken.
        taken.extend(first_free(&taken, TEAM_PREFIX).map(|next| Subnet::around(next.first(), 13)));
    }
    first_free(&taken, TEAM_PREFIX).ok_or_else(|| {
        CallError::Conflict("no subnet is free for the team's network; give one with --subnet".to_owned())
    })
}

/// Removes a team's network, unless another path's policy lists it.
pub(super) fn remove(
    state: &State,
    name: &str,
    grants: &AccessRecord,
) -> Result<Vec<NetworkChange>, CallError> {
    let path = Path::of(name);
    let listing =
        grants.policies.iter().filter(|(_, policy)| policy.networks.iter().any(|network| network == name));
    // False also if no policy lists the network.
    let is_only_listed_by_team =
        listing.map(|(at, _)| path.covers(at)).reduce(|a, b| a && b).unwrap_or(false);
    if !is_only_listed_by_team || !state.networks.table.contains_key(name) {
        return Ok(Vec::new());
    }
    let removal = settings::remove(&state.networks.table, name, |agent| state.agents.display_name(agent));
    removal.map(|change| vec![change]).map_err(|why| CallError::NetworkInUse(why.to_string()))
}

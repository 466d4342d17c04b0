//! Applies a workload policy to the fetches and pulls of a container. The agent makes them from the host's network, so
//! they must not reach what the container itself can't.

use std::net::SocketAddr;

use images::{Fence, Fenced, is_host_address};
use security::access::{Restrictions, Rule, Violation};

use super::failed;
use super::steps::Start;
use crate::containerizer::IsolatedContainer;
use crate::logic::LaunchFailure;

/// The fence of a container's transfers; none if they may reach everything.
pub(super) async fn of(start: &Start) -> Result<Option<Fence>, LaunchFailure> {
    let Some(restrictions) = start.confinement.restrictions() else { return Ok(None) };
    let mut in_force = vec![Rule::AgentLoopback, Rule::ClusterAccess];
    in_force.retain(|rule| !restrictions.allows(*rule));
    if in_force.is_empty() {
        return Ok(None);
    }
    let mut isolation = None;
    if in_force.contains(&Rule::ClusterAccess) {
        let path = start.confinement.path.clone();
        let policy = restrictions.path.clone();
        let found = start.containerizer.blocking(move |shared| shared.isolation_at(&path, policy)).await?;
        isolation =
            Some(found.map_err(|why| failed(format!("Can't find the addresses of the cluster: {why}")))?);
    }
    let name = format!("{} {} {in_force:?}", restrictions.path, start.confinement.path.top_level());
    let confinement = start.confinement.clone();
    Ok(Some(Fence::new(name, move |server| {
        let checked =
            confinement.restrictions().map(|restrictions| check(restrictions, isolation.as_ref(), server));
        checked.unwrap_or(Ok(())).map_err(|violation| Fenced(violation.to_string()))
    })))
}

fn check(
    restrictions: Restrictions<'_>,
    isolation: Option<&IsolatedContainer>,
    server: SocketAddr,
) -> Result<(), Violation> {
    if is_host_address(server.ip()) {
        let what = format_args!(
            "the download leads to {}, a loopback, link-local or own address of the agent",
            server.ip()
        );
        return restrictions.require(Rule::AgentLoopback, what);
    }
    if !isolation.is_some_and(|isolation| isolation.blocks(server)) {
        return Ok(());
    }
    // The cluster's addresses are known only for IPv4.
    let place =
        if server.is_ipv4() { " in the cluster" } else { ", an IPv6 address that may be in the cluster" };
    restrictions.require(Rule::ClusterAccess, format_args!("the download leads to {server}{place}"))
}

#[cfg(test)]
mod tests {
    use runtime::{IsolatedTeam, IsolationRules};
    use security::access::{Path, WorkloadPolicy};

    use super::*;

    #[test]
    fn downloads_reach_only_what_the_container_reaches() {
        let path = Path::of("/shop");
        let policy = WorkloadPolicy::default();
        let team = IsolatedTeam { reaches_outside: true, ..IsolatedTeam::default() };
        let rules = IsolationRules {
            teams: [(path.to_string(), team)].into(),
            hosts: [[198, 51, 100, 1].into()].into(),
            ..IsolationRules::default()
        };
        let isolation = IsolatedContainer { policy: path.clone(), team: path.to_string(), rules };
        let restrictions = Restrictions { path: &path, policy: &policy };
        let reaches = |server: &str| check(restrictions, Some(&isolation), server.parse().unwrap()).is_ok();
        assert!(reaches("198.51.100.2:80"));
        assert!(!reaches("198.51.100.1:5051"));
        assert!(!reaches("[2001:db8::1]:5051"));
    }
}

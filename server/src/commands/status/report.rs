//! Derives the status of a cluster from its facts, for one reader. No I/O; times are Unix seconds.

use std::net::IpAddr;

use client::status::{Certificate, HostVersion, ServerStatus, Status};
use cluster::{HostKind, Server};
use model::problems::{Problem, ProblemKind, Subject};
use security::access::Rights;

use super::components::Component;
use super::probe::{Facts, Listing, Probe};
use super::problems;

/// The part of the status that a user may see.
pub(super) enum Reader {
    /// May view the whole cluster.
    Operator,
    /// Sees the problems of some paths.
    Member(Box<Rights>),
    /// Any user while no master has sent the grants. The state of the servers is needed most then.
    Unverified,
}

pub(super) fn status(facts: &Facts, reader: &Reader, now: u64) -> Status {
    let mut problems = problems::list(facts, now);
    match reader {
        Reader::Operator => {}
        Reader::Unverified => {
            problems.retain(|problem| problem.path.is_none() && !problems::SHORTAGES.contains(&problem.kind));
        }
        Reader::Member(rights) => {
            problems.retain(|problem| rights.shows_problem(problem));
            problems.splice(..0, unknown_workloads(facts));
        }
    }
    let (advice, problems): (Vec<Problem>, Vec<Problem>) = problems.into_iter().partition(Problem::is_advice);

    let view = &facts.view;
    let leader = facts.leader_of(Component::Master).map(|probe| probe.server);
    let mut status = Status {
        cluster_id: view.id.clone(),
        time: now,
        servers: Vec::new(),
        leader,
        storage: view.storage.clone(),
        agents: facts.agent_counts(),
        hosts: Vec::new(),
        next_certificate: None,
        last_backup: view.last_backup.clone(),
        attention: problems.iter().filter(|problem| problem.is_critical()).map(Problem::to_string).collect(),
        problems,
        advice,
        rehearsal: view.rehearsal,
        is_restricted: matches!(reader, Reader::Member(_)),
    };

    if !status.is_restricted {
        let first_to_expire = facts.hosts.iter().flatten().min_by_key(|host| host.certificate_until);
        status.next_certificate =
            first_to_expire.map(|host| Certificate { address: host.address, until: host.certificate_until });
        status.servers = view.servers.iter().map(|server| server_status(facts, server, leader)).collect();
        status.hosts = host_versions(facts);
    }
    status
}

fn host_versions(facts: &Facts) -> Vec<HostVersion> {
    let servers = facts.view.servers.iter().map(|server| HostVersion {
        name: server.name.clone(),
        kind: HostKind::Server,
        address: Some(server.address),
        version: facts.probes_of(server.address).find_map(|probe| probe.version.clone()),
    });
    let mut hosts: Vec<HostVersion> = servers.collect();
    let server_count = hosts.len();
    for agent in facts.agents.iter().flatten() {
        let address = problems::address_of(agent);
        let release = agent.registration.as_ref().map(|registration| registration.release.clone());
        let version = release.filter(|release| !release.is_empty());
        // A server and its agent are one host, unless they are separate programs of different versions.
        let is_same_host = |server: &HostVersion| {
            server.address == address || (address.is_none() && server.name == agent.hostname)
        };
        if !hosts[..server_count].iter().any(|server| is_same_host(server) && server.version == version) {
            hosts.push(HostVersion { name: agent.hostname.clone(), kind: HostKind::Agent, address, version });
        }
    }
    hosts
}

/// A problem if the master or a scheduler has not listed its problems, so that a member's empty list doesn't look healthy.
fn unknown_workloads(facts: &Facts) -> Option<Problem> {
    let has_listed = |probe: &Probe| matches!(probe.listing, Listing::Listed(_));
    let missing = Component::ELECTED
        .into_iter()
        .find(|component| !facts.leader_of(*component).is_some_and(has_listed))?;
    let cause = format!("the state of your workloads is unknown, because {} is unavailable", missing.name());
    let remedy = "try again, or ask an administrator to run `tepui status`";
    Some(Problem::critical(ProblemKind::ListIncomplete, Subject::cluster(), cause, remedy))
}

fn server_status(facts: &Facts, server: &Server, leader: Option<IpAddr>) -> ServerStatus {
    let state = if !facts.is_reachable(server.address) {
        "unreachable"
    } else if leader == Some(server.address) {
        "leader"
    } else {
        "standby"
    };
    ServerStatus {
        address: server.address,
        name: server.name.clone(),
        state: state.to_owned(),
        zookeeper: facts.member_of(server).map(|member| member.state.to_owned()),
    }
}

//! Derives the status of a cluster from its facts. No I/O; times are Unix seconds.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use client::status::{AgentCounts, Certificate, DAY, ServerStatus, Status, is_serving, span};
use cluster::{Backup, Ensemble, HostInfo, HostKind, Server, Storage};
use model::overview::Agent;

use super::components::Component;
use super::probe::{Facts, Probe};

/// Certificates are renewed 60 days before they expire, so less than this means that renewal keeps failing.
const MIN_CERTIFICATE_VALIDITY: u64 = 30 * DAY;
/// Time for an agent to register after it has joined.
const REGISTRATION_TIMEOUT: u64 = 60;
/// A disk is full below both limits, like that of an agent.
const MIN_FREE_BYTES: f64 = 1e9;
const MIN_FREE_SHARE: f64 = 0.05;
/// Most lines about hosts with the same kind of problem.
const MAX_LINES: usize = 5;
const BACKUP_REMEDY: &str = "run `tepui backup FILE`, or schedule backups with --backup_dir";
const LOG: &str = "`journalctl -u tepui-server`";

pub(super) fn status(facts: &Facts, now: u64) -> Status {
    let view = &facts.view;
    let leader = leader_of(facts, Component::Master).map(|probe| probe.server);
    let hosts = facts.hosts.as_deref().unwrap_or_default();
    let is_ready = |agent: &&Agent| agent.problem.is_none() && agent.maintenance.is_none();
    let first_to_expire = hosts.iter().min_by_key(|host| host.certificate_until);
    let mut attention: Vec<String> =
        view.servers.iter().flat_map(|server| server_problems(facts, server)).collect();
    attention.extend(leader_problems(facts));
    attention.extend(storage_problems(facts));
    attention.extend(capped(agent_problems(facts, now)));
    attention.extend(capped(hosts.iter().filter_map(|host| certificate_problem(host, now)).collect()));
    attention.extend(backup_problem(view.last_backup.as_ref(), hosts, now));
    Status {
        cluster_id: view.id.clone(),
        time: now,
        servers: view.servers.iter().map(|server| server_status(facts, server, leader)).collect(),
        leader,
        storage: view.storage.clone(),
        agents: (facts.agents.as_ref())
            .map(|agents| AgentCounts { ready: agents.iter().filter(is_ready).count(), total: agents.len() }),
        next_certificate: first_to_expire
            .map(|host| Certificate { address: host.address, until: host.certificate_until }),
        last_backup: view.last_backup.clone(),
        attention,
        problems: Vec::new(),
        is_restricted: false,
    }
}

/// The age at which a backup is overdue: two intervals of its schedule, or a week without one.
pub(super) fn max_backup_age(backup: &Backup) -> u64 {
    backup.interval.map_or(7 * DAY, |interval| interval.saturating_mul(2))
}

fn probes_of<'a>(facts: &'a Facts, server: &Server) -> impl Iterator<Item = &'a Probe> + use<'a> {
    let address = server.address;
    facts.probes.iter().filter(move |probe| probe.server == address)
}

fn is_reachable(facts: &Facts, server: &Server) -> bool {
    probes_of(facts, server).any(|probe| probe.metrics.is_ok())
}

/// The leader of a component. That of a scheduler counts only while it is connected to the master.
fn leader_of(facts: &Facts, component: Component) -> Option<&Probe> {
    let metric = match component {
        Component::Marathon => "marathon_master_connected_gauge",
        Component::Chronos => "chronos_master_connected",
        _ => "mesos_master_elected",
    };
    facts.probes.iter().find(|probe| probe.component == component && probe.get(metric) == Some(1.0))
}

fn server_status(facts: &Facts, server: &Server, leader: Option<IpAddr>) -> ServerStatus {
    let state = match is_reachable(facts, server) {
        false => "unreachable",
        true if leader == Some(server.address) => "leader",
        true => "standby",
    };
    ServerStatus {
        address: server.address,
        name: server.name.clone(),
        state: state.to_owned(),
        zookeeper: member_of(facts, server).map(|member| member.state.to_owned()),
    }
}

/// The ZooKeeper server that a server runs.
fn member_of<'a>(facts: &'a Facts, server: &Server) -> Option<&'a ensemble::ServerStatus> {
    let Some(Ensemble::Own { members }) = facts.view.storage.ensemble() else { return None };
    let member = members.iter().find(|member| member.server == server.number)?;
    facts.ensemble.as_ref()?.servers.iter().find(|status| status.id == member.id)
}

fn server_problems(facts: &Facts, server: &Server) -> Vec<String> {
    let Server { address, name, .. } = server;
    if !is_reachable(facts, server) {
        let if_lost = match facts.view.storage.embedded_server() == Some(*address) {
            true => "`tepui restore`".to_owned(),
            false => format!("`tepui servers remove {address}` and join a new one"),
        };
        return vec![format!(
            "server {name} ({address}) is unreachable; start it, or if it is lost, run {if_lost}"
        )];
    }
    let zookeeper = member_of(facts, server).filter(|member| !is_serving(member.state)).map(|member| {
        let cause = member.problem.clone().unwrap_or_else(|| format!("{}; see {LOG} there", member.state));
        format!("ZooKeeper is not serving: {cause}")
    });
    probes_of(facts, server)
        .flat_map(component_problems)
        .chain(zookeeper)
        .map(|problem| format!("server {name} ({address}): {problem}"))
        .collect()
}

fn component_problems(probe: &Probe) -> Vec<String> {
    if let Err(why) = &probe.metrics {
        let component = probe.component.name();
        return vec![format!("{component} doesn't answer ({why}); check the firewall and {LOG} there")];
    }
    let mut problems = Vec::new();
    if let Some(count) = probe.get("mesos_tepui_secrets_unreadable").filter(|count| *count > 0.0) {
        problems.push(format!(
            "unreadable secrets: {count}; restore keys/secrets.key from another server, or set them again"
        ));
    }
    if probe.component == Component::Master
        && let Some(free) = probe.get("mesos_tepui_disk_free_bytes")
        && let Some(total) = probe.get("mesos_tepui_disk_total_bytes")
        && free < MIN_FREE_BYTES.min(total * MIN_FREE_SHARE)
    {
        problems
            .push(format!("only {:.0} MB are free on the disk of --work_dir; free some space", free / 1e6));
    }
    problems
}

/// The other components depend on the master or on the same storage, so a missing master is reported alone.
fn leader_problems(facts: &Facts) -> Vec<String> {
    if leader_of(facts, Component::Master).is_none() {
        let needs = match facts.view.storage.embedded_server() {
            Some(server) => format!("the server {server}"),
            None => "a majority of the ZooKeeper servers".to_owned(),
        };
        return vec![format!("there is no leading master, so no task can start; it needs {needs}")];
    }
    let mut problems = Vec::new();
    for scheduler in [Component::Marathon, Component::Chronos] {
        if leader_of(facts, scheduler).is_none() {
            let name = scheduler.name();
            problems.push(format!("{name} has no leader that is connected to the master; see {LOG}"));
        }
    }
    if facts.hosts.is_none() {
        problems.push(format!("the cluster service has no leader, so no host can join; see {LOG}"));
    }
    if facts.agents.is_none() {
        problems.push(format!("the master doesn't list its agents; try again, and see {LOG}"));
    }
    problems
}

fn storage_problems(facts: &Facts) -> Vec<String> {
    let servers = &facts.view.servers;
    match &facts.view.storage {
        Storage::Embedded { .. } if servers.iter().filter(|server| server.has_started).count() < 3 => Vec::new(),
        Storage::Embedded { server: from } | Storage::Moving { from, .. } => vec![format!(
            "the state has not moved from {from} to ZooKeeper yet; if this lasts, see {LOG} on each server"
        )],
        Storage::ZooKeeper { ensemble: Ensemble::External { .. } } => Vec::new(),
        Storage::ZooKeeper { ensemble: Ensemble::Own { members } } => members
            .iter()
            .filter(|member| servers.iter().all(|server| server.number != member.server))
            .map(|member| {
                format!(
                    "the ensemble is degraded: its member {} was removed; replace it with `tepui server --join`",
                    member.address
                )
            })
            .collect(),
    }
}

fn agent_problems(facts: &Facts, now: u64) -> Vec<String> {
    let Some(agents) = &facts.agents else { return Vec::new() };
    let problem = |agent: &Agent| {
        let Agent { hostname, id, .. } = agent;
        let remedy = match agent.state.as_str() {
            "active" => String::new(),
            _ => format!("; start it, or if it is lost, run `tepui agents remove {id}`"),
        };
        Some(format!("agent {hostname}: {}{remedy}", agent.problem.as_ref()?))
    };
    let mut problems: Vec<String> = agents.iter().filter_map(problem).collect();
    // After a failover the master knows only the host names of the agents that are not back yet.
    let addresses: Option<BTreeSet<IpAddr>> =
        agents.iter().map(|agent| agent.address.parse().ok().as_ref().map(SocketAddr::ip)).collect();
    let is_missing = |host: &&HostInfo| {
        host.kind == HostKind::Agent
            && now.saturating_sub(host.joined) > REGISTRATION_TIMEOUT
            && addresses.as_ref().is_some_and(|known| !known.contains(&host.address))
    };
    problems.extend(facts.hosts.iter().flatten().filter(is_missing).map(|HostInfo { name, address, .. }| {
        format!(
            "agent {name} ({address}) has joined but is not registered; see its log, or run `tepui agents remove {address}`"
        )
    }));
    problems
}

fn certificate_problem(host: &HostInfo, now: u64) -> Option<String> {
    let HostInfo { name, address, .. } = host;
    let when = match host.certificate_until.checked_sub(now) {
        Some(left) if left >= MIN_CERTIFICATE_VALIDITY => return None,
        Some(left) => format!("expires in {}", span(left)),
        None => "has expired".to_owned(),
    };
    Some(format!(
        "the certificate of {name} ({address}) {when}; start that host, or see its log for the cause"
    ))
}

/// A cluster may be without a backup on its first day.
fn backup_problem(backup: Option<&Backup>, hosts: &[HostInfo], now: u64) -> Option<String> {
    let Some(backup) = backup else {
        let created = hosts.iter().map(|host| host.joined).min()?;
        return (now.saturating_sub(created) > DAY).then(|| format!("there is no backup; {BACKUP_REMEDY}"));
    };
    let age = now.saturating_sub(backup.time);
    let remedy = match backup.interval {
        Some(_) => format!("its schedule is failing, see {LOG} on {}", backup.server),
        None => BACKUP_REMEDY.to_owned(),
    };
    (age > max_backup_age(backup)).then(|| format!("the last backup is {} old; {remedy}", span(age)))
}

fn capped(mut problems: Vec<String>) -> Vec<String> {
    if problems.len() > MAX_LINES {
        let more = problems.split_off(MAX_LINES - 1).len();
        problems.push(format!("{more} more hosts have problems; see `tepui agents list`"));
    }
    problems
}

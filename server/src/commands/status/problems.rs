//! The cluster's list of problems: those that its components report, and those that only show from outside, such as a
//! server that is down. No I/O; times are Unix seconds.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use authority::encryption::{Stage, tunnel_address};
use client::status::{DAY, is_serving};
use cluster::{Backup, Ensemble, HostInfo, HostKind, Rehearsal, Server, Storage};
use model::overview::Agent;
use model::problems::{Problem, ProblemKind, ProblemList, Subject};
use model::time::rounded_duration;

use super::components::Component;
use super::probe::{Facts, Listing, Probe};

/// Certificates are renewed 60 days before they expire, so less than this means that renewal keeps failing.
const MIN_CERTIFICATE_VALIDITY: u64 = 30 * DAY;
/// Time for an agent to register after it has joined.
const REGISTRATION_TIMEOUT: u64 = 60;
/// The kinds that show that a workload needs an agent.
const NEEDS_AGENT: [ProblemKind; 3] =
    [ProblemKind::AppDown, ProblemKind::AppWaiting, ProblemKind::JobWaiting];
/// The kinds that an agent reports with figures that keep changing, and with the names of any team's workloads.
pub(super) const SHORTAGES: [ProblemKind; 5] = [
    ProblemKind::DiskBelowMinimum,
    ProblemKind::DiskNearlyFull,
    ProblemKind::DiskWriterStopped,
    ProblemKind::HostOomKill,
    ProblemKind::ProcessLimitNear,
];
const BACKUP_REMEDY: &str = "run `tepui backup FILE`, or schedule backups with --backup_dir";
const LOG: &str = "`journalctl -u tepui-server`";

pub(super) fn list(facts: &Facts, now: u64) -> Vec<Problem> {
    let hosts = facts.hosts.as_deref().unwrap_or_default();
    let ProblemList { mut problems } =
        facts.view.servers.iter().flat_map(|server| of_server(facts, server)).collect();
    problems.extend(of_leaders(facts));
    problems.extend(of_storage(facts));
    problems.extend(facts.secret_problems.iter().cloned());
    problems.extend(unregistered_agents(facts, now));
    problems.extend(no_ready_agent(facts, &problems));
    problems.extend(hosts.iter().filter_map(|host| of_certificate(host, now)));
    problems.extend(encryption_advice(facts, hosts));

    if let Some(rehearsal) = facts.view.rehearsal {
        // A rehearsal makes no backups, so none is overdue.
        problems.push(rehearsal_advice(rehearsal));
        return ProblemList::from_iter(problems).problems;
    }

    problems.extend(of_backup(facts.view.last_backup.as_ref(), hosts, now));
    let keys = &facts.view.keys;
    for (rotated_at, former_key) in [
        (keys.ca_since, "CA, and agents won't trust a restore of it once that is retired"),
        (keys.token_since, "token key, and a restore of it would make that key and its tokens valid again"),
    ] {
        if facts.view.last_backup.as_ref().is_some_and(|backup| backup.time < rotated_at) {
            let cause = format!("the last backup has the former {former_key}");
            problems.push(Problem::warning(
                ProblemKind::BackupOutdated,
                Subject::cluster(),
                cause,
                "run `tepui backup FILE`",
            ));
        }
    }
    ProblemList::from_iter(problems).problems
}

fn encryption_advice(facts: &Facts, hosts: &[HostInfo]) -> Option<Problem> {
    if facts.view.encryption.stage != Stage::Off || hosts.len() < 2 {
        return None;
    }
    let public = hosts.iter().filter_map(|host| tunnel_address(host.address)).find(|address| {
        // 100.64.0.0/10 is the range of carrier-grade NAT, and of VPNs such as Tailscale.
        !address.is_private() && !address.is_link_local() && !matches!(address.octets(), [100, 64..128, ..])
    })?;
    let cause = format!(
        "its hosts reach each other by public addresses such as {public}, and apps' traffic crosses in clear"
    );
    Some(Problem::advice(
        ProblemKind::EncryptionOff,
        Subject::cluster(),
        cause,
        "run `tepui network encryption on`",
    ))
}

fn rehearsal_advice(rehearsal: Rehearsal) -> Problem {
    let egress = if rehearsal.allows_egress { "can reach production" } else { "reach only its own hosts" };
    let cause = format!(
        "it is a rehearsal of a restore: it makes no backups, runs no schedules and sends no notifications, and its \
         containers {egress}"
    );
    let remedy = "when you are done, run `tepui uninstall --purge` on its hosts, which also makes way for a real restore";
    Problem::advice(ProblemKind::Rehearsal, Subject::cluster(), cause, remedy)
}

/// The age at which a backup is overdue: two intervals of its schedule, or a week without one.
pub(super) fn max_backup_age(backup: &Backup) -> u64 {
    backup.interval.map_or(7 * DAY, |interval| interval.saturating_mul(2))
}

pub(super) fn subject_of(server: &Server) -> Subject {
    Subject::new("server", format!("{} ({})", server.name, server.address))
}

pub(super) fn address_of(agent: &Agent) -> Option<IpAddr> {
    agent.address.parse().ok().as_ref().map(SocketAddr::ip)
}

/// Whether too few members of the servers' own ensemble are left to elect a leader, and so to remove a server.
fn has_lost_majority(facts: &Facts) -> bool {
    let Storage::ZooKeeper { ensemble: Ensemble::Own { members } } = &facts.view.storage else {
        return false;
    };
    2 * members.iter().filter(|member| facts.is_reachable(member.address)).count() <= members.len()
}

/// The problems of a server and its components. An unreachable server has only that one problem.
fn of_server(facts: &Facts, server: &Server) -> Vec<Problem> {
    let address = server.address;
    if !facts.is_reachable(address) {
        let remedy = if facts.view.storage.embedded_server() == Some(address) {
            "start it, or if it is lost, run `tepui restore` with a backup".to_owned()
        } else if facts.leader_of(Component::Master).is_none() {
            "start it".to_owned()
        } else {
            format!("start it, or if it is lost, run `tepui servers remove {address}` and join a new one")
        };
        return vec![Problem::critical(
            ProblemKind::ServerDown,
            subject_of(server),
            "it is unreachable",
            remedy,
        )];
    }

    let failed_member = facts
        .member_of(server)
        .filter(|failed_member| !is_serving(failed_member.state) && !has_lost_majority(facts));
    let zookeeper = failed_member.map(|failed_member| {
        let cause = format!(
            "ZooKeeper is not serving: {}",
            failed_member.problem.as_deref().unwrap_or(failed_member.state)
        );
        Problem::critical(ProblemKind::ZookeeperDown, subject_of(server), cause, format!("see {LOG} there"))
    });
    facts.probes_of(address).flat_map(|probe| of_component(facts, server, probe)).chain(zookeeper).collect()
}

/// The problems that the probe of one component shows or lists.
fn of_component(facts: &Facts, server: &Server, probe: &Probe) -> Vec<Problem> {
    let component = probe.component.name();
    let critical = |kind: ProblemKind, cause: String, remedy: &str| {
        Problem::critical(kind, subject_of(server), cause, remedy)
    };

    if let Err(why) = &probe.metrics {
        // After a restart, the elected components don't answer until ZooKeeper has a quorum.
        if Component::ELECTED.contains(&probe.component) && has_lost_majority(facts) {
            return Vec::new();
        }
        let remedy = format!("check the firewall and {LOG} there");
        return vec![critical(
            ProblemKind::ComponentDown,
            format!("{component} doesn't answer ({why})"),
            &remedy,
        )];
    }

    let mut problems = match &probe.listing {
        Listing::Listed(_) => listed_by(facts, probe),
        Listing::Failed(why) => {
            let cause = format!("{component} doesn't list its problems ({why})");
            vec![critical(ProblemKind::ListIncomplete, cause, &format!("try again, and see {LOG} there"))]
        }
    };

    if let Some(count) = probe.get("mesos_tepui_secrets_unreadable").filter(|count| *count > 0.0) {
        let remedy = "restore keys/secrets.key from another server, or set them again";
        problems.push(critical(
            ProblemKind::SecretsUnreadable,
            format!("unreadable secrets: {count}"),
            remedy,
        ));
    }
    problems
}

/// The problems that a component has listed itself.
pub(super) fn listed_by(facts: &Facts, probe: &Probe) -> Vec<Problem> {
    let Listing::Listed(problems) = &probe.listing else { return Vec::new() };
    let (Component::Cluster, Some(server)) = (probe.component, facts.view.server(probe.server)) else {
        return problems.clone();
    };
    // An agent in the same process reports the same problems. Using its host name lets the duplicates merge.
    let agent = facts.agents.iter().flatten().find(|agent| address_of(agent) == Some(server.address));
    let host = agent.map_or(&server.name, |agent| &agent.hostname);
    let locate = |problem: &Problem| match problem.kind {
        // These are from the reports of the hosts that they name.
        ProblemKind::TunnelFailed | ProblemKind::TunnelDown | ProblemKind::EncryptionPending => {
            problem.clone()
        }
        _ => problem.clone().seen_on(host),
    };
    // The master's copy of a shortage is a heartbeat older, so its figures would keep the two from merging.
    let is_copy = |problem: &Problem| {
        SHORTAGES.contains(&problem.kind) && agent.is_some_and(|agent| is_relayed(facts, agent, problem))
    };
    problems.iter().filter(|problem| !is_copy(problem)).map(locate).collect()
}

/// Whether the master lists an agent's problem of the same kind and path.
fn is_relayed(facts: &Facts, agent: &Agent, problem: &Problem) -> bool {
    let Some(Listing::Listed(relayed)) = facts.leader_of(Component::Master).map(|probe| &probe.listing)
    else {
        return false;
    };
    relayed.iter().any(|other| {
        other.kind == problem.kind && other.path == problem.path && other.agent_id.as_ref() == Some(&agent.id)
    })
}

/// Reports missing leaders. A missing master is reported alone, since the others depend on it or on the same storage.
fn of_leaders(facts: &Facts) -> Vec<Problem> {
    let no_leader = |cause: &str, remedy: &str| {
        Problem::critical(ProblemKind::NoLeader, Subject::cluster(), cause, remedy)
    };
    let see_log = format!("see {LOG}");

    if facts.leader_of(Component::Master).is_none() {
        // This server can't tell dead servers from a partition in which the others work.
        if has_lost_majority(facts) {
            return vec![no_leader(
                "the reporting server reaches neither a leader nor a majority of the servers",
                "if the others run, check the network, and `tepui status` there. Otherwise no task can start until you \
                 start them. If they are lost for good, stop a surviving server and run `tepui recover` there",
            )];
        }

        let remedy = match facts.view.storage.embedded_server() {
            Some(server) => format!("it needs the server {server}"),
            None => format!("it needs a majority of the ZooKeeper servers; if this lasts, {see_log}"),
        };
        return vec![no_leader("there is no leading master, so no task can start", &remedy)];
    }

    let mut problems = Vec::new();
    for scheduler in [Component::Marathon, Component::Chronos] {
        if facts.leader_of(scheduler).is_none() {
            let cause = format!("{} has no leader that is connected to the master", scheduler.name());
            problems.push(no_leader(&cause, &see_log));
        }
    }
    if facts.hosts.is_none() {
        problems.push(no_leader("the cluster service has no leader, so no host can join", &see_log));
    }
    if facts.agents.is_none() {
        let cause = "the master doesn't list its agents";
        problems.push(Problem::critical(ProblemKind::ListIncomplete, Subject::cluster(), cause, see_log));
    }
    problems
}

/// Reports a move to ZooKeeper that is due or unfinished, and ensemble members whose server was removed.
fn of_storage(facts: &Facts) -> Vec<Problem> {
    let servers = &facts.view.servers;
    let degraded = |cause: String, remedy: &str| {
        Problem::critical(ProblemKind::StorageDegraded, Subject::cluster(), cause, remedy)
    };
    match &facts.view.storage {
        Storage::Embedded { .. } if servers.iter().filter(|server| server.has_started).count() < 3 => {
            Vec::new()
        }
        Storage::Embedded { server: from } | Storage::Moving { from, .. } => {
            let cause = format!("the state has not moved from {from} to ZooKeeper yet");
            vec![degraded(cause, &format!("if this lasts, see {LOG} on each server"))]
        }
        Storage::ZooKeeper { ensemble: Ensemble::External { .. } } => Vec::new(),
        Storage::ZooKeeper { ensemble: Ensemble::Own { members } } => members
            .iter()
            .filter(|member| servers.iter().all(|server| server.number != member.server))
            .map(|member| format!("the ensemble is degraded: its member {} was removed", member.address))
            .map(|cause| degraded(cause, "replace it with `tepui server --join`"))
            .collect(),
    }
}

/// Reports the agents that have joined the cluster but not registered with the master in time.
fn unregistered_agents(facts: &Facts, now: u64) -> Vec<Problem> {
    let (Some(hosts), Some(agents)) = (&facts.hosts, &facts.agents) else { return Vec::new() };
    // After a failover, the master has no address of the agents that are not back yet.
    let Some(registered) = agents.iter().map(address_of).collect::<Option<BTreeSet<IpAddr>>>() else {
        return Vec::new();
    };

    // After a restore, an agent that has moved may reach the master first. Removing its old address would revoke its key.
    let joined: BTreeSet<IpAddr> = hosts.iter().map(|host| host.address).collect();
    let mut active = agents.iter().filter(|agent| agent.state == "active").filter_map(address_of);
    if active.any(|address| !joined.contains(&address)) {
        return Vec::new();
    }

    let is_missing = |host: &&HostInfo| {
        host.kind == HostKind::Agent
            && now.saturating_sub(host.joined) > REGISTRATION_TIMEOUT
            && !registered.contains(&host.address)
    };
    let problem = |HostInfo { name, address, .. }: &HostInfo| {
        let cause = format!("it has joined from {address} but is not registered");
        let remedy = format!("see its log, or run `tepui agents remove {address}`");
        Problem::critical(ProblemKind::AgentDown, Subject::new("agent", name), cause, remedy)
    };
    hosts.iter().filter(is_missing).map(problem).collect()
}

/// The lack of a ready agent is critical only once a workload needs one.
fn no_ready_agent(facts: &Facts, other_problems: &[Problem]) -> Option<Problem> {
    let counts = facts.agent_counts().filter(|counts| counts.ready == 0)?;
    let remedy = match counts.total {
        0 if facts.hosts.iter().flatten().any(|host| host.kind == HostKind::Agent) => {
            "wait for the host that has joined to register"
        }
        0 => "join one with a token from `tepui token create agent`, or start a server with --agent",
        _ if other_problems.iter().any(|problem| problem.kind == ProblemKind::AgentNotReady) => {
            "fix the agents' problems in this list"
        }
        _ => "see `tepui agents list`, and start one or run `tepui agents reactivate AGENT`",
    };
    let is_needed = other_problems.iter().any(|problem| NEEDS_AGENT.contains(&problem.kind));
    let cause = "no agent is ready, so no task can start";
    if is_needed {
        return Some(Problem::critical(ProblemKind::NoReadyAgent, Subject::cluster(), cause, remedy));
    }
    let cause = "there is no agent yet, so no task can start";
    let is_explained = other_problems.iter().any(|problem| problem.kind == ProblemKind::AgentDown);
    (counts.total == 0 && !is_explained)
        .then(|| Problem::advice(ProblemKind::NoAgent, Subject::cluster(), cause, remedy))
}

fn of_certificate(host: &HostInfo, now: u64) -> Option<Problem> {
    let expiry = match host.certificate_until.checked_sub(now) {
        Some(left) if left >= MIN_CERTIFICATE_VALIDITY => return None,
        Some(left) => format!("expires in {}", rounded_duration(left)),
        None => "has expired".to_owned(),
    };
    let cause = format!("its certificate for {} {expiry}", host.address);
    let remedy = "start that host, or see its log for the cause";
    Some(Problem::critical(
        ProblemKind::HostCertificateExpiring,
        Subject::new("host", &host.name),
        cause,
        remedy,
    ))
}

/// Reports an overdue or missing backup. A cluster may be without one on its first day, counted from the earliest join.
fn of_backup(backup: Option<&Backup>, hosts: &[HostInfo], now: u64) -> Option<Problem> {
    let overdue = |cause: &str, remedy: &str| {
        Problem::critical(ProblemKind::BackupOverdue, Subject::cluster(), cause, remedy)
    };
    let Some(backup) = backup else {
        let created = hosts.iter().map(|host| host.joined).min()?;
        return (now.saturating_sub(created) > DAY).then(|| overdue("there is no backup", BACKUP_REMEDY));
    };
    let age = now.saturating_sub(backup.time);
    let remedy = match backup.interval {
        Some(_) => format!("its schedule is failing, see {LOG} on {}", backup.server),
        None => BACKUP_REMEDY.to_owned(),
    };
    (age > max_backup_age(backup))
        .then(|| overdue(&format!("the last backup is {} old", rounded_duration(age)), &remedy))
}

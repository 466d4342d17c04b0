//! `tepui ensemble status`: the state of each server, and whether a majority serves.

use model::flags::BadFlag;
use serde::Serialize;

use crate::config::port;
use crate::logic::health::{REFUSING, disk_problem};
use crate::logic::{Answer, Membership, Mode, Ports, Server, answers};
use crate::service::data_dir::{LocalMember, free_bytes};
use crate::service::probe::{self, Probe};
use crate::service::waiting;
use crate::{EnsembleTls, StatusFlags};

/// State of an ensemble.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct EnsembleStatus {
    pub servers: Vec<ServerStatus>,
    /// Whether a majority serves.
    pub has_quorum: bool,
    /// Why there is no quorum, and what to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// State of a server.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ServerStatus {
    pub id: u8,
    /// The client address, as `host:port`.
    pub address: String,
    /// `leader`, `follower`, `observer`, `standalone`, `read-only`, `no majority`, `waits`, `unknown` or `down`.
    pub state: &'static str,
    /// Average request latency in milliseconds.
    pub latency_ms: Option<f64>,
    pub connections: Option<u64>,
    /// Size of the data in bytes.
    pub data_bytes: Option<u64>,
    pub version: Option<String>,
    /// Why it is waiting to start, has failed, or refuses the query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl ServerStatus {
    /// Columns of the table of servers.
    pub const HEADING: [&'static str; 7] =
        ["ID", "SERVER", "STATE", "LATENCY", "CONNECTIONS", "DATA", "VERSION"];

    /// The server's row in that table.
    pub fn row(&self) -> [String; 7] {
        let or_none = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        [
            self.id.to_string(),
            self.address.clone(),
            self.state.to_owned(),
            or_none(self.latency_ms.map(|latency| format!("{latency:.1} ms"))),
            or_none(self.connections.map(|count| count.to_string())),
            or_none(self.data_bytes.map(|bytes| format!("{} KB", bytes.div_ceil(1024)))),
            or_none(self.version.clone()),
        ]
    }

    fn new(server: &Server, answer: Option<&Answer>, data_bytes: Option<u64>) -> ServerStatus {
        let statistics = answer.and_then(Answer::statistics);
        let (state, problem) = match answer {
            None => ("down", None),
            Some(Answer::Serving(statistics)) => (statistics.mode.name(), None),
            Some(Answer::NotServing) => ("no majority", None),
            Some(Answer::Waiting(waiting)) => ("waits", Some(waiting.reason.clone())),
            Some(Answer::Failed(reason)) => ("down", Some(reason.clone())),
            Some(Answer::Refused) => ("unknown", Some(REFUSING.to_owned())),
            Some(Answer::Unknown) => ("unknown", None),
        };
        ServerStatus {
            id: server.id,
            address: probe::address_of(server).to_string(),
            state,
            latency_ms: statistics.map(|statistics| statistics.latency_ms.0),
            connections: statistics.map(|statistics| statistics.connections),
            data_bytes,
            version: statistics.map(|statistics| statistics.version.clone()),
            problem,
        }
    }
}

/// Queries all servers.
pub async fn status(flags: &StatusFlags) -> Result<EnsembleStatus, BadFlag> {
    let listed = known_members(flags)?;
    let probe = Probe::default();
    // No server has the id 0, so all of them are asked.
    let members = waiting::agreed_members(&probe, 0, &listed).await.unwrap_or(listed);
    let mut status = query(&probe, &members).await;
    // A server on a full disk may keep running without a majority, and can't tell why.
    let data_dir = flags.data_dir.get()?;
    if let Some(problem) = &mut status.problem
        && let Some(disk) = disk_problem(free_bytes(&data_dir))
        && flags.servers.non_empty().is_none()
    {
        *problem = format!("the ensemble has no quorum; {}: {disk}", data_dir.display());
    }
    Ok(status)
}

/// Queries the members of an ensemble that requires mTLS.
pub async fn status_of(members: &Membership, tls: &EnsembleTls) -> EnsembleStatus {
    query(&Probe { tls: Some(tls.clone()) }, members).await
}

async fn query(probe: &Probe, members: &Membership) -> EnsembleStatus {
    let answers = probe.statuses(members.servers.iter().collect()).await;
    let mut servers = Vec::with_capacity(answers.len());
    for (server, answer) in &answers {
        let monitored = match answer {
            Some(Answer::Serving(_)) => probe.command(&probe::address_of(server), "mntr").await,
            _ => None,
        };
        let data_bytes = monitored.as_deref().and_then(answers::data_size);
        servers.push(ServerStatus::new(server, answer.as_ref(), data_bytes));
    }
    let has_quorum = has_quorum(members, &answers);
    let problem = (!has_quorum).then(|| describe_problem(members, &servers));
    EnsembleStatus { servers, has_quorum, problem }
}

/// The servers in `--servers`, or else the members that this host's data directory names.
fn known_members(flags: &StatusFlags) -> Result<Membership, BadFlag> {
    let ports = Ports { client: port(&flags.client_port)?, ..Ports::default() };
    if let Some(list) = flags.servers.non_empty() {
        return Membership::parse_list(list, ports).map_err(|why| flags.servers.invalid(why));
    }
    let local = LocalMember::read(&flags.data_dir.get()?, ports);
    let single = |host: &str, port| Membership {
        servers: vec![Server::new(1, host, Ports { client: port, ..ports })],
        version: 0,
    };
    Ok(match local {
        Some(local) if local.members.servers.is_empty() => single(&local.client.host, local.client.port),
        Some(local) => local.members,
        None => single("127.0.0.1", ports.client),
    })
}

/// Whether a majority of the voting servers has a leader.
pub(crate) fn has_quorum(members: &Membership, answers: &[(&Server, Option<Answer>)]) -> bool {
    let modes = answers.iter().filter(|(server, _)| server.votes).filter_map(|(_, answer)| {
        answer.as_ref().and_then(Answer::statistics).map(|statistics| statistics.mode)
    });
    let serving: Vec<Mode> = modes.filter(|mode| mode.leads() || *mode == Mode::Follower).collect();
    // A server that refuses the query may have any role, even leader. Any server that serves proves a quorum.
    let refusing =
        answers.iter().filter(|(server, answer)| server.votes && *answer == Some(Answer::Refused)).count();
    let has_leader = serving.iter().any(|mode| mode.leads() || refusing > 0);
    has_leader && serving.len() + refusing >= members.majority()
}

/// Explains why the ensemble has no quorum, and what to do.
fn describe_problem(members: &Membership, servers: &[ServerStatus]) -> String {
    let problems = servers.iter().filter_map(|server| Some((server, server.problem.as_ref()?)));
    // A server that waits usually waits for the one that has failed.
    if let Some((ServerStatus { address, state, .. }, why)) =
        problems.min_by_key(|(server, _)| server.state == "waits")
    {
        return match *state {
            "waits" => format!("the ensemble has no quorum; {address} waits: {why}"),
            "down" => format!("the ensemble has no quorum; {address} is down: {why}"),
            _ => format!("the state of {address} is unknown: {why}"),
        };
    }

    let down: Vec<&str> = servers
        .iter()
        .filter(|server| server.state == "down")
        .map(|server| server.address.as_str())
        .collect();
    if down.is_empty() {
        return "the ensemble has no quorum; check that they reach each other, and read their logs"
            .to_owned();
    }
    format!(
        "the ensemble has no quorum: {} of {} must run; start {}",
        members.majority(),
        members.servers.len(),
        down.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::{Ports, Statistics};

    fn serving(mode: Mode) -> Option<Answer> {
        Some(Answer::Serving(Statistics {
            version: "3.8.0".to_owned(),
            mode,
            latency_ms: (1.5, 9.0),
            connections: 2,
            outstanding: 0,
            nodes: 5,
            zxid: 1,
        }))
    }

    #[test]
    fn quorum_requires_a_leader() {
        let members = Membership::parse_list("m1,m2,m3", Ports::default()).unwrap();
        let check = |answers: [Option<Answer>; 3]| {
            let all: Vec<(&Server, Option<Answer>)> = members.servers.iter().zip(answers).collect();
            has_quorum(&members, &all)
        };
        assert!(check([serving(Mode::Leader), serving(Mode::Follower), None]));
        assert!(!check([serving(Mode::Follower), serving(Mode::Follower), None]));
        assert!(!check([serving(Mode::Leader), Some(Answer::NotServing), None]));
        assert!(check([serving(Mode::Follower), Some(Answer::Refused), None]));
        assert!(!check([Some(Answer::Refused), Some(Answer::Refused), None]));
        let single = Membership::parse_list("m1", Ports::default()).unwrap();
        assert!(has_quorum(&single, &[(&single.servers[0], serving(Mode::Standalone))]));
    }

    #[test]
    fn status_rows_and_problems_are_human_readable() {
        let members = Membership::parse_list("m1,m2,m3", Ports::default()).unwrap();
        let row = |n: usize, answer: Option<Answer>| {
            ServerStatus::new(&members.servers[n], answer.as_ref(), (n == 0).then_some(2000))
        };
        let servers = [row(0, serving(Mode::Follower)), row(1, None), row(2, None)];
        assert_eq!(servers[0].row(), ["1", "m1:2181", "follower", "1.5 ms", "2", "2 KB", "3.8.0"]);
        assert_eq!(servers[1].row(), ["2", "m2:2181", "down", "-", "-", "-", "-"]);
        let problem = describe_problem(&members, &servers);
        assert!(problem.contains("2 of 3 must run; start m2:2181, m3:2181"), "{problem}");
        let failed = Answer::parse(&format!("{}its disk has only 0 MB left", answers::FAILED));
        let problem = describe_problem(&members, &[row(0, None), row(1, Some(failed)), row(2, None)]);
        assert!(problem.ends_with("m2:2181 is down: its disk has only 0 MB left"), "{problem}");
    }
}

//! `tepui agents …`: lists, drains, deactivates, reactivates and removes agents, one file for each command.

mod deactivate;
mod drain;
mod list;
mod progress;
mod reactivate;
mod remove;

use std::time::Duration;

use anyhow::bail;
use authority::HostInfo;
use clap::{Arg, ArgMatches, Command};
use client::{Master, Optional as _, escape, json_request, needs_credentials};
use command_line::cluster_api::ClusterApi;
use command_line::flags::Flags;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use command_line::print::{self, visible};
use http::StatusCode;
use model::overview::{Agent, Agents};
use sdk::http::HttpResponse;
use serde_json::{Value, json};

const BUSY_RETRIES: usize = 10;
const BUSY_PAUSE: Duration = Duration::from_millis(200);

const COMMANDS: &[Member] = members![list, drain, deactivate, reactivate, remove];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List agents, and take them out of service and back in", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

pub(super) fn agent_argument() -> Arg {
    Arg::new("agent")
        .required(true)
        .value_name("AGENT")
        .help("Hostname, IP address or ip:port of the agent; or its id, or a suffix of the id such as S3")
}

pub(super) fn agent_of(matches: &ArgMatches) -> Result<&str, CommandError> {
    let name = matches.get_one::<String>("agent").map(|name| name.trim());
    name.filter(|name| !name.is_empty()).ok_or_else(|| usage("the name of the agent is empty"))
}

/// Fetches the agents that match a query of `/overview/agents`.
async fn fetch(master: &Master, query: &str) -> anyhow::Result<Vec<Agent>> {
    Ok(master.get::<Agents>(&format!("/overview/agents?{query}")).await?.agents)
}

/// Finds an agent. The master knows a joined host without a DNS name only by its address, so the list of hosts is
/// searched as well.
pub(super) async fn find(flags: &Flags, master: &Master, name: &str) -> anyhow::Result<Agent> {
    let found = choose(search(master, name).await?, name);
    if found.is_err()
        && let Some(address) = Box::pin(address_of_host(flags, name)).await?
    {
        return choose(search(master, &address).await?, &address);
    }
    found
}

/// The address of the only joined host with this name.
async fn address_of_host(flags: &Flags, name: &str) -> client::Result<Option<String>> {
    if flags.context.is_none() && flags.local_server.is_none() {
        return Ok(None);
    }
    let Ok(cluster) = ClusterApi::connect(flags) else { return Ok(None) };

    let mut hosts: Vec<HostInfo> = cluster.get("/cluster/hosts").await.if_available()?.unwrap_or_default();
    hosts.retain(|host| host.name.eq_ignore_ascii_case(name));
    let [host] = &hosts[..] else { return Ok(None) };
    Ok(Some(host.address.to_string()))
}

/// Fetches all agents that match a search text.
async fn search(master: &Master, text: &str) -> anyhow::Result<Vec<Agent>> {
    let mut agents: Vec<Agent> = Vec::new();
    loop {
        let page = fetch(master, &format!("q={}&offset={}&limit={PAGE}", escape(text), agents.len())).await?;
        // A repeat of the first page means that the master ignores the offset.
        let is_last =
            page.len() < PAGE || agents.first().map(|agent| &agent.id) == page.first().map(|agent| &agent.id);
        agents.extend(page);
        if is_last {
            return Ok(agents);
        }
    }
}

/// Number of agents per page.
const PAGE: usize = 1000;

/// The one agent whose id, id suffix, host name or address is `name`. Registered agents take precedence.
fn choose(mut agents: Vec<Agent>, name: &str) -> anyhow::Result<Agent> {
    agents.retain(|agent| {
        let ip = agent.address.rsplit_once(':').map(|(ip, _)| ip.trim_matches(['[', ']']));
        let id_suffix = agent.id.rsplit('-').next();
        let names = [Some(&*agent.id), Some(&*agent.hostname), Some(&*agent.address), ip, id_suffix];
        names.into_iter().flatten().any(|known_name| known_name.eq_ignore_ascii_case(name))
    });
    agents.sort_by(|a, b| a.id.cmp(&b.id));
    agents.dedup_by(|a, b| a.id == b.id);
    // A host keeps its name when its agent is lost and another one takes its place.
    if agents.iter().any(|agent| agent.registration.is_some()) {
        agents.retain(|agent| agent.registration.is_some());
    }
    match agents.len() {
        0 => bail!("there is no agent '{}'; `tepui agents list` shows all", visible(name)),
        1 => Ok(agents.remove(0)),
        count => {
            let examples = agents.iter().take(5).map(|agent| format!("{} at {}", agent.id, agent.address));
            let examples = visible(&examples.collect::<Vec<_>>().join(", "));
            bail!("{count} agents are named '{}', such as {examples}; give an id or ip:port", visible(name))
        }
    }
}

/// Sends an operator call about an agent to the master. `fields` are those beside the agent's id.
async fn call(
    master: &Master,
    kind: &str,
    query: &str,
    agent: &Agent,
    mut fields: Value,
) -> anyhow::Result<HttpResponse> {
    fields["agent_id"] = json!({"value": agent.id});
    let body = json!({"type": kind, kind.to_ascii_lowercase(): fields});
    let request = json_request(&format!("/api/v1{query}"), &body);
    // The master refuses a call while it stores another change of the agent, such as that it is unreachable.
    for _ in 0..BUSY_RETRIES {
        let answer = Box::pin(master.request(&request)).await?;
        if answer.status != StatusCode::SERVICE_UNAVAILABLE {
            return Ok(answer);
        }
        tokio::time::sleep(BUSY_PAUSE).await;
    }
    Ok(Box::pin(master.request(&request)).await?)
}

/// Turns the master's refusal of an operator call into an error for the user.
fn check(answer: &HttpResponse) -> anyhow::Result<()> {
    let (from, message) = (&answer.from, visible(&answer.message()));
    match answer.status {
        status if status.is_success() => Ok(()),
        StatusCode::UNAUTHORIZED => bail!("{}", needs_credentials("the master")),
        status => bail!("the master at {from} refuses: {status} {message}"),
    }
}

/// Prints an agent's state as JSON or as text. `remark` is appended to the text only.
fn print_state(as_json: bool, agent: &Agent, state: &str, remark: &str) -> anyhow::Result<()> {
    let json = json!({"id": agent.id, "hostname": agent.hostname, "state": state});
    Ok(print::result(as_json, &json, &format!("{}: {state}{remark}", visible(&agent.hostname)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_must_match_exactly_one_agent() {
        let agent = |id: &str, hostname: &str, address: &str| Agent {
            id: id.to_owned(),
            hostname: hostname.to_owned(),
            address: address.to_owned(),
            registration: (id != "m-S0").then(Default::default),
            ..Agent::default()
        };
        let all = [
            agent("m-S0", "a1", "10.0.0.1:5051"),
            agent("m-S1", "a1", "10.0.0.1:5051"),
            agent("m-S10", "a10", "10.0.0.10:5051"),
            agent("m-S11", "a10", "10.0.0.10:5052"),
        ];
        let found = |name| choose(all.to_vec(), name).map_or_else(|why| why.to_string(), |agent| agent.id);
        for (name, id) in [("A1", "m-S1"), ("10.0.0.1", "m-S1"), ("S1", "m-S1"), ("m-S0", "m-S0")] {
            assert_eq!(found(name), id);
        }
        assert_eq!(found("10.0.0.10:5052"), "m-S11");
        assert!(found("a10").starts_with("2 agents are named 'a10', such as m-S10 at 10.0.0.10:5051, "));
        assert!(found("a").starts_with("there is no agent 'a'"));
    }
}

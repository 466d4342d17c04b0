//! `tepui agents …`: lists, drains, deactivates and reactivates agents, one file for each command.

mod deactivate;
mod drain;
mod list;
mod progress;
mod reactivate;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command};
use http::StatusCode;
use model::overview::{Agent, Agents};
use sdk::http::{HttpRequest, HttpResponse};
use serde_json::{Value, json};
use wire::media;

use super::group::{self, Member, members};
use super::scheduler::client::needs_login;
use super::task::Cluster;
use crate::api::{self, escape, master_error};
use crate::context::{CommandError, CommandResult, Invocation, usage};
use crate::print::{self, visible};

const COMMANDS: &[Member] = members![list, drain, deactivate, reactivate];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List agents, and take them out of service and back in", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn agent_argument() -> Arg {
    Arg::new("agent").required(true).value_name("AGENT").help(
        "Hostname, IP address or ip:port of the agent; or its id, of which the end such as S3 is enough",
    )
}

fn agent_of(matches: &ArgMatches) -> Result<&str, CommandError> {
    let name = matches.get_one::<String>("agent").map(|name| name.trim());
    name.filter(|name| !name.is_empty()).ok_or_else(|| usage("the name of the agent is empty"))
}

/// Fetches the agents that match a query of `/overview/agents`.
async fn fetch(cluster: &Cluster, query: &str) -> anyhow::Result<Vec<Agent>> {
    let answer = api::get(&cluster.http, &cluster.master, &format!("/overview/agents?{query}")).await?;
    Ok(serde_json::from_value::<Agents>(answer).context("the master's list of agents")?.agents)
}

/// Finds the one agent with this name.
async fn find(cluster: &Cluster, name: &str) -> anyhow::Result<Agent> {
    let mut all = Vec::new();
    loop {
        let page = fetch(cluster, &format!("q={}&offset={}&limit={PAGE}", escape(name), all.len())).await?;
        let is_last = page.len() < PAGE || all.first().map(id_of) == page.first().map(id_of);
        all.extend(page);
        if is_last {
            return choose(all, name);
        }
    }
}

/// Number of agents in one answer of the master.
const PAGE: usize = 1000;

fn id_of(agent: &Agent) -> &str {
    &agent.id
}

fn choose(mut agents: Vec<Agent>, name: &str) -> anyhow::Result<Agent> {
    agents.retain(|agent| {
        let ip = agent.address.rsplit_once(':').map(|(ip, _)| ip.trim_matches(['[', ']']));
        let end = agent.id.rsplit('-').next();
        let names = [Some(&*agent.id), Some(&*agent.hostname), Some(&*agent.address), ip, end];
        names.into_iter().flatten().any(|own| own.eq_ignore_ascii_case(name))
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
            let some = agents.iter().take(5).map(|agent| format!("{} at {}", agent.id, agent.address));
            let some = visible(&some.collect::<Vec<_>>().join(", "));
            bail!("{count} agents are named '{}', such as {some}; give an id or ip:port", visible(name))
        }
    }
}

/// Sends an operator call about an agent to the master. `fields` are those beside the agent's id.
async fn call(
    cluster: &Cluster,
    kind: &str,
    query: &str,
    agent: &Agent,
    mut fields: Value,
) -> anyhow::Result<HttpResponse> {
    fields["agent_id"] = json!({"value": agent.id});
    let body = json!({"type": kind, kind.to_ascii_lowercase(): fields}).to_string();
    let request = HttpRequest::post(format!("/api/v1{query}"), media::JSON, body.into());
    let master = &cluster.master;
    cluster.http.send_request(master, &request).await.map_err(|error| master_error(master, &error))
}

/// Turns a refusal of the master into an error.
fn check(answer: &HttpResponse) -> anyhow::Result<()> {
    let (from, message) = (&answer.from, visible(&answer.message()));
    match answer.status {
        status if status.is_success() => Ok(()),
        StatusCode::NOT_IMPLEMENTED => {
            bail!("the master at {from} is older than this command and can't drain agents; upgrade it")
        }
        StatusCode::UNAUTHORIZED => bail!("{}", needs_login("the master")),
        status => bail!("the master at {from} refuses: {status} {message}"),
    }
}

/// Prints the state of an agent, with a remark for people.
fn print_state(as_json: bool, agent: &Agent, state: &str, remark: &str) -> anyhow::Result<()> {
    let json = json!({"id": agent.id, "hostname": agent.hostname, "state": state});
    Ok(print::result(as_json, &json, &format!("{}: {state}{remark}", visible(&agent.hostname)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_fit_one_agent_as_a_whole() {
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

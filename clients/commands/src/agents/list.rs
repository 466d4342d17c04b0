//! `tepui agents list`: the agents that the master knows.

use clap::{ArgMatches, Command};
use client::{Agent, AgentList, WithJson};
use command_line::connection::{MasterClientFlags, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};

pub(super) const FLAGS: FlagSet = FlagSet::of::<MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List agents with their state and their resources, total and used")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let agents: WithJson<AgentList> = with_master(flags, async |master| Ok(master.get("/slaves").await?))?;
    finish(if flags.json()? { print::json(&agents.json) } else { table(&agents).print() })
}

fn table(answer: &AgentList) -> TextTable {
    let AgentList { slaves: registered, recovered_slaves: recovered, lost_slaves: lost } = answer;
    // Scripts rely on the table without this column, so it appears only if an agent has a problem.
    let has_problem =
        [registered, recovered, lost].into_iter().flatten().any(|agent| !agent.problem.is_empty());
    let heading = ["ID", "HOST", "STATE", "USED", "TOTAL", "PROBLEM"];
    let mut table = if has_problem {
        TextTable::new(&heading).with_whole_last_column()
    } else {
        TextTable::new(&heading[..5])
    };

    for agent in registered {
        table.row([
            agent.id.clone(),
            host(agent),
            state(agent).to_owned(),
            agent.used_resources.to_string(),
            agent.resources.to_string(),
            agent.problem.clone(),
        ]);
    }

    for (agents, state) in [(recovered, "recovered"), (lost, "unreachable")] {
        for agent in agents {
            let Agent { id, problem, .. } = agent.clone();
            table.row([id, host(agent), state.to_owned(), String::new(), String::new(), problem]);
        }
    }
    table
}

/// The word for a registered agent in the STATE column. A drain takes precedence over deactivation.
fn state(agent: &Agent) -> &'static str {
    match agent.drain_info.state.as_str() {
        "DRAINING" if agent.moving_tasks => "moving",
        "DRAINING" => "draining",
        "DRAINED" => "drained",
        _ if agent.deactivated => "deactivated",
        _ if agent.active => "active",
        _ => "inactive",
    }
}

/// An agent's address, or its host name if the master knows no more.
fn host(agent: &Agent) -> String {
    match agent.address.as_str() {
        "" => agent.endpoint().map_or_else(|_| agent.hostname.clone(), |address| address.to_string()),
        address => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn problems_column_appears_only_if_needed() {
        let well =
            json!({"id": "S0", "pid": "slave(1)@10.0.0.1:5051", "active": true, "resources": {"cpus": 4}});
        let text = table(&view(&json!({"slaves": [well]}))).text(usize::MAX);
        assert_eq!(text, "ID  HOST           STATE   USED  TOTAL\nS0  10.0.0.1:5051  active        cpus:4\n");
        let mut full = well;
        full["problem"] = "disk full".into();
        let lost =
            json!({"id": "S1", "address": "10.0.0.2:5051", "problem": "lost since 2026-02-28T23:59:59Z"});
        let text = table(&view(&json!({"slaves": [full], "lost_slaves": [lost]}))).text(20);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("S0 ") && lines[1].ends_with("  disk full"), "{text}");
        assert!(lines[2].ends_with("  lost since 2026-02-28T23:59:59Z"), "{text}");
        assert!(lines[2].contains("unreach"), "{text}");
    }
}

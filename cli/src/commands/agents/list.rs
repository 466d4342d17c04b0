//! `tepui agents list`: the agents that the master knows.

use clap::{ArgMatches, Command};
use serde_json::Value;

use crate::api::{self, text};
use crate::commands::list;
use crate::context::CommandResult;
use crate::flags::{FlagSet, Flags};
use crate::print::TextTable;

pub(super) const FLAGS: FlagSet = list::TABLE;

pub(super) fn describe(command: Command) -> Command {
    command.about("List agents with their state and their resources, total and used")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    list::print(flags, "/slaves", table)
}

fn table(answer: &Value) -> TextTable {
    let [registered, recovered, lost] =
        ["slaves", "recovered_slaves", "lost_slaves"].map(|name| api::list(answer, name));
    // Scripts rely on the table without this column, so it appears only if an agent has a problem.
    let has_problem =
        [registered, recovered, lost].concat().iter().any(|agent| !text(agent, "problem").is_empty());
    let heading = ["ID", "HOST", "STATE", "USED", "TOTAL", "PROBLEM"];
    let mut table = match has_problem {
        true => TextTable::new(&heading).with_whole_last_column(),
        false => TextTable::new(&heading[..5]),
    };
    for agent in registered {
        table.row([
            text(agent, "id").to_owned(),
            host(agent),
            state(agent).to_owned(),
            api::resources(agent.get("used_resources")),
            api::resources(agent.get("resources")),
            text(agent, "problem").to_owned(),
        ]);
    }
    for (agents, state) in [(recovered, "recovered"), (lost, "unreachable")] {
        for agent in agents {
            let [id, problem] = ["id", "problem"].map(|name| text(agent, name).to_owned());
            table.row([id, host(agent), state.to_owned(), String::new(), String::new(), problem]);
        }
    }
    table
}

/// The state of a registered agent.
fn state(agent: &Value) -> &'static str {
    match text(&agent["drain_info"], "state") {
        "DRAINING" if agent["moving_tasks"] == true => "moving",
        "DRAINING" => "draining",
        "DRAINED" => "drained",
        _ if agent["deactivated"] == true => "deactivated",
        _ if agent["active"] == true => "active",
        _ => "inactive",
    }
}

/// An agent's address, or its host name if the master knows no more.
fn host(agent: &Value) -> String {
    match text(agent, "address") {
        "" => api::agent_address(agent)
            .map_or_else(|_| text(agent, "hostname").to_owned(), |address| address.to_string()),
        address => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn problems_have_a_column_when_there_are_some() {
        let well =
            json!({"id": "S0", "pid": "slave(1)@10.0.0.1:5051", "active": true, "resources": {"cpus": 4}});
        let text = table(&json!({"slaves": [well]})).text(usize::MAX);
        assert_eq!(text, "ID  HOST           STATE   USED  TOTAL\nS0  10.0.0.1:5051  active        cpus:4\n");
        let mut full = well;
        full["problem"] = "disk full".into();
        let lost =
            json!({"id": "S1", "address": "10.0.0.2:5051", "problem": "lost since 2026-02-28T23:59:59Z"});
        let text = table(&json!({"slaves": [full], "lost_slaves": [lost]})).text(20);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("S0 ") && lines[1].ends_with("  disk full"), "{text}");
        assert!(lines[2].ends_with("  lost since 2026-02-28T23:59:59Z"), "{text}");
        assert!(lines[2].contains("unreach"), "{text}");
    }
}

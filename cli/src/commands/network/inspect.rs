//! `tepui network inspect`: shows one network with the addresses that agents have in it.

use std::process::ExitCode;

use anyhow::anyhow;
use clap::{ArgMatches, Command};
use serde_json::Value;

use super::{fetch, network_argument, network_of};
use crate::api::{self, list, text};
use crate::commands::task::with_cluster;
use crate::context::{CommandResult, failed};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, TextTable};

pub(super) const FLAGS: FlagSet = FlagSet::of::<api::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Show a network with its agents and their addresses")
        .after_help(
            "BLOCKS are the addresses that an agent gives to its containers, CHOSEN those that tasks asked for. \
             `tepui network explain TASK` shows the addresses of a task.",
        )
        .arg(network_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (wanted, as_json) = (network_of(matches), flags.json()?);
    let network = with_cluster(flags, async |cluster| {
        let networks = fetch(&cluster).await?;
        let found = list(&networks, "networks").iter().find(|network| text(network, "name") == wanted);
        found
            .cloned()
            .ok_or_else(|| anyhow!("there is no network '{wanted}'; `tepui network list` shows all"))
    })?;
    let printed = if as_json { print::json(&network) } else { show(&network) };
    printed.map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn show(network: &Value) -> std::io::Result<()> {
    let property = |name: &str| text(network, name).to_owned();
    let rows = [
        ("subnet", property("subnet")),
        ("gateway", property("gateway")),
        ("range", property("range")),
        ("vni", network["vni"].to_string()),
    ];
    TextTable::of_properties(["NETWORK", text(network, "name")], rows).print()?;
    if list(network, "agents").is_empty() {
        return Ok(());
    }
    print::line("")?;
    agents(network).print()
}

fn agents(network: &Value) -> TextTable {
    let mut table = TextTable::new(&["AGENT", "BLOCKS", "CHOSEN"]);
    for agent in list(network, "agents") {
        let addresses = |name: &str| {
            let all: Vec<&str> = list(agent, name).iter().filter_map(Value::as_str).collect();
            if all.is_empty() { "-".to_owned() } else { all.join(", ") }
        };
        table.row([text(agent, "hostname").to_owned(), addresses("blocks"), addresses("chosen")]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn agents_are_listed_with_their_addresses() {
        let first = json!({"hostname": "a1", "blocks": ["10.0.0.2-10.0.0.9", "10.0.0.18-10.0.0.25"]});
        let second = json!({"hostname": "a2", "chosen": ["10.0.0.100"]});
        let text = agents(&json!({"agents": [first, second]})).text(usize::MAX);
        assert_eq!(
            text,
            "AGENT  BLOCKS                                  CHOSEN\n\
             a1     10.0.0.2-10.0.0.9, 10.0.0.18-10.0.0.25  -\n\
             a2     -                                       10.0.0.100\n"
        );
    }
}

//! `tepui network show`: shows one network with the addresses that agents have in it.

use anyhow::anyhow;
use clap::{ArgMatches, Command};
use client::NetworkList;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use model::overview::OverlayNetwork;

use super::{network_argument, network_of};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Show a network with its agents and their addresses")
        .after_help(
            "BLOCKS are the addresses that an agent gives to its containers, CHOSEN are the static \
             addresses that tasks requested. `tepui network explain TASK` shows the addresses of a task.",
        )
        .arg(network_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (name, as_json) = (network_of(matches), flags.json()?);
    let network = with_master(flags, async |master| {
        let NetworkList { networks } = master.networks().await?;
        let found = networks.into_iter().find(|network| network.name == name);
        found.ok_or_else(|| anyhow!("there is no network '{name}'; `tepui network list` shows all"))
    })?;
    finish(if as_json { print::json(&network.json) } else { show(&network) })
}

fn show(network: &OverlayNetwork) -> std::io::Result<()> {
    let rows = [
        ("subnet", network.subnet.clone()),
        ("gateway", network.gateway.clone()),
        ("range", network.range.clone()),
        ("vni", network.vni.to_string()),
    ];
    TextTable::of_properties(["NETWORK", network.name.as_str()], rows).print()?;
    if network.agents.is_empty() {
        return Ok(());
    }
    print::line("")?;
    agents(network).print()
}

fn agents(network: &OverlayNetwork) -> TextTable {
    let mut table = TextTable::new(&["AGENT", "BLOCKS", "CHOSEN"]);
    for agent in &network.agents {
        let addresses = |list: &[String]| if list.is_empty() { "-".to_owned() } else { list.join(", ") };
        table.row([agent.hostname.clone(), addresses(&agent.blocks), addresses(&agent.chosen)]);
    }
    table
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn agents_are_listed_with_their_addresses() {
        let first = json!({"hostname": "a1", "blocks": ["10.0.0.2-10.0.0.9", "10.0.0.18-10.0.0.25"]});
        let second = json!({"hostname": "a2", "chosen": ["10.0.0.100"]});
        let text = agents(&view(&json!({"agents": [first, second]}))).text(usize::MAX);
        assert_eq!(
            text,
            "AGENT  BLOCKS                                  CHOSEN\n\
             a1     10.0.0.2-10.0.0.9, 10.0.0.18-10.0.0.25  -\n\
             a2     -                                       10.0.0.100\n"
        );
    }
}

//! `tepui network list`: lists the networks that containers can join.

use clap::{ArgMatches, Command};
use client::WithJson;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use model::overview::{Networks, OverlayNetwork};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List networks").after_help(
        "RANGE is the pool of automatically assigned addresses, VNI is the VXLAN network identifier, \
         AGENTS counts the agents with containers in the network. Networks of CNI plugins are in the \
         configuration of the agents.",
    )
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let networks: WithJson<Networks> = with_master(flags, async |master| Ok(master.networks().await?))?;
    finish(if as_json { print::json(&networks.json) } else { table(&networks).print() })
}

fn table(networks: &Networks) -> TextTable {
    let mut table = TextTable::new(&["NAME", "SUBNET", "GATEWAY", "RANGE", "VNI", "AGENTS"]);
    for OverlayNetwork { name, subnet, gateway, range, vni, agents, .. } in networks.networks.iter().cloned()
    {
        table.row([name, subnet, gateway, range, vni.to_string(), agents.len().to_string()]);
    }
    for name in &networks.cni {
        let [gateway, range, vni, agents] = [(); 4].map(|()| "-".to_owned());
        table.row([name.clone(), "by CNI".to_owned(), gateway, range, vni, agents]);
    }
    table
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn overlay_and_cni_networks_are_listed() {
        let vnet1 = json!({
            "name": "vnet1", "subnet": "10.0.0.0/24", "gateway": "10.0.0.1", "range": "10.0.0.2-10.0.0.254", "vni": 7,
            "agents": [{"id": "S0"}, {"id": "S1"}],
        });
        let text = table(&view(&json!({"networks": [vnet1], "cni": ["blue"]}))).text(usize::MAX);
        let rows: Vec<String> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            rows,
            [
                "NAME SUBNET GATEWAY RANGE VNI AGENTS",
                "vnet1 10.0.0.0/24 10.0.0.1 10.0.0.2-10.0.0.254 7 2",
                "blue by CNI - - - -",
            ]
        );
    }
}

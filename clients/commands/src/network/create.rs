//! `tepui network create`: creates a network that containers on all agents can join.

use std::net::Ipv4Addr;
use std::str::FromStr;

use anyhow::Context as _;
use api::subnets::first_free;
use clap::{Arg, ArgMatches, Command};
use client::Master;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, finish, usage};
use command_line::print::{self, visible};
use model::flags::{BadFlag, Setting};
use model::networks::{AddressRange, Subnet};
use model::overview::{Networks, OverlayNetwork};
use serde_json::{Value, json};
use stack::logic::network::{addresses, networks, subnet};
use stack::logic::planner::facts::Facts;
use stack::read::probes;

use super::network_of;

model::flags! {
    pub struct CreateFlags {
        master: connection::MasterFlag,
        /// Subnet of the network, such as 10.0.0.0/24. Several networks may use the same subnet. Default: a free one.
        subnet: Option<String>,
        /// Address of the gateway on all agents. Default: the first one of the subnet.
        gateway: Option<String>,
        /// Pool of automatically assigned addresses, such as 10.0.0.100-10.0.0.200 or 10.0.0.128/25. Default: all of
        /// the subnet.
        range | ip_range: Option<String>,
        /// VXLAN network identifier (VNI), to avoid conflicts with other programs. Default: a free one.
        vni: Option<u32>,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CreateFlags>();

pub(super) fn describe(command: Command) -> Command {
    let name = Arg::new("network").required(true).value_name("NAME");
    command
        .about("Create a network that containers on all agents can join")
        .arg(name.help("Name of the network, by which apps and tasks join it"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let mut definition = definition(&flags.typed(), network_of(matches))?;
    let as_json = flags.json()?;
    let network = with_master(flags, async |master| {
        if definition["subnet"].is_null() {
            definition["subnet"] = Box::pin(free_subnet(&master)).await?.to_string().into();
        }
        Ok(master.create_network(&definition).await?)
    })?;
    finish(print::result(as_json, &network.json, &summary(&network)))
}

/// Chooses a subnet as for the network of a stack.
async fn free_subnet(master: &Master) -> anyhow::Result<Subnet> {
    let in_use = probes::addresses(master, &Facts::default()).await?;
    let mut taken = subnet::taken(&master.networks::<Networks>().await?, &in_use);
    for record in master.find_stacks("").await? {
        taken.extend(addresses::subnets(&record.settings.addresses));
    }
    first_free(&taken, networks::PREFIX).context("no subnet is free; give --subnet")
}

/// The body of the request. The master checks how its parts fit together.
fn definition(create_flags: &CreateFlags, name: &str) -> Result<Value, CommandError> {
    let subnet = "expected a subnet in CIDR notation, such as 10.0.0.0/24";
    let subnet = parsed::<Subnet>(&create_flags.subnet, subnet)?;
    let gateway = parsed::<Ipv4Addr>(&create_flags.gateway, "expected an address such as 10.0.0.1")?;
    let range = "expected the first and the last address, such as 10.0.0.100-10.0.0.200";
    let range = parsed::<AddressRange>(&create_flags.range, range)?;
    if subnet.is_none() && (gateway.is_some() || range.is_some()) {
        return Err(usage("--subnet is missing: --gateway and --range need it"));
    }

    let mut network = json!({"name": name, "subnet": subnet});
    for (field, text) in [("gateway", gateway), ("range", range)] {
        if let Some(text) = text {
            network[field] = text.into();
        }
    }
    if let Some(vni) = create_flags.vni.get()? {
        network["vni"] = vni.into();
    }
    Ok(network)
}

/// The text of a flag, if it is given. Fails if it is not a valid `T`.
fn parsed<T: FromStr>(flag: &Setting<Option<String>>, expected: &str) -> Result<Option<String>, BadFlag> {
    let Some(text) = flag.non_empty().map(str::trim) else { return Ok(None) };
    match text.parse::<T>() {
        Ok(_) => Ok(Some(text.to_owned())),
        Err(_) => Err(flag.invalid_value(text, expected)),
    }
}

fn summary(network: &OverlayNetwork) -> String {
    let [name, subnet, gateway, range] =
        [&network.name, &network.subnet, &network.gateway, &network.range].map(|text| visible(text));
    format!(
        "{name}: subnet {subnet}, gateway {gateway}, range {range}\n\
         join it with --network={name} of `tepui run` and `tepui app create`, or in an app's definition with \
         \"networks\": [{{\"mode\": \"container\", \"name\": \"{name}\"}}]"
    )
}

#[cfg(test)]
mod tests {
    use client::view;
    use model::flags::FlagValues;

    use super::*;

    fn defined(flags: &[(&str, &str)]) -> Result<Value, String> {
        let mut values = FlagValues::default();
        flags.iter().for_each(|(name, text)| values.set(name, *text));
        definition(&CreateFlags::from(&values), "vnet1").map_err(|error| format!("{error:?}"))
    }

    #[test]
    fn only_given_settings_are_sent() {
        assert_eq!(
            defined(&[("subnet", " 10.0.0.0/24 "), ("range", "")]).unwrap(),
            json!({"name": "vnet1", "subnet": "10.0.0.0/24"})
        );
        let all = [
            ("subnet", "10.0.0.0/24"),
            ("gateway", "10.0.0.254"),
            ("range", "10.0.0.100-10.0.0.200"),
            ("vni", "7"),
        ];
        let network = defined(&all).unwrap();
        assert_eq!(
            (&network["gateway"], &network["range"], &network["vni"]),
            (&json!("10.0.0.254"), &json!("10.0.0.100-10.0.0.200"), &json!(7))
        );
    }

    #[test]
    fn invalid_values_are_reported_with_their_flag() {
        assert!(defined(&[]).unwrap()["subnet"].is_null());
        assert!(defined(&[("gateway", "10.0.0.1")]).unwrap_err().contains("--subnet is missing"));
        for (flag, text) in [("subnet", "10.0.0"), ("gateway", "gate"), ("range", "100-200"), ("vni", "-1")] {
            let subnet = ("subnet", "10.0.0.0/24");
            let error = defined(&[subnet, (flag, text)]).unwrap_err();
            assert!(error.contains(flag), "{error}");
        }
    }

    #[test]
    fn the_summary_says_how_to_join() {
        let network = json!({"name": "a", "subnet": "10.0.0.0/24", "gateway": "10.0.0.1", "range": "10.0.0.2-10.0.0.254"});
        let text = summary(&view(&network));
        assert!(text.starts_with("a: subnet 10.0.0.0/24, gateway 10.0.0.1, range 10.0.0.2-"), "{text}");
        assert!(text.ends_with(r#""networks": [{"mode": "container", "name": "a"}]"#), "{text}");
    }
}

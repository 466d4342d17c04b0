//! `tepui network explain`: shows the network of a task, and tests its ways to others.

use std::collections::BTreeSet;
use std::io;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command};
use client::{Master, escape};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed};
use command_line::print::{self, TextTable, visible};
use hyper::body::Bytes;
use model::overview::{ContainerInterface, ContainerNetwork, NetworkTest};
use sdk::http::HttpRequest;
use serde_json::{Value, json};
use wire::media;

use super::separation;
use crate::task::{find_running, task_argument, task_of};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Show the network of a task, and test its connectivity to the gateway, the host, the master and an app")
        .after_help(
            "The tests run in the network of the task. The exit code is 1 if one of them fails.",
        )
        .arg(task_argument())
        .arg(Arg::new("server").value_name("NAME[:PORT]").help(
            "Name of an app that the task should reach, such as db.marathon.mesos, and the port to connect to",
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (target, as_json) = (task_of(matches), flags.json()?);
    let server = matches.get_one::<String>("server").map(String::as_str);
    let (task, answer) = with_master(flags, async |master| fetch(&master, target, server).await)?;
    let network: ContainerNetwork = serde_json::from_value(answer.clone()).map_err(failed)?;
    let printed = if as_json { print::json(&answer) } else { print_network(&task, &network) };
    printed.map_err(failed)?;
    let has_failed = network.tests.iter().any(|test| test.state == "failed");
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Lets the agent of a task test the network. Returns the id of the task and the agent's response.
/// `server` is an optional `NAME[:PORT]` that the task should reach.
async fn fetch(master: &Master, target: &str, server: Option<&str>) -> anyhow::Result<(String, Value)> {
    let task = find_running(master, target).await?;
    let (agent, container) = (&task.agent, escape(&task.container.value));
    let request = match server {
        Some(server) => {
            let path = format!("/api/network?container_id={container}&name={}", escape(server));
            HttpRequest::post(path, media::JSON, Bytes::new())
        }
        None => HttpRequest::get(format!("/network?container_id={container}")),
    };

    let reply = agent.send(&request).await?;
    client::Error::check_route(&reply, "network tests")?;
    if !reply.status.is_success() {
        bail!(
            "agent {agent} can't test the network of task {}: {} {}",
            task.id,
            reply.status,
            reply.message()
        );
    }

    let answer = serde_json::from_slice(&reply.body);
    let mut answer: Value = answer.with_context(|| format!("the answer of agent {agent} is not JSON"))?;
    if separation::networks_of(&task.description).is_some()
        && let Ok(ContainerNetwork { mut tests, .. }) = serde_json::from_value(answer.clone())
        && tests.iter().any(|test| test.state == "failed")
    {
        separation::explain(&mut tests, &task.description, &master.tasks().await?);
        answer["tests"] = json!(tests);
    }
    Ok((task.id, answer))
}

fn print_network(task: &str, network: &ContainerNetwork) -> io::Result<()> {
    if !network.headline.is_empty() {
        print::line(&visible(&format!("{task}: {}", network.headline)))?;
    }
    if !network.interfaces.is_empty() {
        interface_table(&network.interfaces).print()?;
        print::line("")?;
    }
    if !network.tests.is_empty() {
        test_table(&network.tests).print()?;
    }
    remedies(&network.tests).into_iter().try_for_each(|remedy| print::line(&visible(remedy)))
}

fn interface_table(interfaces: &[ContainerInterface]) -> TextTable {
    let mut table = TextTable::new(&["INTERFACE", "NETWORK", "ADDRESS", "GATEWAY", "PORTS"]);
    for interface in interfaces {
        let ports = interface.ports.iter().map(|port| {
            let protocol = if port.protocol == "udp" { "/udp" } else { "" };
            format!("{}->{}{protocol}", port.host_port, port.container_port)
        });
        let ports = ports.collect::<Vec<_>>().join(", ");
        table.row([
            interface.name.clone(),
            interface.network.clone(),
            interface.addresses.join(", "),
            interface.gateway.clone().unwrap_or_else(|| "-".to_owned()),
            if ports.is_empty() { "-".to_owned() } else { ports },
        ]);
    }
    table
}

fn test_table(tests: &[NetworkTest]) -> TextTable {
    let mut table = TextTable::new(&["TEST", "TARGET", "RESULT"]).with_whole_last_column();
    for test in tests {
        let details = if test.details.is_empty() { String::new() } else { format!(": {}", test.details) };
        table.row([test.kind.clone(), test.target.clone(), format!("{}{details}", test.state)]);
    }
    table
}

/// The remedies of failed tests, each once.
fn remedies(tests: &[NetworkTest]) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    let texts = tests.iter().map(|test| test.remedy.as_str());
    texts.filter(|remedy| !remedy.is_empty() && seen.insert(*remedy)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_is_shown_with_its_problems() {
        let test = |[kind, target, state, details, remedy]: [&str; 5]| NetworkTest {
            kind: kind.to_owned(),
            target: target.to_owned(),
            state: state.to_owned(),
            details: details.to_owned(),
            remedy: remedy.to_owned(),
        };
        let ports = json!([
            {"protocol": "tcp", "host_port": 31000, "container_port": 80},
            {"protocol": "udp", "host_port": 31001, "container_port": 53},
        ]);
        let interfaces = json!([
            {"name": "eth0", "network": "vnet1", "addresses": ["10.0.0.101"], "gateway": "10.0.0.1", "ports": ports},
            {"name": "eth1", "network": "lan", "addresses": ["10.1.0.9", "fd00::9"], "gateway": null},
        ]);
        let interfaces: Vec<ContainerInterface> = serde_json::from_value(interfaces).unwrap();
        let tests = [
            ["gateway", "10.0.0.1 (vnet1)", "ok", "", ""],
            ["host", "192.0.2.7", "failed", "no answer", "run: nft"],
            ["outside", "leading master 192.0.2.1:5050", "failed", "no answer", "run: nft"],
            ["name", "db.mesos", "ok", "10.0.0.5", ""],
        ]
        .map(test);
        let lines = |table: TextTable| -> Vec<String> {
            let text = table.text(usize::MAX);
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
        };
        assert_eq!(
            lines(interface_table(&interfaces)),
            [
                "INTERFACE NETWORK ADDRESS GATEWAY PORTS",
                "eth0 vnet1 10.0.0.101 10.0.0.1 31000->80, 31001->53/udp",
                "eth1 lan 10.1.0.9, fd00::9 - -",
            ]
        );
        assert_eq!(
            lines(test_table(&tests)),
            [
                "TEST TARGET RESULT",
                "gateway 10.0.0.1 (vnet1) ok",
                "host 192.0.2.7 failed: no answer",
                "outside leading master 192.0.2.1:5050 failed: no answer",
                "name db.mesos ok: 10.0.0.5",
            ]
        );
        assert_eq!(remedies(&tests), ["run: nft"]);
    }
}

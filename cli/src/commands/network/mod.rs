//! `tepui network …`: manages overlay networks across agents, one file for each command.

mod create;
mod explain;
mod inspect;
mod list;
mod remove;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use sdk::http::{HttpRequest, HttpResponse};
use serde_json::Value;

use super::group::{self, Member, members};
use super::task::Cluster;
use crate::context::{CommandResult, Invocation};

const COMMANDS: &[Member] = members![list, create, inspect, remove, explain];
/// Path of the networks in the master's API.
pub(super) const PATH: &str = "/networks";

pub fn describe(command: Command) -> Command {
    group::describe(command, "Create and look at networks that containers on all agents can join", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn network_argument() -> Arg {
    Arg::new("network").required(true).value_name("NETWORK").help("Name of the network")
}

fn network_of(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("network").map_or("", String::as_str).trim()
}

/// Sends a request about networks to the master. If it refuses, the error is its own message.
pub(super) async fn send(cluster: &Cluster, request: &HttpRequest) -> anyhow::Result<HttpResponse> {
    crate::api::send(&cluster.http, &cluster.master, request, "named networks").await
}

/// Fetches all networks.
async fn fetch(cluster: &Cluster) -> anyhow::Result<Value> {
    read(&send(cluster, &HttpRequest::get(PATH)).await?)
}

/// The same with their types.
pub(super) async fn fetch_all(cluster: &Cluster) -> anyhow::Result<model::overview::Networks> {
    Ok(serde_json::from_value(fetch(cluster).await?)?)
}

fn read(answer: &HttpResponse) -> anyhow::Result<Value> {
    serde_json::from_slice(&answer.body).with_context(|| format!("{PATH} at {}: not JSON", answer.from))
}

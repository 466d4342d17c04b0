//! `tepui reservation …`: shows and releases reservations and persistent volumes, one file for each command.

mod list;
pub(super) mod release;

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use client::Master;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};
use model::overview::{Reservation, Reservations};
use serde_json::Value;

const COMMANDS: &[Member] = members![list, release];
const PATH: &str = "/overview/reservations";

pub fn describe(command: Command) -> Command {
    group::describe(
        command,
        "Show reservations and persistent volumes, and release those that are left over",
        COMMANDS,
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

/// Fetches all rows for which a parameter has this value.
pub(super) async fn fetch(master: &Master, parameter: &str, value: &str) -> anyhow::Result<Vec<Reservation>> {
    let mut rows = Vec::new();
    loop {
        let path = format!("{PATH}?{parameter}={}&limit=1000&offset={}", client::escape(value), rows.len());
        let answer: Value = master.get(&path).await?;
        // Older masters respond with `/overview`.
        anyhow::ensure!(
            answer.get("reservations").is_some(),
            "the master at {} is older than this command and has no reservations; upgrade it",
            master.address
        );
        let page: Reservations =
            serde_json::from_value(answer).with_context(|| format!("{PATH}: unexpected JSON"))?;
        let is_last = page.reservations.is_empty() || rows.len() + page.reservations.len() >= page.found;
        rows.extend(page.reservations);
        if is_last {
            return Ok(rows);
        }
    }
}

//! `tepui reservation release`: removes a reservation, or destroys a persistent volume.

use anyhow::{anyhow, bail};
use clap::{Arg, ArgMatches, Command};
use client::Master;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::Reservation;
use serde_json::json;
use stack::volumes::listing::fetch_reservations;

model::flags! {
    pub struct ReleaseFlags {
        master: connection::MasterFlag,
        json: connection::JsonFlag,
        /// Destroy a persistent volume with all its files.
        delete_files: bool,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ReleaseFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Release a reservation or destroy a persistent volume that no task uses")
        .arg(Arg::new("id").required(true).value_name("ID").help("Id from `tepui reservation list`"))
        .after_help(
            "The disk of a destroyed volume stays reserved, and is then listed under its reservation.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let release_flags: ReleaseFlags = flags.typed();
    let (as_json, deletes_files) = (flags.json()?, release_flags.delete_files.get()?);
    let id = matches.get_one::<String>("id").map_or("", String::as_str).trim().to_lowercase();
    let row = with_master(flags, async |master| release(&master, &id, deletes_files).await)?;
    let text = match &row.volume {
        Some(volume) => format!("{id}: volume {volume} on {} destroyed", row.hostname),
        None => format!("{id}: {} of {} on {} released", row.amounts, row.role, row.hostname),
    };
    finish(print::result(as_json, &json!({"released": row}), &visible(&text)))
}

/// Releases a reservation, or destroys a volume if `deletes_files` allows it. Returns its row as it was before.
pub async fn release(master: &Master, id: &str, deletes_files: bool) -> anyhow::Result<Reservation> {
    let Some(row) = fetch_reservations(master, "id", id).await?.into_iter().find(|row| row.id == id) else {
        bail!(
            "there is no reservation or volume with the id '{}'; see `tepui reservation list`",
            visible(id)
        );
    };
    let refusal = |why: &str| anyhow!("{id} can't be released: {}", visible(why));
    let request = sdk::operations::release(&row).map_err(|why| refusal(&why))?;
    if !deletes_files && let Some(volume) = &row.volume {
        return Err(refusal(&format!(
            "it is the volume {volume}; add --delete_files to delete all its files"
        )));
    }
    let answer = master.request(&request).await?;
    if answer.status.is_success() { Ok(row) } else { Err(refusal(&answer.message())) }
}

//! `tepui reservation list`: lists reservations and persistent volumes.

use clap::{Arg, ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use model::overview::Reservation;
use serde_json::json;
use stack::volumes::listing::fetch_reservations;

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    let words = Arg::new("words").num_args(0..).value_name("WORD");
    command
        .about("List reservations and persistent volumes")
        .arg(words.help("Only rows with all these words in their host, role, principal, labels or volume"))
        .after_help(
            "A row is a volume, or all other resources of an agent with the same role, principal and labels.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let words: Vec<&str> =
        matches.get_many::<String>("words").into_iter().flatten().map(String::as_str).collect();
    let rows = with_master(flags, async |master| fetch_reservations(&master, "q", &words.join(" ")).await)?;
    finish(if as_json { print::json(&json!({"reservations": rows})) } else { table(rows).print() })
}

fn table(rows: Vec<Reservation>) -> TextTable {
    let mut table = TextTable::new(&["ID", "HOST", "ROLE", "KIND", "RESOURCES", "USED BY", "LABELS"]);
    let or_dash = |list: &[String]| if list.is_empty() { "-".to_owned() } else { list.join(",") };
    for row in rows {
        let kind = match &row.volume {
            Some(volume) if row.is_shared => format!("shared volume {volume}"),
            Some(volume) => format!("volume {volume}"),
            None => row.kind,
        };
        table.row([
            row.id,
            row.hostname,
            row.role,
            kind,
            row.amounts,
            or_dash(&row.used_by),
            or_dash(&row.labels),
        ]);
    }
    table
}

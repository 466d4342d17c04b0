//! `tepui volume list`: lists named and persistent volumes in use, orphaned and trashed.

use std::time::Duration;

use clap::{ArgMatches, Command};
use command_line::connection::{self, Connection, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use serde_json::json;

use super::{Kind, Volume, fetch_all};

model::flags! {
    pub struct ListFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        json: connection::JsonFlag,
        /// Also show the disk usage of named volumes, and the users. Those in parentheses are not running.
        wide: bool,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ListFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List the named and persistent volumes: in use, missing, orphaned and trashed")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let is_wide = flags.typed::<ListFlags>().wide.get()?;
    let volumes = with_master(flags, async |master| fetch_all(&master, &marathon).await)?;
    finish(if as_json { print::json(&json!({"volumes": volumes})) } else { table(volumes, is_wide).print() })
}

fn table(volumes: Vec<Volume>, is_wide: bool) -> TextTable {
    let mut heading = vec!["ID", "STATE", "APP", "HOST", "SIZE", "DESTROYED"];
    heading.extend(["USED", "USERS"].into_iter().filter(|_| is_wide).chain(["VOLUME"]));
    let mut table = TextTable::new(&heading).with_whole_last_column();
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    for one in volumes {
        let destroyed = one.destroyed.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let destroyed = destroyed.map(|since_epoch| print::utc(since_epoch.as_secs()));
        let size = or_dash((one.kind == Kind::Persistent).then(|| print::mebibytes(one.size)));
        let app = or_dash(one.app);
        if is_wide {
            let users = one.users.into_iter().chain(one.past_users.iter().map(|path| format!("({path})")));
            let users = or_dash(users.reduce(|all, user| format!("{all},{user}")));
            let used = or_dash(one.used_bytes.map(print::bytes));
            table.row([one.id, one.state, app, one.host, size, or_dash(destroyed), used, users, one.volume]);
        } else {
            table.row([one.id, one.state, app, one.host, size, or_dash(destroyed), one.volume]);
        }
    }
    table
}

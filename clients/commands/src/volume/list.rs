//! `tepui volume list`: lists named and persistent volumes in use, orphaned and trashed.

use clap::{ArgMatches, Command};
use command_line::connection::{self, Connection, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use model::overview::VolumeState;
use serde_json::json;
use stack::volumes::listing::{fetch_all, fetch_unreachable};
use stack::volumes::{Kind, Volume, age, jobs};

use super::dependents;
use super::session::job_source;

model::flags! {
    pub struct ListFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        chronos: connection::ChronosFlag,
        json: connection::JsonFlag,
        /// Also show the disk usage of named volumes, the users, and the age of the last backup. Users in parentheses
        /// are not running.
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
    let job_source = job_source(flags)?;
    let as_json = flags.json()?;
    let is_wide = flags.typed::<ListFlags>().wide.get()?;
    let volumes = with_master(flags, async |master| {
        let mut listed = fetch_all(&master, &marathon).await?;
        listed.extend(Box::pin(fetch_unreachable(&master, &marathon, &listed)).await?);
        if listed.iter().any(|volume| volume.state == VolumeState::Unused && !volume.past_users.is_empty()) {
            match Box::pin(dependents::fetch_apps(flags, &marathon)).await {
                Ok(apps) => dependents::mark_waiting(&mut listed, &apps),
                Err(error) => print::note(format_args!("the apps of unused volumes are unknown: {error:#}")),
            }
        }
        if listed.iter().any(|volume| volume.state == VolumeState::Unused && volume.kind == Kind::Named) {
            match Box::pin(job_source.fetch()).await {
                Ok(definitions) => jobs::mark_waiting(&mut listed, &definitions),
                Err(error) => print::note(format_args!("the jobs of unused volumes are unknown: {error:#}")),
            }
        }
        anyhow::Ok(listed)
    })?;
    finish(if as_json { print::json(&json!({"volumes": volumes})) } else { table(volumes, is_wide).print() })
}

fn table(volumes: Vec<Volume>, is_wide: bool) -> TextTable {
    let mut heading = vec!["ID", "STATE", "APP", "HOST", "SIZE", "DESTROYED"];
    if is_wide {
        heading.extend(["USED", "USERS", "BACKUP"]);
    }
    heading.push("VOLUME");
    let mut table = TextTable::new(&heading).with_whole_last_column();

    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    for volume in volumes {
        let destroyed = volume.replaced_at().map(print::utc);
        let size = or_dash(
            (volume.kind == Kind::Persistent && !volume.is_directory())
                .then(|| print::mebibytes(volume.size)),
        );
        // JSON has these as flags beside the released states.
        let state = if volume.is_diverged {
            "diverged".to_owned()
        } else if volume.is_reverted {
            "reverted".to_owned()
        } else if volume.is_kept {
            VolumeState::Replaced.to_string()
        } else {
            volume.state.to_string()
        };
        let app = or_dash(volume.app);

        if is_wide {
            let users =
                volume.users.into_iter().chain(volume.past_users.iter().map(|path| format!("({path})")));
            let users = or_dash(users.reduce(|joined, user| format!("{joined},{user}")));
            let backup = or_dash(volume.last_backup.map(age));
            let used = or_dash(volume.used_bytes.map(print::bytes));
            table.row([
                volume.id,
                state,
                app,
                volume.host,
                size,
                or_dash(destroyed),
                used,
                users,
                backup,
                volume.volume,
            ]);
        } else {
            table.row([volume.id, state, app, volume.host, size, or_dash(destroyed), volume.volume]);
        }
    }
    table
}

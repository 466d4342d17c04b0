//! `tepui ensemble`: runs this host's server of a ZooKeeper ensemble. Its subcommands show the ensemble, back it up and
//! replace its servers.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print::{self, TextTable};
use ensemble::{BackupSummary, Config, ReplaceError, ServerStatus};
use serde_json::json;

use super::service::{LOGGING, raise_open_files};
use crate::process;

model::flags! {
    pub struct StatusFlags {
        command: ensemble::StatusFlags,
        json: connection::JsonFlag,
    }

    pub struct BackupFlags {
        command: ensemble::BackupFlags,
        json: connection::JsonFlag,
    }

    pub struct RestoreFlags {
        command: ensemble::RestoreFlags,
        json: connection::JsonFlag,
    }

    pub struct ReplaceFlags {
        command: ensemble::ReplaceFlags,
        json: connection::JsonFlag,
    }
}

const TABLE: FlagSet = FlagSet::of::<ensemble::Flags>().ignoring(&[LOGGING]);
const COMMANDS: &[Member] = &[
    Member {
        name: "status",
        flags: FlagSet::of::<StatusFlags>(),
        describe: |command| command.about("Show the servers of the ensemble; exits with 1 without a quorum"),
        run: status,
    },
    Member {
        name: "backup",
        flags: FlagSet::of::<BackupFlags>(),
        describe: |command| {
            command.about("Save the data of this host's server, even while it runs").arg(argument(
                "file",
                "FILE",
                "File to write, such as ensemble.tar.gz",
            ))
        },
        run: backup,
    },
    Member {
        name: "restore",
        flags: FlagSet::of::<RestoreFlags>(),
        describe: |command| {
            command
                .about("Restore a backup on this host; all servers must be stopped, and need the same backup")
                .arg(argument("file", "FILE", "File that `tepui ensemble backup` has written"))
        },
        run: restore,
    },
    Member {
        name: "replace",
        flags: FlagSet::of::<ReplaceFlags>(),
        describe: |command| {
            command
                .about("Replace a failed server with a new one; run this on the host of a healthy server")
                .arg(argument("old", "OLD", "Host or number of the failed server"))
                .arg(argument("new", "NEW", "Host of the new server"))
        },
        run: replace,
    },
];

fn argument(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).required(true).value_name(value).help(help)
}

fn text_of<'a>(matches: &'a ArgMatches, name: &str) -> &'a str {
    matches.get_one::<String>(name).map_or("", String::as_str)
}

pub fn describe(command: Command) -> Command {
    let about = "Start and supervise this host's ZooKeeper server";
    TABLE
        .add_to(command.about(about))
        .after_help(
            "Run the same command on each host: tepui ensemble --servers=m1,m2,m3\n\n\
             ZooKeeper must be installed: apt-get install zookeeper",
        )
        .subcommands(COMMANDS.iter().map(Member::command))
        .args_conflicts_with_subcommands(true)
}

/// Runs the server until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    if matches.subcommand().is_some() {
        return group::run(invocation, matches, COMMANDS);
    }
    let flags = invocation.flags(&TABLE, matches, Level::Service)?;
    raise_open_files();
    let config = Config::from_flags(&flags.typed())?;
    process::run(|| Ok(process::Config { ensemble: Some(config), ..process::Config::default() }))
}

fn status(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let status = block_on(async { Ok(ensemble::status(&flags.typed()).await?) })?;
    if flags.json()? {
        print::json(&json!(status)).map_err(failed)?;
    } else {
        let mut table = TextTable::new(&ServerStatus::HEADING);
        status.servers.iter().for_each(|server| table.row(server.row()));
        table.print().map_err(failed)?;
        if let Some(problem) = &status.problem {
            print::note(format_args!("tepui: {problem}"));
        }
    }
    Ok(if status.has_quorum { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn backup(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let file = PathBuf::from(text_of(matches, "file"));
    let saved = block_on(async { ensemble::backup(&flags.typed(), &file).await.map_err(failed) })?;
    report("saved", &saved, flags)
}

fn restore(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let file = PathBuf::from(text_of(matches, "file"));
    let restored = block_on(async { ensemble::restore(&flags.typed(), &file).await.map_err(failed) })?;
    report("restored", &restored, flags)
}

fn report(verb: &str, backup: &BackupSummary, flags: &Flags) -> CommandResult {
    let BackupSummary { file, bytes, zxid } = backup;
    let size = print::bytes(*bytes);
    let text = format!("{verb} {} ({size}), up to the transaction {zxid}", file.display());
    print::result(flags.json()?, &json!(backup), &text).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn replace(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (old, new) = (text_of(matches, "old"), text_of(matches, "new"));
    let replaced = block_on(async {
        ensemble::replace(&flags.typed(), old, new).await.map_err(|error| match error {
            ReplaceError::Usage(bad) => CommandError::from(bad),
            other => failed(other),
        })
    })?;
    let text = format!(
        "{} replaces {}; start it there with: tepui ensemble --servers={}",
        replaced.new, replaced.old, replaced.servers
    );
    print::result(flags.json()?, &json!(replaced), &text).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

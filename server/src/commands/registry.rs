//! `tepui registry export|import`: saves and restores the registry as JSON, for backups and for the change from one
//! master to several. `reset-access` restores the first grant.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::input::read_up_to;
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};
use command_line::logging::Level;
use command_line::{connection, print};
use coordination::{BadUrl, ZooKeeperUrl};
use master::registry::{self, MAX_TEXT, RegistryLocation};
use serde_json::json;

model::flags! {
    /// Location of the master's registry.
    pub struct LocationFlags {
        /// ZooKeeper URL of the master's registry, as for `tepui master`.
        zk: Option<String>,
        /// Work directory of a single master, which must be stopped.
        work_dir: Option<PathBuf>,
    }

    pub struct ImportFlags {
        location: LocationFlags,
        /// Overwrite the master's registry.
        force: bool,
        json: connection::JsonFlag,
    }
}

const EXPORT: FlagSet = FlagSet::of::<LocationFlags>();
const IMPORT: FlagSet = FlagSet::of::<ImportFlags>();

pub fn describe(command: Command) -> Command {
    let file = Arg::new("file").value_name("FILE").help("Output of `export`; standard input when left out");
    command
        .about("Export and import the master's registry, for backups and moves")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(EXPORT.add_to(Command::new("export").about("Print the master's registry as JSON")))
        .subcommand(
            IMPORT.add_to(Command::new("import").about("Read the master's registry from JSON").arg(file)),
        )
        .subcommand(
            EXPORT.add_to(
                Command::new("reset-access")
                    .about("Grant 'everyone admin /' again, when no admin can log in any more"),
            ),
        )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let (verb, matches) = matches.subcommand().expect("clap asks for a subcommand");
    if verb == "export" {
        let flags = invocation.flags(&EXPORT, matches, Level::Command)?;
        let source = registry_location(&flags)?;
        let text = block_on(async { registry::export(&source).await.map_err(failed) })?;
        print::text(&text).map_err(failed)?;
        return Ok(ExitCode::SUCCESS);
    }

    if verb == "reset-access" {
        let location = registry_location(&invocation.flags(&EXPORT, matches, Level::Command)?)?;
        block_on(async { registry::reset_access(&location).await.map_err(failed) })?;
        print::line("granted: everyone admin /").map_err(failed)?;
        return Ok(ExitCode::SUCCESS);
    }

    let flags = invocation.flags(&IMPORT, matches, Level::Command)?;
    let destination = registry_location(&flags)?;
    let force = flags.typed::<ImportFlags>().force.get()?;
    let file = matches.try_get_one::<String>("file").ok().flatten().map(String::as_str);
    let text = read(file).map_err(failed)?;

    let agent_count = block_on(async { registry::import(&destination, &text, force).await.map_err(failed) })?;
    let text = format!("imported a registry of {agent_count} agents");
    print::result(flags.json()?, &json!({ "agents": agent_count }), &text).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn registry_location(flags: &Flags) -> Result<RegistryLocation, CommandError> {
    let location: LocationFlags = flags.typed();
    let work_dir = location.work_dir.path();
    match (location.zk.text(), work_dir) {
        (Some(zk), None) => {
            // The text may contain a password.
            let url: ZooKeeperUrl =
                zk.parse().map_err(|why: BadUrl| location.zk.invalid_value("zk://…", why))?;
            Ok(RegistryLocation::Ensemble(url))
        }
        (None, Some(directory)) => Ok(RegistryLocation::File(directory)),
        _ => Err(usage("give --zk=zk://host1:2181,…/path or --work_dir=DIRECTORY, but not both")),
    }
}

/// Reads the registry's JSON from `file`, or from standard input if there is none.
fn read(file: Option<&str>) -> anyhow::Result<String> {
    let name = file.unwrap_or("standard input");
    let bytes = read_up_to(file.unwrap_or("-"), MAX_TEXT).with_context(|| format!("can't read {name}"))?;
    if bytes.len() as u64 > MAX_TEXT {
        return Err(anyhow!("{name} exceeds the registry size limit of {MAX_TEXT} bytes"));
    }
    let text = plain_text::decode(&bytes).with_context(|| format!("can't read {name}"))?;
    Ok(text.trim().to_owned())
}

//! `tepui secret set`: stores a value from standard input or a file.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command};
use client::secrets::{set_request, without_line_end};
use command_line::connection::with_master;
use command_line::flags::{FlagSet, Flags};
use command_line::input::read_up_to;
use command_line::invocation::{CommandError, CommandResult, failed, finish, usage};
use command_line::print::{self, visible};
use command_line::process::forbid_core_files;
use command_line::prompt::read_hidden;
use model::secrets::{MAX_SECRET_BYTES, SecretPath};
use serde_json::json;

use super::users::{self, SecretFlags};
use super::{path_argument, path_of, send};
use crate::policy::fetch_grants;

model::flags! {
    pub struct SetFlags {
        /// Read the value verbatim from this file; `-` is standard input.
        from_file: Option<PathBuf>,
        cluster: SecretFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<SetFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Create a secret or change its value; tasks get it when they start")
        .arg(path_argument())
        // Accepted to refuse it without printing it.
        .arg(Arg::new("value").num_args(0..).hide(true))
        .after_help(
            "The value is read from standard input. The trailing newline of a single-line value is \
             removed. Tasks in the secret's directory and below it may use it.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    if matches.contains_id("value") {
        return Err(usage(
            "every user of this host can see arguments; give the value on standard input, or --from_file=FILE",
        ));
    }
    forbid_core_files();
    let (path, as_json) = (path_of(flags, matches)?, flags.json()?);
    let is_bare = matches.get_one::<String>("path").is_some_and(|name| !name.contains('/'));
    if is_bare && path.folder() == "/" {
        refuse_among_teams(flags, &path)?;
    }

    let mut request = set_request(&path, read_value(flags, &path)?).map_err(usage)?;
    if path.folder() == "/" {
        if let Some(why) = users::find(flags).shadowing(&path) {
            return Err(failed(anyhow::anyhow!(visible(&why))));
        }
        request.path.push_str("?checked=true");
    }
    send(flags, &request)?;

    let text = format!("{path}: set for tasks in {} that start from now on", path.folder());
    let users = users::find(flags);
    let mut result = json!({"set": path.as_str()});
    users.add_json(path.as_str(), &mut result);
    let printed = print::result(as_json, &result, &text);
    for outdated in users.outdated().iter().filter(|outdated| outdated.secret == path.as_str()) {
        print::note(visible(&format!("note: {}", outdated.problem())));
    }
    if is_bare && path.folder() == "/" {
        print::note(visible(&format!(
            "warning: every stack can read {path}; to keep it to one stack, set /STACK{path} instead, and run \
             `tepui secret delete {path}`"
        )));
    }
    users::print_caveat(&users);
    finish(printed)
}

/// Refuses a plain name that would be a secret of the whole cluster, if others than its admins deploy there.
fn refuse_among_teams(flags: &Flags, path: &SecretPath) -> Result<(), CommandError> {
    let grants = with_master(flags, async |master| fetch_grants(&master).await)?;
    let Some(team) = grants.team_paths().pop_first() else { return Ok(()) };
    Err(usage(format!("give the whole path, such as {team}{path}; or {path}, which all teams can read")))
}

/// Reads `--from_file` verbatim, or else a prompt or standard input without the line end.
fn read_value(flags: &Flags, path: &SecretPath) -> Result<Vec<u8>, CommandError> {
    let set_flags: SetFlags = flags.typed();
    let read = |name: &str| {
        let shown = if name == "-" { "standard input" } else { name };
        // Two more bytes leave room for a line end, which may be removed later.
        read_up_to(name, MAX_SECRET_BYTES as u64 + 2)
            .map_err(|error| usage(format!("{shown}: can't be read: {error}")))
    };
    match set_flags.from_file.text() {
        Some(name) => read(name),
        None if io::stdin().is_terminal() => {
            read_hidden(&format!("Value of {path} (one line, not shown):"), "--from_file")
                .map(without_line_end)
        }
        None => read("-").map(without_line_end),
    }
}

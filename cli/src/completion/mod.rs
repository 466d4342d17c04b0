//! `tepui completion`: prints a completion script for a shell. The script calls `tepui complete` for the candidates.

pub mod candidates;

use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use client::{AppList, JobList, TaskList, decoration};
use command_line::connection::{self, ChronosFlag, Connection, MarathonFlag};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, Invocation, block_on, finish, usage};
use command_line::logging::Level;
use command_line::print;
use model::overview::Networks;

use candidates::{Candidates, candidates, flag_prefix};

const SHELLS: [(&str, &str); 3] = [
    ("bash", include_str!("tepui.bash")),
    ("zsh", include_str!("tepui.zsh")),
    ("fish", include_str!("tepui.fish")),
];

model::flags! {
    pub struct CompletionFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        connection: connection::ConnectionFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<CompletionFlags>();
/// Timeout for the cluster's answer, since the user waits at the prompt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub fn describe(command: Command) -> Command {
    command
        .about("Print a script that completes tepui's commands in a shell")
        .arg(Arg::new("shell").required(true).value_name("bash|zsh|fish").help("The shell"))
}

pub fn run(_: &Invocation, matches: &ArgMatches) -> CommandResult {
    let shell = matches.get_one::<String>("shell").map_or("", String::as_str);
    let Some((_, script)) = SHELLS.iter().find(|(name, _)| *name == shell) else {
        return Err(usage(format!("there is no completion for '{shell}'; expected bash, zsh or fish")));
    };
    finish(print::text(script))
}

/// Describes the hidden command `tepui complete`, which the shells' scripts call.
pub fn describe_complete(command: Command) -> Command {
    let words = Arg::new("words").last(true).num_args(0..);
    TABLE.add_to(command.about("Internal: lists completions for the last word").hide(true)).arg(words)
}

/// Prints the candidates for the last word, one a line.
pub fn run_complete(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&TABLE, matches, Level::Command)?;
    let words = all_values(matches, "words");
    let completions = match candidates(&crate::dispatch::tepui(), &words) {
        Candidates::Words(words) => words,
        Candidates::Files => Vec::new(),
        kind => {
            let names = block_on(async {
                Ok(tokio::time::timeout(REQUEST_TIMEOUT, fetch_names(&flags, kind)).await)
            });
            names.ok().and_then(Result::ok).flatten().unwrap_or_default()
        }
    };
    let typed = words.last().map_or("", String::as_str);
    let lines = completions
        .iter()
        .map(|candidate| format!("{}{candidate}", flag_prefix(typed)))
        .filter(|candidate| candidate.starts_with(typed))
        .map(|candidate| print::visible(&candidate) + "\n");
    finish(print::text(&lines.collect::<String>()))
}

/// The names of one kind in the cluster. None after any error.
async fn fetch_names(flags: &Flags, kind: Candidates) -> Option<Vec<String>> {
    let connection = Connection::new(flags);
    let leader = async || connection.masters().ok()?.leader().await.ok();
    Some(match kind {
        Candidates::Tasks => {
            let TaskList { tasks } = decoration(leader().await?.get("/tasks?limit=-1").await)?;
            tasks.into_iter().map(|task| task.id).collect()
        }
        Candidates::Apps => {
            let AppList { apps } = decoration(connection.marathon().ok()?.get("/v2/apps").await)?;
            apps.into_iter().map(|app| app.id).collect()
        }
        Candidates::Jobs => {
            let JobList { jobs } = decoration(connection.chronos().ok()?.get("/jobs/summary").await)?;
            jobs.into_iter().map(|job| job.name).collect()
        }
        Candidates::Networks => {
            let Networks { networks, .. } = decoration(leader().await?.get("/networks").await)?;
            networks.into_iter().map(|network| network.name).collect()
        }
        Candidates::Stacks => {
            decoration(leader().await?.stacks().await)?.into_iter().map(|stack| stack.name).collect()
        }
        Candidates::Teams => {
            let teams = decoration(commands::team::fetch_teams(&leader().await?).await)?;
            teams.into_iter().map(|team| team.name).collect()
        }
        Candidates::Words(_) | Candidates::Files => return None,
    })
}

//! `tepui completion`: prints a completion script for a shell. The script calls `tepui complete` for the candidates.

pub mod candidates;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use serde_json::Value;

use super::app::client::{Marathon, MarathonFlag};
use super::job::client::{Chronos, ChronosFlag};
use crate::api::{self, list, text};
use crate::context::{CommandResult, Invocation, block_on, failed, usage};
use crate::flags::{FlagSet, Flags, all_values};
use crate::logging::Level;
use crate::print;
use candidates::{Candidates, candidates};

const SHELLS: [(&str, &str); 3] = [
    ("bash", include_str!("tepui.bash")),
    ("zsh", include_str!("tepui.zsh")),
    ("fish", include_str!("tepui.fish")),
];

model::flags! {
    pub struct CompletionFlags {
        master: api::MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        connection: api::ConnectionFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<CompletionFlags>();
/// Time limit for the cluster's answer, since the user waits at the prompt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub fn describe(command: Command) -> Command {
    command
        .about("Print a script that completes tepui's commands in a shell")
        .after_help(
            "Examples:\n  source <(tepui completion bash)\n  source <(tepui completion zsh)\n  \
             tepui completion fish | source",
        )
        .arg(Arg::new("shell").required(true).value_name("bash|zsh|fish").help("The shell"))
}

pub fn run(_: &Invocation, matches: &ArgMatches) -> CommandResult {
    let shell = matches.get_one::<String>("shell").map_or("", String::as_str);
    let Some((_, script)) = SHELLS.iter().find(|(name, _)| *name == shell) else {
        return Err(usage(format!("there is no completion for '{shell}'; expected bash, zsh or fish")));
    };
    print::text(script).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

pub fn describe_complete(command: Command) -> Command {
    let words = Arg::new("words").last(true).num_args(0..);
    TABLE.add_to(command.about("Internal: what the last word may become").hide(true)).arg(words)
}

/// Prints the candidates for the last word, one a line.
pub fn run_complete(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&TABLE, matches, Level::Command)?;
    let words = all_values(matches, "words");
    let all = match candidates(&super::tepui(), &words) {
        Candidates::Words(words) => words,
        Candidates::Tasks => fetch_names(from_master(&flags, "/tasks?limit=-1"), "tasks", "id"),
        Candidates::Apps => {
            let apps = async { Marathon::from_flags(&flags).ok()?.get("/v2/apps").await.ok() };
            fetch_names(apps, "apps", "id")
        }
        Candidates::Jobs => {
            let jobs = async { Chronos::from_flags(&flags).ok()?.get("/jobs/summary").await.ok() };
            fetch_names(jobs, "jobs", "name")
        }
        Candidates::Networks => fetch_names(from_master(&flags, "/networks"), "networks", "name"),
        Candidates::Files => Vec::new(),
    };
    let typed = words.last().map_or("", String::as_str);
    let lines = all.iter().filter(|one| one.starts_with(typed)).map(|one| print::visible(one) + "\n");
    print::text(&lines.collect::<String>()).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

async fn from_master(flags: &Flags, path: &str) -> Option<Value> {
    let master = api::find_leader(&api::master(flags).ok()?).await.ok()?;
    api::get(&api::http(flags).ok()?, &master, path).await.ok()
}

/// The names in the list `all` of an answer; none if the cluster doesn't answer in time.
fn fetch_names(answer: impl Future<Output = Option<Value>>, all: &str, name: &str) -> Vec<String> {
    let answer = block_on(async { Ok(tokio::time::timeout(REQUEST_TIMEOUT, answer).await.ok().flatten()) });
    let answer = answer.ok().flatten().unwrap_or_default();
    list(&answer, all).iter().map(|one| text(one, name).to_owned()).collect()
}

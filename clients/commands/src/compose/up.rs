//! `tepui compose up`: applies the project, and without `--detach` follows its output and stops it at the end.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::{CommandError, CommandResult};
use command_line::print;
use command_line::signals::Signals;
use compose::Options;
use model::flags::invalid_flag;
use model::time::parse_duration_or_number;
use stack::Clients;
use stack::logic::planner::services::ServiceSelection;

use super::logs::{StackLogs, no_prefix_argument};
use super::project::Scope;
use super::{ps, redundant, services, services_argument, stop_timeout_argument, switch, with_clients};
use crate::logs::LogOptions;
use crate::stack::apply::{self, Decisive, Request, Wait};
use crate::stack::{PlanFlags, ServerFlags};

model::flags! {
    pub struct UpFlags {
        plan: PlanFlags,
        /// Validate and print the changes, without making them.
        dry_run: bool,
        /// Wait until the services work. After a failure, return the whole stack to its last good release.
        rollback: bool,
        /// Take over from another command that is changing the stack, instead of waiting for it.
        force_unlock: bool,
        servers: ServerFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<UpFlags>();
/// The exit code after SIGHUP. A closed terminal leaves the services running.
const HANGUP: u8 = 129;

/// Gives the boolean `--pull` the values that it has in Compose.
pub(super) fn with_pull_policy(command: Command) -> Command {
    let policies =
        PossibleValuesParser::new(["always", "missing", "policy"]).map(|when| (when == "always").to_string());
    let help = "With always, resolve the tags of the images again";
    command.mut_arg("pull", |_| {
        Arg::new("pull").long("pull").value_name("POLICY").value_parser(policies).help(help)
    })
}

pub(super) fn describe(command: Command) -> Command {
    let wait_timeout = Arg::new("wait_timeout").long("wait_timeout").value_name("DURATION");
    let exit_code_from = Arg::new("exit_code_from").long("exit_code_from").value_name("SERVICE");
    let attached = [
        switch("abort_on_container_exit", "Stop all services when one exits, and exit with its code"),
        exit_code_from.help("Stop all services when this one exits, and exit with its code"),
    ];

    with_pull_policy(command)
        .about("Create, update and start services, as `tepui apply` does")
        .after_help(
            "Without -d or --wait, the command prints the output of the services, and Ctrl-C stops them.",
        )
        .args([
            switch("detach", "Return as soon as the instances run").short('d'),
            switch("wait", "Return once the services work, and fail if they don't"),
            wait_timeout
                .value_parser(|text: &str| parse_duration_or_number(text, "secs"))
                .help("Stop waiting after this time, or this many seconds, with exit code 1"),
            switch("no_deps", "Leave out the dependencies of the named services"),
            switch("force_recreate", "Replace the instances even if nothing has changed"),
            switch("no_recreate", "Don't update services that run").conflicts_with("force_recreate"),
            switch("remove_orphans", "The same as --prune"),
            repeatable("scale", "SERVICE=NUMBER", "Number of instances of a service; repeatable"),
        ])
        .args(attached.map(|flag| flag.conflicts_with_all(["detach", "wait"])))
        .args(redundant(["no_color", "quiet_pull"]))
        .args([no_prefix_argument(), stop_timeout_argument(), services_argument()])
}

fn read_scale(matches: &ArgMatches) -> Result<BTreeMap<String, u32>, CommandError> {
    let mut counts = BTreeMap::new();
    for text in all_values(matches, "scale") {
        let pair = text.split_once('=').and_then(|(name, count)| Some((name, count.trim().parse().ok()?)));
        let (name, count) = pair.ok_or_else(|| invalid_flag("scale", &text, "expected SERVICE=NUMBER"))?;
        counts.insert(name.trim().to_owned(), count);
    }
    Ok(counts)
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let request = Request {
        selection: ServiceSelection {
            named: all_values(matches, "service"),
            no_deps: matches.get_flag("no_deps"),
            scale: read_scale(matches)?,
            recreate: matches.get_flag("force_recreate"),
            no_recreate: matches.get_flag("no_recreate"),
        },
        prune: matches.get_flag("remove_orphans"),
        rerun: true,
        uses_prebuilt: true,
        decisive: match matches.get_one::<String>("exit_code_from") {
            Some(service) => Decisive::Service(service.clone()),
            None if matches.get_flag("abort_on_container_exit") => Decisive::All,
            None => Decisive::Nobody,
        },
        wait: if matches.get_flag("wait") { Wait::Works } else { Wait::Running },
        timeout: matches.get_one::<Duration>("wait_timeout").copied().filter(|timeout| !timeout.is_zero()),
    };
    if matches.get_flag("detach") || matches.get_flag("wait") || flags.typed::<UpFlags>().dry_run.get()? {
        return apply::execute(flags, options.clone(), request);
    }

    let mut logs = StackLogs {
        scope: Scope::read(matches, options)?,
        options: LogOptions::following().merged(),
        has_prefix: !matches.get_flag("no_log_prefix"),
        ..StackLogs::default()
    };
    let decisive = match &request.decisive {
        Decisive::Service(service) => Some(Scope::select(vec![service.clone()], options)?),
        Decisive::All => Some(logs.scope.clone()),
        Decisive::Nobody => None,
    };

    if decisive.is_some() {
        // The output of an earlier failure would pass for that of this run.
        let tasks = with_clients(flags, async |clients| Ok(clients.master.tasks().await?))?;
        logs.earlier = tasks.iter().filter(|task| task.is_terminal()).map(|task| task.id.clone()).collect();
    }

    let code = apply::execute(flags, options.clone(), request)?;
    if code != ExitCode::SUCCESS {
        return Ok(code);
    }
    with_clients(flags, async |clients| attach(clients, &logs, decisive.as_ref()).await.map(ExitCode::from))
}

/// Follows the output until all services have exited, one in `decisive` has, or a signal arrives. Returns the exit code.
/// In the last two cases it stops the services first, except after a hangup without `decisive`.
async fn attach(clients: &Clients, logs: &StackLogs, decisive: Option<&Scope>) -> anyhow::Result<u8> {
    let mut signals = Signals::new()?;
    print::note("tepui: attached; Ctrl-C stops the services, Ctrl-\\ leaves them running");
    let result = async || {
        // After a failure, the next poll asks again.
        let rows = client::decoration(ps::rows(clients, decisive.unwrap_or(&logs.scope)).await)?;
        if decisive.is_none() {
            return rows.iter().all(|row| row.state == "exited").then_some(0);
        }
        let ended = rows.iter().filter_map(|row| row.last_exit);
        ended.max().map(|code| u8::try_from(code).unwrap_or(1))
    };
    let code = tokio::select! {
        code = Box::pin(logs.follow(&clients.master, result)) => match decisive {
            Some(_) => code?,
            None => return code,
        },
        code = signals.next() => code,
    };
    if code == HANGUP && decisive.is_none() {
        return Ok(code);
    }
    services::change(clients, &logs.scope, services::Change::End, false).await?;
    Ok(code)
}

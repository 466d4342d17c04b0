//! `tepui compose up`: applies the project, and without `--detach` follows its output and stops it at the end.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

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
use super::{
    boolean, ps, redundant, services, services_argument, stop_timeout_argument, switch, with_clients,
};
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
    let policies = |policy: &str| match policy {
        "always" => Ok(true.to_string()),
        "missing" | "policy" => Ok(false.to_string()),
        "never" => Err("an agent that lacks an image must pull it; leave --pull out"),
        "build" => Err("use --build"),
        _ => Err("expected always, missing or policy"),
    };
    let help = "always resolves the tags of the images again; missing and policy don't";
    command.mut_arg("pull", |_| {
        Arg::new("pull").long("pull").value_name("POLICY").value_parser(policies).help(help)
    })
}

pub(super) fn describe(command: Command) -> Command {
    let wait_timeout = Arg::new("wait_timeout").long("wait_timeout").value_name("DURATION");
    let exit_code_from = Arg::new("exit_code_from").long("exit_code_from").value_name("SERVICE");
    let attached = [
        switch("abort_on_container_exit", "Stop all services when one exits, and exit with its code"),
        switch("abort_on_container_failure", "Stop all services when one fails, and exit with its code")
            .conflicts_with_all(["abort_on_container_exit", "exit_code_from"]),
        exit_code_from.help("Stop all services when this one exits, and exit with its code"),
        repeatable("attach", "SERVICE", "Print only the output of this service; repeatable"),
        switch("attach_dependencies", "Also print the output of the named services' dependencies")
            .conflicts_with("attach"),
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
            switch("no_start", "Only create the services; `start` or `up` then runs them in order")
                .conflicts_with_all([
                    "wait",
                    "abort_on_container_exit",
                    "abort_on_container_failure",
                    "exit_code_from",
                ]),
            switch("no_deps", "Leave out the dependencies of the named services"),
            switch("force_recreate", "Replace the instances even if nothing has changed"),
            switch("no_recreate", "Don't update services that exist").conflicts_with("force_recreate"),
            switch("always_recreate_deps", "Replace the instances of the named services' dependencies")
                .conflicts_with("no_recreate"),
            switch(
                "renew_anon_volumes",
                "Like --force_recreate, and move the anonymous volumes to the trash",
            )
            .short('V')
            .conflicts_with("no_recreate"),
            switch("remove_orphans", "The same as --prune"),
            repeatable("scale", "SERVICE=NUMBER", "Number of instances of a service; repeatable"),
            repeatable("no_attach", "SERVICE", "Don't print the output of this service; repeatable"),
            switch("timestamps", "Prefix each line of output with its timestamp"),
        ])
        .args(attached.map(|flag| flag.conflicts_with_all(["detach", "wait"])))
        .args(redundant(["no_color", "quiet_build", "quiet_pull"]))
        .args(redundant(["yes"]).map(|yes| yes.short('y')))
        .arg(boolean("menu").hide(true))
        .args([no_prefix_argument(), stop_timeout_argument(), services_argument()])
}

/// Reads the argument `scale`.
pub(super) fn read_scale(matches: &ArgMatches) -> Result<BTreeMap<String, u32>, CommandError> {
    let mut counts = BTreeMap::new();
    for text in all_values(matches, "scale") {
        let pair = text.split_once('=').and_then(|(name, count)| Some((name, count.trim().parse().ok()?)));
        let (name, count) = pair.ok_or_else(|| invalid_flag("scale", &text, "expected SERVICE=NUMBER"))?;
        counts.insert(name.trim().to_owned(), count);
    }
    Ok(counts)
}

fn read_recreated_dependencies(matches: &ArgMatches, options: &Options) -> Result<Vec<String>, CommandError> {
    if !matches.get_flag("always_recreate_deps") || matches.get_flag("no_deps") {
        return Ok(Vec::new());
    }

    let scope = Scope::load(all_values(matches, "service"), options)?.with_dependencies(options)?;
    let mut services = scope.named_and_implied();
    services.retain(|name| !scope.selected.contains(name));
    Ok(services)
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let awaits_failure = matches.get_flag("abort_on_container_failure");
    let request = Request {
        selection: ServiceSelection {
            named: all_values(matches, "service"),
            no_deps: matches.get_flag("no_deps"),
            scale: read_scale(matches)?,
            recreate: matches.get_flag("force_recreate") || matches.get_flag("renew_anon_volumes"),
            renew_volumes: matches.get_flag("renew_anon_volumes"),
            recreated_dependencies: read_recreated_dependencies(matches, options)?,
            no_recreate: matches.get_flag("no_recreate"),
        },
        prune: matches.get_flag("remove_orphans"),
        rerun: true,
        only_creates: matches.get_flag("no_start"),
        uses_prebuilt: true,
        keeps_images: false,
        decisive: match matches.get_one::<String>("exit_code_from") {
            Some(service) => Decisive::Service(service.clone()),
            None if awaits_failure || matches.get_flag("abort_on_container_exit") => Decisive::All,
            None => Decisive::None,
        },
        wait: if matches.get_flag("wait") { Wait::Works } else { Wait::Running },
        timeout: matches.get_one::<Duration>("wait_timeout").copied().filter(|timeout| !timeout.is_zero()),
    };
    let is_detached = ["detach", "wait", "no_start"].iter().any(|flag| matches.get_flag(flag));
    if is_detached || flags.typed::<UpFlags>().dry_run.get()? {
        return apply::execute(flags, options.clone(), request);
    }

    let scope = Scope::load(request.selection.named.clone(), options)?.only_active();
    let mut logs = StackLogs {
        scope: read_attached(matches, options, &scope)?,
        options: LogOptions::following().merged().with_times(matches.get_flag("timestamps")),
        has_prefix: !matches.get_flag("no_log_prefix"),
        ..StackLogs::default()
    };
    let (end, watched) = match &request.decisive {
        Decisive::Service(service) => (End::FirstExit, Scope::load(vec![service.clone()], options)?),
        Decisive::All if awaits_failure => (End::FirstFailure, scope.clone()),
        Decisive::All => (End::FirstExit, scope.clone().without_steps()),
        Decisive::None => (End::LastExit, scope.clone()),
    };

    if end != End::LastExit {
        // The output of an earlier failure would pass for that of this run.
        let tasks = with_clients(flags, async |clients| Ok(clients.master.tasks().await?))?;
        logs.earlier = tasks.iter().filter(|task| task.is_terminal()).map(|task| task.id.clone()).collect();
    }

    let code = apply::execute(flags, options.clone(), request)?;
    if code != ExitCode::SUCCESS {
        return Ok(code);
    }
    with_clients(flags, async |clients| {
        attach(clients, &scope, &logs, &watched, end).await.map(ExitCode::from)
    })
}

/// The services whose output is printed.
fn read_attached(matches: &ArgMatches, options: &Options, scope: &Scope) -> Result<Scope, CommandError> {
    let named = all_values(matches, "attach");
    let mut attached = if named.is_empty() { scope.clone() } else { Scope::load(named, options)? };
    if matches.get_flag("attach_dependencies") {
        attached = attached.with_dependencies(options)?;
    }
    Ok(attached.without(&all_values(matches, "no_attach")))
}

/// What ends an attached `up`, besides a signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    LastExit,
    FirstExit,
    /// Or else the last exit.
    FirstFailure,
}

impl End {
    /// The exit code of the command, once the watched services have come to this end.
    fn code(self, rows: &[ps::Row]) -> Option<u8> {
        let highest =
            rows.iter().filter_map(|row| row.last_exit).max().map(|code| u8::try_from(code).unwrap_or(1));
        match self {
            End::FirstExit => highest,
            End::FirstFailure if highest > Some(0) => highest,
            _ => rows.iter().all(|row| row.state == "exited").then_some(0),
        }
    }
}

/// Follows the output until the `watched` services come to the `end`, or a signal arrives. Returns the exit code.
/// It stops the services in `scope` first, unless a hangup has interrupted the wait for the last exit.
async fn attach(
    clients: &Clients,
    scope: &Scope,
    logs: &StackLogs,
    watched: &Scope,
    end: End,
) -> anyhow::Result<u8> {
    let mut signals = Signals::new()?;
    print::note("tepui: attached; Ctrl-C stops the services, Ctrl-\\ leaves them running");
    // After a failure, the next poll asks again.
    let result = async || end.code(&client::decoration(ps::rows(clients, watched).await)?);
    let code = tokio::select! {
        code = Box::pin(logs.follow(&clients.master, result)) => match end {
            End::LastExit => return code,
            _ => code?,
        },
        code = signals.next() => code,
    };
    if code == HANGUP && end == End::LastExit {
        return Ok(code);
    }
    services::change(clients, scope, services::Change::End, false).await?;
    Ok(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_ends_an_attached_up_at_another_exit() {
        let row = |last_exit: Option<i32>| {
            let state = if last_exit.is_some() { "exited" } else { "running" };
            ps::Row { state, last_exit, ..ps::Row::default() }
        };

        for (exits, expected) in [
            ([None, None], [None; 3]),
            ([Some(0), None], [None, Some(0), None]),
            ([Some(7), None], [None, Some(7), Some(7)]),
            ([Some(0), Some(0)], [Some(0); 3]),
            ([Some(0), Some(7)], [Some(0), Some(7), Some(7)]),
        ] {
            let codes =
                [End::LastExit, End::FirstExit, End::FirstFailure].map(|end| end.code(&exits.map(row)));
            assert_eq!(codes, expected, "{exits:?}");
        }
    }
}

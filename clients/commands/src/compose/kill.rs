//! `tepui compose kill`: sends a signal to all replicas of services, as `tepui task kill` does for one task.

use std::process::ExitCode;

use anyhow::ensure;
use clap::{Arg, ArgMatches, Command};
use client::{Master, Task};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use command_line::print::{self, visible};
use compose::Options;
use futures_util::future::join_all;
use model::overview::STOP_TIMEOUT_PARAMETER;
use stack::read::outages::Unconfirmed;
use stack::rollout::stopping::begin_stops;
use stack::rollout::watch;
use stack::{Clients, MAX_PARALLEL};

use super::project::Scope;
use super::replica::replicas;
use super::services::{self, Change, Services};
use super::{services_argument, switch, with_clients};
use crate::task::kill::{FATAL_SIGNALS, SIGKILL, send_signal, signal};
use crate::task::{Ended, find_launched};

pub(super) use super::services::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    let signal = Arg::new("signal").long("signal").short('s').value_name("SIGNAL").default_value("KILL");
    command
        .about("Kill services, or send them a signal")
        .after_help("After KILL or TERM, a service stays stopped until `tepui compose start` or `up`.")
        .arg(switch(
            "remove_orphans",
            "Also kill services that are in an inactive profile, or not in the files",
        ))
        .args([signal.help("Name or number of the signal"), services_argument()])
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let signal = signal(matches.get_one::<String>("signal").map_or("", String::as_str))?;
    let mut scope = Scope::read(matches, options)?;
    if !matches.get_flag("remove_orphans") {
        scope = scope.only_active();
    }

    if FATAL_SIGNALS.contains(&signal) {
        return services::run(flags, &scope, Change::Kill(signal));
    }
    with_clients(flags, async |clients| {
        scope.check_origin(&clients.master).await?;
        let tasks = clients.master.tasks().await?;
        let failures = signal_all(&clients.master, &scope, &tasks, signal).await;
        scope.warn_about_outdated_files(&clients.master, &tasks).await;
        check_delivery(&scope.stack, failures)
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Scales services to 0 and kills them, since Docker doesn't restart a container that its user has killed.
pub(super) async fn stop(
    clients: &Clients,
    scope: &Scope,
    services: &Services,
    signal: u32,
) -> anyhow::Result<()> {
    let tasks = clients.master.tasks().await?;

    // Scaling comes first: Marathon would replace a replica that it finds dead.
    let mut stopping = Vec::new();
    for tier in services::tiers(&services.apps).into_iter().rev() {
        stopping.extend(begin_stops(&clients.marathon, &tier, &stop_query(signal)).await?);
    }

    // This also reaches the runs of jobs, and the replicas that are draining or were already stopping.
    let failures = signal_all(&clients.master, scope, &tasks, signal).await;
    services::stop_jobs(clients, services).await?;

    // A replica that didn't get the signal may take its whole grace period.
    if failures == 0 {
        watch::stopped(&clients.marathon, &scope.stack, stopping).await?;
    }
    let unconfirmed = Box::pin(Unconfirmed::fetch(&clients.marathon, &clients.master)).await?;
    let checks = services.definitions().map(|workload| unconfirmed.check_stop(&workload));
    services::fail_with(
        checks.chain([check_delivery(&scope.stack, failures)]).filter_map(Result::err).collect(),
    )
}

/// The parameters with which Marathon ends an app's replicas as this signal does.
fn stop_query(signal: u32) -> String {
    let timeout = if signal == SIGKILL { format!("&{STOP_TIMEOUT_PARAMETER}=0") } else { String::new() };
    format!("{}{timeout}", services::QUERY)
}

/// Sends the signal to each replica, and returns the number of those that didn't get it.
async fn signal_all(master: &Master, scope: &Scope, tasks: &[Task], signal: u32) -> usize {
    let mut named_replicas: Vec<(String, &Task)> = Vec::new();
    for (service, service_tasks) in scope.tasks(tasks) {
        for (number, task) in replicas(&service_tasks) {
            named_replicas.push((format!("{}-{number}", visible(&service)), task));
        }
    }
    if named_replicas.is_empty() {
        print::note(format_args!("{}: nothing to kill", scope.stack));
    }

    let send = async |task: &Task| send_signal(&find_launched(master, &task.id).await?, signal).await;
    let mut failures = 0;
    for batch in named_replicas.chunks(MAX_PARALLEL) {
        let results = join_all(batch.iter().map(|(_, task)| Box::pin(send(task)))).await;
        for ((name, _), result) in batch.iter().zip(results) {
            match result {
                Err(error) if is_failure(&error, signal) => {
                    failures += 1;
                    print::note(format_args!("tepui: {name}: {error:#}"));
                }
                _ => print::note(format_args!("{name}: signal {signal} sent")),
            }
        }
    }
    failures
}

/// A fatal signal may have reached a replica already, through Marathon or the owner of its network.
fn is_failure(error: &anyhow::Error, signal: u32) -> bool {
    !(error.is::<Ended>() && FATAL_SIGNALS.contains(&signal))
}

fn check_delivery(stack: &str, failures: usize) -> anyhow::Result<()> {
    ensure!(
        failures == 0,
        "{failures} of the replicas didn't get the signal; see `tepui compose -p {stack} ps -a`"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn a_replica_that_has_ended_is_killed() {
        let ended = anyhow!(Ended(String::new()));
        assert!(!is_failure(&ended, SIGKILL));
        assert!(is_failure(&ended, 1) && is_failure(&anyhow!("connection refused"), SIGKILL));
    }

    #[test]
    fn only_sigkill_skips_the_grace_period() {
        assert!(stop_query(SIGKILL).ends_with("&stopTimeoutMillis=0"));
        assert_eq!(stop_query(15), services::QUERY);
    }
}

//! `tepui compose logs`: prints the output of a stack's services, each line after the name of its replica.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use anyhow::{bail, ensure};
use api::stored_logs::{LogQuery, StoredTask};
use clap::{ArgMatches, Command};
use client::stored_logs::{StoredLogs, TaskOnAgent};
use client::{Master, Task};
use command_line::connection::{self, Connection, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use command_line::print::{self, visible};
use compose::Options;
use stack::read::access::require_role;

use super::project::Scope;
use super::replica::{former_index, index_argument, is_stand_in, replicas};
use super::services::Services;
use super::{earlier_logs, redundant, services_argument, switch};
use crate::logs::follow::{End, Source, follow, print_each};
use crate::logs::{self, LogOptions, stored};
use crate::stack::connect;
use crate::task::logs::source;

model::flags! {
    pub struct LogsFlags {
        master: connection::MasterFlag,
        marathon: connection::MarathonFlag,
        chronos: connection::ChronosFlag,
        logs: logs::LogFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<LogsFlags>();

pub(super) fn describe(command: Command) -> Command {
    logs::describe(command)
        .about("Print the output of services")
        .after_help(
            "Without --tail, this includes up to 10 earlier instances since a service was last changed. With --since, \
             --until or --grep, it includes all instances whose logs are stored.",
        )
        .arg(no_prefix_argument())
        .arg(index_argument().requires("service").conflicts_with_all(["since", "until", "grep"]))
        .args(redundant(["no_color"]))
        .arg(services_argument())
}

pub(super) fn no_prefix_argument() -> clap::Arg {
    switch("no_log_prefix", "Don't begin lines with the service's name")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let mut logs = StackLogs {
        scope: Scope::read(matches, options)?,
        options: LogOptions::read(flags)?.merged(),
        has_prefix: !matches.get_flag("no_log_prefix"),
        index: matches.get_one::<u16>("index").copied().map(usize::from),
        ..StackLogs::default()
    };
    let marathon = Connection::new(flags).marathon();

    with_master(flags, async |master| {
        logs.scope.check_origin(&master).await?;
        if logs.options.is_search() {
            let query = LogQuery { stack: Some(logs.scope.stack.clone()), ..LogQuery::default() };
            let is_selected = |task: &StoredTask| logs.scope.has(&logs.scope.name_of(&task.service()));
            let found = stored::find(&master, query, &logs.options, &is_selected).await?;
            Box::pin(check_scope(flags, &master, &logs.scope, &found.tasks)).await?;
            return Box::pin(logs.print_stored(&master, &found)).await;
        }

        Box::pin(check_scope(flags, &master, &logs.scope, &[])).await?;
        // `--tail` applies to each instance, so earlier instances are included only without it.
        if !logs.options.has_tail()
            && let Ok(marathon) = marathon
        {
            logs.earlier = Box::pin(earlier_logs::find(&marathon, &master, &logs.scope)).await?;
        }
        Box::pin(logs.print(&master)).await
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Fails if the user has no role for the stack, or names a service that it lacks. Both would look like empty logs.
/// `stored` are the instances that a search has found.
async fn check_scope(
    flags: &Flags,
    master: &Master,
    scope: &Scope,
    stored: &[TaskOnAgent],
) -> anyhow::Result<()> {
    let tasks = master.tasks().await?;
    let started = started_services(scope, &tasks, stored);
    if started.is_empty() {
        Box::pin(require_role(master, &scope.stack)).await?;
    }

    // With files, the names were checked when the project was loaded.
    if scope.has_files() || (!started.is_empty() && scope.selected.iter().all(|name| started.contains(name)))
    {
        return Ok(());
    }

    // Logs stay readable while a scheduler is down.
    let Some(known) = client::decoration(Box::pin(known_services(flags, master, scope, &tasks)).await) else {
        return Ok(());
    };
    if known.is_empty() {
        // As in Docker Compose, a project that isn't up is not an error.
        print::note(format_args!(
            "{}: not deployed; `tepui compose ls` lists the stacks, and -p selects one",
            visible(&scope.stack)
        ));
    } else if let Some(unknown) = scope.selected.iter().find(|name| !known.contains(*name)) {
        let names = Vec::from_iter(known).join(", ");
        bail!(visible(&format!("no service '{unknown}'; the stack {} has: {names}", scope.stack)));
    }
    Ok(())
}

/// The names of the selected services that have one of these tasks, and of the services of the `stored` instances.
fn started_services(scope: &Scope, tasks: &[Task], stored: &[TaskOnAgent]) -> BTreeSet<String> {
    let stored_names = stored.iter().map(|found| scope.name_of(&found.task.service()));
    scope.tasks(tasks).into_keys().chain(stored_names).collect()
}

/// The names of all services that the stack has, or has logs of from any time.
async fn known_services(
    flags: &Flags,
    master: &Master,
    scope: &Scope,
    tasks: &[Task],
) -> anyhow::Result<BTreeSet<String>> {
    let mut whole_stack = scope.clone();
    whole_stack.selected.clear();
    let clients = Box::pin(connect(flags)).await.map_err(|_| anyhow::anyhow!("no scheduler answers"))?;
    let mut names = Box::pin(Services::fetch(&clients, &whole_stack)).await?.names(&whole_stack);
    let query = LogQuery { stack: Some(scope.stack.clone()), ..LogQuery::default() };
    let found = stored::find(master, query, &LogOptions::default(), &|_| true).await?;
    names.extend(started_services(&whole_stack, tasks, &found.tasks));
    Ok(names)
}

#[derive(Default)]
pub(crate) struct StackLogs {
    pub scope: Scope,
    pub options: LogOptions,
    pub has_prefix: bool,
    /// The only replica whose output is printed.
    pub index: Option<usize>,
    /// The ids of terminated tasks that `print` prints first, and `follow` leaves out.
    pub earlier: BTreeSet<String>,
}

/// A task that has a container.
struct Started<'a> {
    task: &'a Task,
    prefix: Option<String>,
    /// Whether it is printed even if it began before the command.
    is_current: bool,
}

impl Started<'_> {
    fn source(&self, master: &Master, options: &LogOptions) -> Source {
        source(master, self.task, !self.task.is_terminal(), options.clone(), self.prefix.clone())
    }
}

/// The replica number of each task, by its id. `tasks` begins with the last that ended. Those that aren't `running` get
/// the lowest number that was free in their time, so that the lines of instances that ran together can be told apart.
fn replica_numbers(tasks: &[TaskOnAgent], running: &BTreeMap<&str, usize>) -> BTreeMap<String, usize> {
    let mut numbers = BTreeMap::new();
    // For each service and number, the time from which later instances have that number.
    let mut services = BTreeMap::<String, BTreeMap<usize, i64>>::new();
    for TaskOnAgent { task, .. } in tasks {
        let taken = services.entry(task.service()).or_default();
        let is_free = |number: &usize| taken.get(number).is_none_or(|since| task.latest_output() <= *since);
        let free_number = (1..=taken.len()).find(is_free).unwrap_or(taken.len() + 1);
        let number = running.get(task.id.as_str()).copied().unwrap_or(free_number);
        // The start of a task without a checkpoint is unknown.
        taken.insert(number, if task.started > 0 { task.started } else { task.ended.unwrap_or(0) });
        numbers.insert(task.id.clone(), number);
    }
    numbers
}

/// The name by which `ps` lists a task.
fn replica_name(service: &str, task: &Task, number: usize) -> String {
    let service = visible(service);
    if is_stand_in(task) { format!("{service}-stand-in") } else { format!("{service}-{number}") }
}

impl StackLogs {
    /// The selected services' tasks that have a container, each with a line prefix such as `web-1 | `.
    fn started<'a>(&self, all_tasks: &'a [Task]) -> Vec<Started<'a>> {
        let services = self.scope.tasks(all_tasks);
        let width = services.keys().map(|name| name.len() + "-1 ".len()).max().unwrap_or_default();
        let mut started = Vec::new();
        for (service, tasks) in &services {
            let active = replicas(tasks);
            let tasks = earlier_logs::without_failed_starts(tasks);
            // The last terminated task counts as current if it failed or no replica runs, unless `earlier` has it already.
            let last_terminated = tasks.iter().rfind(|task| task.is_terminal());
            let current_terminated = last_terminated.filter(|task| {
                (active.is_empty() || task.state == "TASK_FAILED") && !self.earlier.contains(&task.id)
            });
            for &task in tasks.iter().filter(|task| task.container_id().is_some()) {
                let index = active.iter().find(|(_, replica)| replica.id == task.id).map(|(index, _)| *index);
                let number = index.unwrap_or_else(|| former_index(task, &tasks));
                if self.index.is_some_and(|wanted| wanted != number) {
                    continue;
                }

                let name = replica_name(service, task, number);
                let is_current = index.is_some()
                    || (is_stand_in(task) && !task.is_terminal())
                    || current_terminated.is_some_and(|current| current.id == task.id);
                let prefix = self.has_prefix.then(|| format!("{name:width$} | "));
                started.push(Started { task, prefix, is_current });
            }
        }

        // The instances that they stand in for don't answer.
        started.sort_by_key(|started| !is_stand_in(started.task));
        started
    }

    /// Prints the output of these stored instances, and then follows the current ones if that is wanted.
    pub async fn print_stored(&self, master: &Master, found: &StoredLogs) -> anyhow::Result<()> {
        let all_tasks = master.tasks().await?;
        let mut running = BTreeMap::<&str, usize>::new();
        for tasks in self.scope.tasks(&all_tasks).into_values() {
            for (index, task) in replicas(&tasks) {
                running.insert(&task.id, index);
            }
        }

        let numbers = replica_numbers(&found.tasks, &running);
        let name = |task: &StoredTask| {
            let number = numbers.get(&task.id).copied().unwrap_or(1);
            format!("{}-{number}", visible(&self.scope.name_of(&task.service())))
        };
        let width = found.tasks.iter().map(|found| name(&found.task).len() + 1).max().unwrap_or_default();
        let prefix = |task: &StoredTask| {
            if self.has_prefix { format!("{:width$} | ", name(task)) } else { String::new() }
        };

        if found.tasks.is_empty() && running.is_empty() {
            print::note(format_args!(
                "{0}: no stored instance was found; see `tepui compose -p {0} ps -a`",
                self.scope.stack
            ));
        }
        let options = Box::pin(stored::print(master, found, &self.options, &prefix)).await?;
        if !options.follows {
            return Ok(());
        }

        let rest = StackLogs {
            scope: self.scope.clone(),
            options,
            has_prefix: self.has_prefix,
            ..StackLogs::default()
        };
        rest.follow(master, async || rest.options.is_over().then_some(())).await
    }

    /// Prints the `earlier` tasks, and then the current ones: their existing output, or continuously with `--follow`.
    pub async fn print(&self, master: &Master) -> anyhow::Result<()> {
        let tasks = master.tasks().await?;
        let started = self.started(&tasks);
        let earlier = started.iter().filter(|started| self.earlier.contains(&started.task.id));
        print_each(earlier.map(|started| started.source(master, &self.options)).collect()).await?;

        if started.is_empty()
            && let Some(why) = self.scope.describe_stand_in()
        {
            print::note(why);
            return Ok(());
        }
        if self.options.follows {
            return self.follow(master, async || None).await;
        }
        if started.is_empty() {
            print::note(format_args!(
                "{0}: nothing has started; see `tepui compose -p {0} ps -a`",
                self.scope.stack
            ));
        }

        let current = started.iter().filter(|started| started.is_current);
        let unreadable_count =
            print_each(current.map(|started| started.source(master, &self.options)).collect()).await?;
        ensure!(unreadable_count == 0, "the output of {unreadable_count} of the instances can't be read");
        Ok(())
    }

    /// Prints the output of present and future tasks until `result`, which is called at each poll, returns a value.
    pub async fn follow<T>(&self, master: &Master, result: impl AsyncFn() -> Option<T>) -> anyhow::Result<T> {
        let (mut options, mut skipped) = (self.options.clone(), None::<BTreeSet<String>>);
        follow(async || {
            let end = match result().await {
                Some(value) => End::Now(value),
                None => End::Later,
            };
            let tasks = master.tasks().await?;
            let mut started = self.started(&tasks);

            // A task that starts after the first poll is always printed, from its beginning.
            let skipped = skipped.get_or_insert_with(|| {
                let past = started.iter().filter(|past| !past.is_current && !options.resumes(&past.task.id));
                past.map(|past| past.task.id.clone()).collect()
            });
            started.retain(|started| !skipped.contains(&started.task.id));
            let sources = started.iter().map(|started| started.source(master, &options)).collect();
            options = options.clone().whole();
            Ok((sources, end))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn failed_starts_do_not_hide_the_last_output() {
        let tasks: Vec<Task> = client::view(&serde_json::json!([
            {"id": "ran", "state": "TASK_FAILED", "statuses": [{"state": "TASK_RUNNING"}]},
            {"id": "refused", "state": "TASK_FAILED"},
            {"id": "next", "state": "TASK_STAGING"},
        ]));
        let shown = |tasks: &[Task]| -> Vec<String> {
            let tasks: Vec<&Task> = tasks.iter().collect();
            earlier_logs::without_failed_starts(&tasks).iter().map(|task| task.id.clone()).collect()
        };
        assert_eq!(shown(&tasks), ["ran", "next"]);
        assert_eq!(shown(&tasks[1..]), ["refused", "next"]);
    }

    #[test]
    fn instances_share_a_number_unless_they_ran_together() {
        let tasks = [
            ("ct:1:0:web:running", 30, None),
            ("ct:1:0:seed:other", 30, Some(40)),
            ("ct:1:0:web:replaced", 20, Some(35)),
            ("ct:1:0:web:crashed", 10, Some(15)),
        ]
        .map(|(id, started, ended)| TaskOnAgent {
            task: StoredTask { id: id.to_owned(), started, ended, ..StoredTask::default() },
            agent: Arc::default(),
        });
        let numbers = |running_number: usize| {
            let by_id = replica_numbers(&tasks, &BTreeMap::from([("ct:1:0:web:running", running_number)]));
            tasks.each_ref().map(|found| by_id[&found.task.id])
        };
        assert_eq!(numbers(1), [1, 1, 2, 1]);
        assert_eq!(numbers(2), [2, 1, 1, 1]);
    }
}

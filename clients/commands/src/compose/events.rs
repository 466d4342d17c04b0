//! `tepui compose events`: prints the changes in the states of a project's tasks, in Docker's terms.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Command};
use client::stack_apps::replica_name;
use client::{Master, Outage, Task};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags, JsonFlag};
use command_line::invocation::CommandResult;
use command_line::print::{self, visible};
use compose::Options;
use jiff::Timestamp;
use model::image_pull::unpinned;
use serde_json::json;
use stack::read::access::require_role;

use super::project::Scope;
use super::replica::replicas;
use super::services_argument;
use crate::logs::{now_millis, read_time};
use crate::run::outcome::parse_code;

model::flags! {
    pub struct EventsFlags {
        /// Begin with the events since this time: 10m for the last ten minutes, or a time such as 2026-01-31T08:00:00Z.
        since: Option<String>,
        /// End at this time, in the same format as --since.
        until: Option<String>,
        output: JsonFlag,
        master: connection::MasterFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<EventsFlags>();

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DIE: &str = "die";

struct Event {
    time: Timestamp,
    action: &'static str,
    service: String,
    id: String,
    attributes: BTreeMap<&'static str, String>,
}

impl Event {
    fn line(&self, as_json: bool) -> String {
        let Event { time, action, service, id, attributes } = self;
        if as_json {
            let time = time.to_string();
            return json!({
                "time": time, "type": "container", "service": service, "id": id, "action": action, "attributes": attributes,
            })
            .to_string();
        }

        let attributes =
            Vec::from_iter(attributes.iter().map(|(key, value)| format!("{key}={value}"))).join(", ");
        visible(&format!("{} container {action} {id} ({attributes})", time.strftime("%Y-%m-%d %H:%M:%S%.6f")))
    }
}

/// Docker's actions for the statuses of a task, in their order. The master keeps only the last change of health.
fn actions(task: &Task) -> Vec<(&'static str, Option<f64>)> {
    let Some(first) = task.statuses.first() else { return Vec::new() };
    let mut actions = vec![("create", first.timestamp)];

    if let Some(running) = task.statuses.iter().rfind(|status| status.state == "TASK_RUNNING") {
        // A change of health replaces the time at which the task began to run.
        actions.push(("start", if running.healthy.is_some() { first.timestamp } else { running.timestamp }));
        if let Some(is_healthy) = running.healthy {
            let action = if is_healthy { "health_status: healthy" } else { "health_status: unhealthy" };
            actions.push((action, running.timestamp));
        }
    }
    if let Some(killing) = task.statuses.iter().find(|status| status.state == "TASK_KILLING") {
        actions.push(("kill", killing.timestamp));
    }

    if task.is_terminal() {
        let end = task.statuses.last().and_then(|status| status.timestamp);
        actions.push((DIE, end));
        if task.state == "TASK_KILLED" {
            actions.push(("stop", end));
        }
    }
    actions
}

/// What the last poll has shown of a task.
struct Known {
    name: String,
    actions: BTreeSet<&'static str>,
}

/// Finds the events that earlier polls haven't shown.
#[derive(Default)]
struct Watch(BTreeMap<String, Known>);

impl Watch {
    fn observe(&mut self, scope: &Scope, tasks: &[Task]) -> Vec<Event> {
        let mut events = Vec::new();
        for (service, tasks) in scope.tasks(tasks) {
            let active = replicas(&tasks);
            for task in tasks {
                let known = self.0.entry(task.id.clone()).or_insert_with(|| {
                    let index =
                        active.iter().find(|(_, replica)| replica.id == task.id).map(|(index, _)| *index);
                    Known { name: replica_name(&service, index.unwrap_or(1)), actions: BTreeSet::new() }
                });

                let actions = actions(task);
                for &(action, seconds) in actions.iter().filter(|(action, _)| !known.actions.contains(action))
                {
                    let time =
                        seconds.and_then(|seconds| Timestamp::from_microsecond((seconds * 1e6) as i64).ok());
                    events.push(Event {
                        time: time.unwrap_or_else(Timestamp::now),
                        action,
                        service: service.clone(),
                        id: task.id.clone(),
                        attributes: [
                            ("image", unpinned(task.image()).to_owned()),
                            ("name", known.name.clone()),
                        ]
                        .into(),
                    });
                }
                known.actions = actions.into_iter().map(|(action, _)| action).collect();
            }
        }
        events.sort_by_key(|event| event.time);
        events
    }
}

/// Adds the exit codes to the `die` events. They are in the messages of statuses, which the list of tasks lacks.
async fn add_exit_codes(master: &Master, events: &mut [Event]) -> anyhow::Result<()> {
    if events.iter().all(|event| event.action != DIE) {
        return Ok(());
    }

    let listed = Box::pin(master.state()).await?.get_tasks.unwrap_or_default();
    for event in events.iter_mut().filter(|event| event.action == DIE) {
        let task =
            listed.tasks.iter().chain(&listed.completed_tasks).find(|task| task.task_id.value == event.id);
        if let Some(code) = task.and_then(|task| parse_code(task.statuses.last()?.message())) {
            event.attributes.insert("exitCode", code.to_string());
        }
    }
    Ok(())
}

pub(super) fn describe(command: Command) -> Command {
    command.about("Follow the starts, exits and health of the services' instances").arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let EventsFlags { since, until, .. } = flags.typed();
    let since = read_time(&since, now_millis())?;
    let until = read_time(&until, now_millis())?;
    let period = since.unwrap_or(i64::MIN)..=until.unwrap_or(i64::MAX);
    let as_json = flags.json()?;
    let scope = Scope::read(matches, options)?;

    with_master(flags, async |master| {
        scope.check_origin(&master).await?;
        let mut tasks = master.tasks().await?;
        if scope.tasks(&tasks).is_empty() {
            Box::pin(require_role(&master, &scope.stack)).await?;
        }

        let mut watch = Watch::default();
        if since.is_none() && until.is_none() {
            watch.observe(&scope, &tasks);
        }

        let mut outage = Outage::default();
        loop {
            let mut events = watch.observe(&scope, &tasks);
            events.retain(|event| period.contains(&event.time.as_millisecond()));
            add_exit_codes(&master, &mut events).await?;
            for event in events {
                print::line(&event.line(as_json))?;
            }
            if now_millis() > *period.end() {
                return Ok(ExitCode::SUCCESS);
            }

            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(newer) = outage.tolerate(master.tasks().await)? {
                tasks = newer;
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use compose::stack::LABEL;
    use serde_json::Value;

    use super::*;

    #[test]
    fn each_change_of_a_task_is_reported_once() {
        let scope = Scope::of_stack("shop");
        let mut watch = Watch::default();
        let mut observe = |state: &str, healthy: Value| {
            let task = json!({
                "id": "shop_web.2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58", "state": state,
                "labels": [{"key": LABEL, "value": "shop"}],
                "statuses": [{"state": "TASK_RUNNING", "timestamp": 1.5, "healthy": healthy}],
            });
            let events = watch.observe(&scope, &[client::view(&task)]);
            Vec::from_iter(events.iter().map(|event| event.action)).join(", ")
        };

        assert_eq!(observe("TASK_RUNNING", Value::Null), "create, start");
        assert_eq!(observe("TASK_RUNNING", Value::Null), "");
        assert_eq!(observe("TASK_RUNNING", json!(true)), "health_status: healthy");
        assert_eq!(observe("TASK_RUNNING", json!(false)), "health_status: unhealthy");
        assert_eq!(observe("TASK_RUNNING", json!(true)), "health_status: healthy");
        assert_eq!(observe("TASK_KILLED", json!(true)), "die, stop");
    }
}

//! `tepui task stop`: stops tasks, and with a task of `tepui run --detach` its framework.

use std::process::ExitCode;

use anyhow::bail;
use api::{InstanceId, PathId};
use clap::{ArgMatches, Command};
use client::{FrameworkList, Master, Task, has_label};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, failed};
use command_line::print;
use sdk::http::HttpRequest;
use serde_json::json;

use super::find::find_all;
use super::kill::send_signal;
use super::{find, find_launched, task_argument};
use crate::run::detached;

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

/// SIGKILL follows after the task's grace period.
const SIGTERM: u32 = 15;
const FORM_TYPE: &str = "application/x-www-form-urlencoded";

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Stop tasks, and wait until they have exited")
        .after_help(
            "A task gets SIGTERM, and after its grace period SIGKILL. Prints the id of each task. Instances of apps are \
             replaced; `tepui app delete` removes an app. Exit code: 1 if a task could not be stopped.",
        )
        .arg(task_argument().num_args(1..))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let targets = all_values(matches, "task");

    let (ids, has_failed) = with_master(flags, async |master| {
        let (mut ids, mut has_failed) = (Vec::new(), false);
        for task in &targets {
            match stop(&master, task).await {
                Ok(id) => {
                    if !as_json {
                        print::line(&print::visible(&id))?;
                    }
                    ids.push(id);
                }
                // If a task has just exited, the others are stopped all the same.
                Err(error) => {
                    print::note(format_args!("tepui: {error:#}"));
                    has_failed = true;
                }
            }
        }
        Ok((ids, has_failed))
    })?;

    if as_json {
        print::json(&json!({ "stopped": ids })).map_err(failed)?;
    }
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Stops a task and returns its id.
pub(crate) async fn stop(master: &Master, target: &str) -> anyhow::Result<String> {
    let tasks = master.tasks().await?;
    if let Some(app) = app_of(&find_all(&tasks, target)?) {
        bail!(
            "'{target}' is the app {app} with several instances: `tepui app scale {app} 0` stops all of \
             them, `tepui app delete {app}` also deletes the app, and `tepui stop ID` stops one, which is \
             replaced"
        );
    }

    let task = find(&tasks, target)?;
    let (id, has_ended) = (task.id.clone(), task.is_terminal());
    let is_detached =
        has_label(&task.labels, detached::LABEL) || is_framework_detached(master, &task.framework_id).await?;
    if has_ended && !is_detached {
        bail!("task {id} has ended: {}", task.state);
    }

    // A detached task without a container needs no signal, since tearing down its framework stops it.
    if !has_ended && (task.container_id().is_some() || !is_detached) {
        let running = find_launched(master, &id).await?;
        send_signal(&running, SIGTERM).await?;
        running.containers().wait(running.container).await?;
    }

    if is_detached {
        let had_framework = tear_down(master, &task.framework_id).await?;
        if has_ended && !had_framework {
            bail!("task {id} has ended: {}", task.state);
        }
    } else if let Some(instance) = InstanceId::of_task(&id) {
        let app = instance.app;
        print::note(format_args!(
            "tepui: the app {app} will start a replacement; `tepui app delete {app}` deletes the app"
        ));
    }
    Ok(id)
}

/// The app, if these tasks are several instances of one.
fn app_of(tasks: &[&Task]) -> Option<PathId> {
    let mut apps = tasks.iter().map(|task| InstanceId::of_task(&task.id).map(|instance| instance.app));
    let first = apps.next()??;
    (tasks.len() > 1 && apps.all(|app| app.as_ref() == Some(&first))).then_some(first)
}

async fn is_framework_detached(master: &Master, id: &str) -> anyhow::Result<bool> {
    let list: FrameworkList = master.get(&format!("/frameworks?framework_id={}", client::escape(id))).await?;
    Ok(list
        .frameworks
        .iter()
        .any(|framework| framework.id == id && has_label(&framework.labels, detached::LABEL)))
}

/// Tears down a framework that has no scheduler to do it. Returns false if there was none.
async fn tear_down(master: &Master, framework: &str) -> anyhow::Result<bool> {
    let form = format!("frameworkId={}", client::escape(framework));
    let request = HttpRequest::post("/teardown", FORM_TYPE, form.into());
    let reply = master.request(&request).await?;
    // Mesos: 400 is the response to an unknown id.
    let is_unknown = reply.status.as_u16() == 400;
    if !reply.status.is_success() && !is_unknown {
        bail!("the master did not tear down the framework {framework}: {} {}", reply.status, reply.message());
    }
    Ok(!is_unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_of_one_app_resolve_to_that_app() {
        let uuid = |last: u8| format!("2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a5{last}");
        let task = |id: String| Task { id, ..Task::default() };
        let tasks = [
            task(format!("shop_web.{}", uuid(1))),
            task(format!("shop_web.{}", uuid(2))),
            task("web-1".into()),
        ];
        let [first, second, other] = &tasks;
        assert_eq!(app_of(&[first, second]), Some(PathId::new("/shop/web")));
        assert_eq!((app_of(&[first]), app_of(&[first, other]), app_of(&[other, other])), (None, None, None));
    }
}

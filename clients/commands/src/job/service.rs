//! For scripts of earlier versions: a Compose service with `restart: "no"` was the job `STACK-SERVICE`, and is an app now.
//! `job logs` and `job run` still find it by that name, unless a job has it.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::labels::RESTART_LABEL;
use api::{ErrorCode, InstanceId, JobName, PathId};
use client::stack_apps::{StackApps, start_change};
use client::{App, Error, Marathon, Masters, Outage, app_path};
use command_line::connection::{ChronosFlag, Connection, MarathonFlag};
use command_line::flags::Flags;
use command_line::print::{self, visible};
use compose::stack::LABEL;
use compose::translate::ids;
use http::Method;
use serde_json::{Value, json};

use crate::logs::LogOptions;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The app of such a service.
pub(super) struct OneShotService {
    marathon: Marathon,
    id: PathId,
}

/// Whether the app is a Compose service with `restart: "no"` whose job name, `STACK-SERVICE`, is `job`.
fn has_job_name(app: &App, job: &JobName) -> bool {
    let label = |key: &str| app.labels.get(key).and_then(Value::as_str);
    let (Some(stack), Some("no")) = (label(LABEL), label(RESTART_LABEL)) else { return false };
    let [id, name] = ids(stack, app.id.rsplit('/').next().unwrap_or_default());
    id == app.id && name == job.as_str()
}

fn has_finished(app: &App) -> bool {
    app.progress.finished >= app.instances
}

impl OneShotService {
    pub fn stack(&self) -> &str {
        self.id.as_str().trim_start_matches('/').rsplit_once('/').unwrap_or_default().0
    }

    /// Finds the service after Chronos has refused a request for the job. Without one, that `refusal` is the error.
    /// `name` is what the user has called it.
    pub async fn find(
        flags: &Flags,
        job: &JobName,
        name: &str,
        refusal: Error,
    ) -> anyhow::Result<OneShotService> {
        // The default Marathon may belong to another cluster than a Chronos that was named.
        let is_other_cluster = flags.typed::<ChronosFlag>().chronos.is_given()
            && !flags.typed::<MarathonFlag>().marathon.is_given();
        if is_other_cluster || !matches!(refusal, Error::Refused { code: Some(ErrorCode::JobNotFound), .. }) {
            return Err(refusal.into());
        }
        let Ok(marathon) = Connection::new(flags).marathon() else { return Err(refusal.into()) };
        let Ok(StackApps { mut apps }) = marathon.get(StackApps::PATH).await else {
            return Err(refusal.into());
        };
        apps.retain(|app| has_job_name(app, job));
        match &apps[..] {
            [] if name == job.as_str() => Err(refusal.into()),
            [] => bail!(
                "the service {name} is not a job: it is long-running, or isn't deployed; see `tepui compose ps -a`"
            ),
            [app] => Ok(OneShotService { marathon, id: PathId::new(&app.id) }),
            [first, other, ..] => bail!(
                "{job} may be {} or {}; use `tepui app logs` or `tepui app restart`",
                visible(&first.id),
                visible(&other.id)
            ),
        }
    }

    /// Prints the output of the task with the id `task_id`, or without an id of the last one. A search covers all of them.
    pub async fn print_logs(
        &self,
        masters: Option<Masters>,
        options: LogOptions,
        task_id: Option<&str>,
    ) -> anyhow::Result<()> {
        let id = &self.id;
        let master = self.marathon.registration(masters).await?.master;
        if options.is_search() && task_id.is_none() {
            return crate::task::logs::print(&master, options, id.as_str()).await;
        }

        let tasks = master.tasks().await?;
        let mut service_tasks = tasks
            .iter()
            .filter(|task| InstanceId::of_task(&task.id).is_some_and(|instance| instance.app == *id));
        let task = service_tasks
            .rfind(|task| task_id.is_none_or(|task_id| task.id == task_id))
            .with_context(|| match task_id {
                Some(task) => {
                    format!("{id} had no task '{}'; `tepui ps -a` lists the last ones", visible(task))
                }
                None => format!("{id} has not started yet; `tepui app explain {id}` says why"),
            })?;
        crate::task::logs::print(&master, options, &task.id).await
    }

    /// Starts another run, and returns the app's version for it. As with a job, a run in progress is never interrupted:
    /// the new one follows it if the caller `waits`.
    pub async fn start(&self, waits: bool) -> anyhow::Result<String> {
        let id = &self.id;
        // Fetches the app as it is now, tolerating an outage of Marathon.
        let mut app = self.wait_until(&|_| true).await?;
        if !has_finished(&app) {
            ensure!(waits, "{id} has not finished; leave out --no-wait to run it again afterwards");
            print::note(format_args!("{id}: waits for the current run"));
            app = self.wait_until(&has_finished).await?;
        }
        let path = app_path(id);
        let accepted = if let Some(change) = start_change(&app) {
            self.marathon.send(Method::PUT, &format!("{path}?force=true"), Some(&change)).await?
        } else {
            ensure!(app.instances > 0, "{id} is scaled to 0; `tepui app scale {id} 1` runs it");
            self.marathon.send(Method::POST, &format!("{path}/restart?force=true"), None).await?
        };
        Ok(accepted.version)
    }

    /// Waits for the run of this version, and returns it in the form of Chronos' history.
    pub async fn wait_for_end(&self, version: &str) -> anyhow::Result<Value> {
        let app = self.wait_until(&|app| app.version.as_str() >= version && has_finished(app)).await?;
        ensure!(app.instances > 0, "{} was stopped before it finished", self.id);
        let outcome = if app.progress.failed == 0 { "succeeded" } else { "failed" };
        Ok(
            json!({"due": version, "requested": true, "outcome": outcome, "message": app.progress.exit_message}),
        )
    }

    async fn wait_until(&self, is_reached: &(dyn Fn(&App) -> bool + Sync)) -> anyhow::Result<App> {
        let mut outage = Outage::default();
        loop {
            if let Some(found) = outage.tolerate(self.marathon.find_app(&self.id).await)? {
                let app = found.ok_or_else(|| Error::NoApp(self.id.clone()))?.typed;
                if is_reached(&app) {
                    return Ok(app);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_service_that_is_never_restarted_has_a_job_name() {
        let job = JobName::new("team-shop-seed").unwrap();
        for (id, stack, restart, expected) in [
            ("/team/shop/seed", "team/shop", "no", true),
            ("/team/shop/seed", "team/shop", "always", false),
            ("/team/shop/web", "team/shop", "no", false),
            ("/other/seed", "team/shop", "no", false),
        ] {
            let app = client::view(&json!({"id": id, "labels": {LABEL: stack, RESTART_LABEL: restart}}));
            assert_eq!(has_job_name(&app, &job), expected, "{id} {restart}");
        }
    }
}

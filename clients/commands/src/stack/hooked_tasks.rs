//! Fails a command after which a service has stopped although its `pre_stop` hook has failed.
//!
//! Docker Compose leaves that service running. Here the stop goes on, but a script must still learn that the hook hasn't
//! done its work.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use api::definition::Definition;
use client::{Master, Task, has_label};
use command_line::print::visible;
use compose::stack::LABEL;
use model::docker::{HookKind, PRE_STOP_FAILURE_LABEL};
use stack::logic::health::post_start::has_hook;

/// The ids of the tasks that run before a command; none if no service has a `pre_stop` hook.
#[derive(Default)]
pub(crate) struct HookedTasks(BTreeSet<String>);

impl HookedTasks {
    pub(crate) async fn read(
        master: &Master,
        stack: &str,
        services: &[Definition],
    ) -> anyhow::Result<HookedTasks> {
        if !services.iter().any(|service| has_hook(service, HookKind::PreStop)) {
            return Ok(HookedTasks::default());
        }

        let mut tasks = master.tasks().await?;
        tasks.retain(|task| !task.is_terminal() && has_label(&task.labels, (LABEL, stack)));
        Ok(HookedTasks(tasks.into_iter().map(|task| task.id).collect()))
    }

    /// Fails with a line for each of these tasks whose hook has failed since.
    pub(crate) async fn check_stops(&self, master: &Master) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let tasks =
            master.tasks().await.context("it is unknown whether the pre_stop hooks have succeeded")?;
        let lines: Vec<String> =
            tasks.iter().filter(|task| self.0.contains(&task.id)).filter_map(failure).collect();
        ensure!(lines.is_empty(), "{}", lines.join("\n"));
        Ok(())
    }
}

fn failure(task: &Task) -> Option<String> {
    let label = task.statuses.last()?.labels.iter().find(|label| label.key == PRE_STOP_FAILURE_LABEL)?;
    Some(visible(&format!(
        "task {0} has stopped, but its {1}; see `tepui task logs {0}`",
        task.id, label.value
    )))
}

//! Finds and prints the output of a scheduler's tasks, read from their agents.

use client::{Registration, Sandbox};
use stack::logic::health::tasks::TaskLocation;
use tokio::sync::watch;

use crate::logs::follow::Source;
use crate::logs::{LogOptions, Turn};

#[derive(Clone, Debug)]
pub struct TaskLogs {
    registration: Registration,
    options: LogOptions,
}

impl TaskLogs {
    pub fn new(registration: Registration, options: LogOptions) -> TaskLogs {
        TaskLogs { registration, options }
    }

    /// Removes the limits of lines and time, for tasks that start later and are printed from their beginning.
    #[must_use]
    pub fn whole(self) -> TaskLogs {
        TaskLogs { options: self.options.whole(), ..self }
    }

    /// Whether the time of `--until` has passed.
    pub fn is_over(&self) -> bool {
        self.options.is_over()
    }

    pub fn source(&self, location: TaskLocation, runs: bool, label: Option<String>) -> Source {
        Source::new(location.task.clone(), runs, |ended, turn| {
            self.clone().print(location, label, ended, turn)
        })
    }

    /// Prints the output of a task until the task has terminated. `label` is written before each line.
    pub async fn print(
        self,
        location: TaskLocation,
        label: Option<String>,
        ended: watch::Receiver<bool>,
        turn: Turn,
    ) -> anyhow::Result<()> {
        let Registration { master, framework } = &self.registration;
        let agent = master.agent_with_sandbox(&location.agent, &location.host).await?;
        let sandbox = Sandbox::of_task(agent, framework, &location.executor, &location.task);
        self.options.print(&location.task, sandbox, label, ended, turn).await
    }
}

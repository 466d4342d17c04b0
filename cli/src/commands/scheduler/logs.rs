//! Finds and prints the output of a scheduler's tasks, read from their agents.

use anyhow::Context as _;
use coordination::{HostPort, MasterLocator};
use sdk::http::HttpClient;
use serde_json::Value;
use tokio::sync::watch;

use crate::api::{self, text};
use crate::commands::logs::LogOptions;
use crate::commands::run::output::Sandbox;
use crate::context::CommandError;
use crate::flags::Flags;

model::flags! {
    /// The master's address, if it isn't the one that the scheduler names.
    pub struct MasterFlag {
        /// Master as host:port or ZooKeeper URL, which knows the agents. Default: the one that the scheduler uses.
        master: Option<String>,
    }
}

/// A task whose output can be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskLocation {
    pub task: String,
    /// The id of its executor.
    pub executor: String,
    /// The id of its agent.
    pub agent: String,
}

/// Prints the output of a scheduler's tasks.
#[derive(Clone, Debug)]
pub struct TaskLogs {
    http: HttpClient,
    master: HostPort,
    framework: String,
    options: LogOptions,
}

impl TaskLogs {
    /// Finds the leading master. Without `--master` (`named`) it is the one that the scheduler uses (`own_master`).
    /// `info` is the scheduler's description of itself.
    pub async fn find(
        http: &HttpClient,
        named: Option<MasterLocator>,
        options: LogOptions,
        info: &Value,
        own_master: Option<&Value>,
    ) -> anyhow::Result<TaskLogs> {
        let master = match named {
            Some(master) => master,
            None => {
                let own_master = own_master.and_then(Value::as_str).unwrap_or_default();
                own_master.parse().context("the scheduler doesn't say where its master is; give --master")?
            }
        };
        let master = api::find_leader(&master).await?;
        let framework = text(info, "frameworkId").to_owned();
        Ok(TaskLogs { http: http.clone(), master, framework, options })
    }

    /// The same for tasks that start later, of which all output is wanted.
    #[must_use]
    pub fn whole(self) -> TaskLogs {
        TaskLogs { options: self.options.whole(), ..self }
    }

    /// Prints the output of a task until the task has ended. `label` is written before each line.
    pub async fn print(
        self,
        location: TaskLocation,
        label: Option<String>,
        ended: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let agent = api::agent(&self.http, &self.master, &location.agent).await?;
        let sandbox = Sandbox::of_task(agent, &self.framework, &location.executor, &location.task);
        self.options.print(sandbox, label, ended).await
    }
}

/// Reads `--master`, if it is given.
pub fn named_master(flags: &Flags) -> Result<Option<MasterLocator>, CommandError> {
    flags.typed::<MasterFlag>().master.text().map(|_| api::master(flags)).transpose()
}

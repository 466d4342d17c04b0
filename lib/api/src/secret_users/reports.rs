//! What the master and the schedulers report about the use of secrets. It has no values, and nothing derived from them.

use std::collections::BTreeSet;

use model::secrets::{SecretTarget, SecretUse};
use serde::{Deserialize, Serialize};

/// The master's route for an [`Inventory`].
pub const INVENTORY_PATH: &str = "/secrets?embed=tasks";
/// The route of Marathon and Chronos for [`Definitions`].
pub const DEFINITIONS_PATH: &str = "/overview/secrets";

/// The secrets and tasks that a client may see.
#[derive(Debug, Default, Deserialize)]
pub struct Inventory {
    pub secrets: Vec<ListedSecret>,
    /// Whether secrets may be hidden from the client.
    #[serde(default)]
    pub partial: bool,
    pub tasks: LiveTasks,
}

#[derive(Debug, Deserialize)]
pub struct ListedSecret {
    pub path: String,
}

/// The secrets of the tasks that run or start.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct LiveTasks {
    pub users: Vec<TaskSecrets>,
    /// The origins of the tasks that a master without revisions may have launched. Their variables are unknown.
    pub unlabelled: BTreeSet<TaskOrigin>,
    /// The secrets whose value was changed by a master with revisions.
    pub revised: BTreeSet<String>,
    /// Whether agents have yet to report their tasks after a failover.
    pub awaits_agents: bool,
    /// Which of `marathon` and `chronos` are the names of frameworks.
    pub schedulers: BTreeSet<String>,
}

/// What ties a task to its definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct TaskOrigin {
    /// The framework's id.
    pub framework: String,
    pub path: String,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct TaskSecrets {
    pub id: String,
    pub origin: TaskOrigin,
    pub sources: Sources,
    /// The secrets of which it has another revision than the stored one.
    pub outdated: BTreeSet<String>,
    /// Those of `outdated` whose stored value is the older one, because it comes from a backup.
    pub newer: BTreeSet<String>,
    /// Whether a master without revisions may have launched it.
    pub is_unlabelled: bool,
}

/// References to secrets, as they were written.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Sources {
    /// Variables and files, which a task keeps.
    pub delivered: BTreeSet<String>,
    /// Pull secrets, which matter only at a start.
    pub pulls: BTreeSet<String>,
}

impl Sources {
    pub fn is_empty(&self) -> bool {
        self.delivered.is_empty() && self.pulls.is_empty()
    }
}

impl FromIterator<SecretUse> for Sources {
    fn from_iter<I: IntoIterator<Item = SecretUse>>(uses: I) -> Sources {
        let mut sources = Sources::default();
        for SecretUse { source, target } in uses {
            match target {
                SecretTarget::PullConfig => sources.pulls.insert(source),
                SecretTarget::Variable(_) | SecretTarget::File(_) => sources.delivered.insert(source),
            };
        }
        sources
    }
}

/// A scheduler's workloads that use secrets, as far as the client may see them.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Definitions {
    /// The scheduler's framework id; empty before its first registration.
    pub framework: String,
    /// Whether the path of each of its tasks is the id of an app or a pod.
    pub runs_apps: bool,
    pub workloads: Vec<Definition>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Definition {
    pub workload: Workload,
    pub sources: Sources,
}

/// A user of secrets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Workload {
    pub kind: WorkloadKind,
    /// The name that commands accept.
    pub name: String,
    /// The path that decides about permissions.
    pub path: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkloadKind {
    App,
    Pod,
    Job,
    /// A task of another framework.
    Task,
}

impl WorkloadKind {
    pub fn as_str(self) -> &'static str {
        match self {
            WorkloadKind::App => "app",
            WorkloadKind::Pod => "pod",
            WorkloadKind::Job => "job",
            WorkloadKind::Task => "task",
        }
    }
}

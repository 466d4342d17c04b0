//! Which workloads use a secret, and which of them run with an old value. Commands, status and console share this rule.
//!
//! The master reports the running tasks, and the schedulers their definitions, which also count while nothing runs.
//! At a launch the master labels the task with the revisions of its secrets. Agents report the label again after a
//! failover, so the comparison needs no clock. Timestamps are used only after a restore, to tell which value is newer.

mod reports;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use model::problems::{Problem, ProblemKind, Subject};
use model::secrets::SecretPath;
use model::secrets::copies::without_digest;
use serde_json::{Value, json};

pub use reports::{
    DEFINITIONS_PATH, Definition, Definitions, INVENTORY_PATH, Inventory, ListedSecret, LiveTasks, Sources,
    TaskOrigin, TaskSecrets, Workload, WorkloadKind,
};

use crate::registry_login;

/// Maximum number of users in a summary.
const MAX_NAMED: usize = 10;

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.as_str(), self.name)
    }
}

impl Workload {
    /// How it gets the current values of its secrets.
    fn remedy(&self) -> String {
        match self.kind {
            WorkloadKind::App | WorkloadKind::Pod => format!("run `tepui app restart {}`", self.name),
            WorkloadKind::Job => "wait for its next run".to_owned(),
            WorkloadKind::Task => "stop the task, and start it again".to_owned(),
        }
    }

    fn warning(&self, kind: ProblemKind, cause: &str, remedy: &str) -> Problem {
        Problem::warning(kind, Subject::new(self.kind.as_str(), &self.name), cause, remedy)
            .owned_by(&self.path)
    }
}

/// How a workload uses one secret.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// Whether its next start needs the secret.
    is_required: bool,
    /// Whether one of its tasks runs with another value than the stored one.
    is_outdated: bool,
    /// Whether such a value was set after the stored one, which a restore has brought back.
    is_newer: bool,
    /// Whether it may have the secret only because none at the root has that name.
    is_fallback: bool,
}

/// A workload that runs with another value of a secret than the stored one.
#[derive(Clone, Copy, Debug)]
pub struct Outdated<'a> {
    pub secret: &'a str,
    pub workload: &'a Workload,
    /// Whether its value is newer than the restored backup.
    pub is_newer: bool,
}

impl Outdated<'_> {
    /// The warning, with the command that delivers the new value.
    pub fn problem(&self) -> Problem {
        if self.is_newer {
            let secret = self.secret;
            let cause = format!(
                "it runs with a newer value of the secret {secret} than the restored backup has, and its next start gets \
                 the older one"
            );
            let remedy = format!("run `tepui secret set {secret}` with the current value");
            return self.workload.warning(ProblemKind::SecretOutdated, &cause, &remedy);
        }
        let cause = format!("it still runs with an old value of the secret {}", self.secret);
        self.workload.warning(ProblemKind::SecretOutdated, &cause, &self.workload.remedy())
    }
}

/// The users of all secrets, as far as a client may see them.
#[derive(Debug, Default)]
pub struct SecretUsers {
    /// By the paths of the secrets, also of missing ones.
    users: BTreeMap<String, BTreeMap<Workload, Usage>>,
    stored: BTreeSet<String>,
    /// Whether a secret that isn't in `stored` is certainly missing.
    has_all_secrets: bool,
    /// The reasons why there may be further users.
    pub unknown: Vec<String>,
}

impl SecretUsers {
    /// Joins the reports of the master and of the schedulers that have answered.
    pub fn new(inventory: &Inventory, schedulers: &[Definitions]) -> SecretUsers {
        let mut users = SecretUsers {
            stored: inventory.secrets.iter().map(|secret| secret.path.clone()).collect(),
            has_all_secrets: !inventory.partial,
            ..SecretUsers::default()
        };

        let tasks = &inventory.tasks;
        if tasks.awaits_agents {
            users.unknown.push("some agents are not back since the master's election".to_owned());
        }

        let mut defined = BTreeMap::<TaskOrigin, &Workload>::new();
        for scheduler in schedulers {
            for Definition { workload, sources } in &scheduler.workloads {
                let origin =
                    TaskOrigin { framework: scheduler.framework.clone(), path: workload.path.clone() };
                users.add(workload, sources, true);
                if tasks.unlabelled.contains(&origin) {
                    users.mark_revised(workload, sources, tasks);
                }
                defined.insert(origin, workload);
            }
        }

        for task in &tasks.users {
            let workload = defined.get(&task.origin).copied().cloned();
            let workload = workload.unwrap_or_else(|| undefined_workload(task, schedulers));
            // Only a task's own framework knows whether it will start it again.
            users.add(&workload, &task.sources, workload.kind == WorkloadKind::Task);
            for secret in &task.outdated {
                let usage = users.usage(secret.clone(), &workload);
                usage.is_outdated = true;
                usage.is_newer |= task.newer.contains(secret);
            }
            if task.is_unlabelled {
                users.mark_revised(&workload, &task.sources, tasks);
            }
        }
        users
    }

    /// The result if the master doesn't answer.
    pub fn unavailable(reason: String) -> SecretUsers {
        SecretUsers { unknown: vec![reason], ..SecretUsers::default() }
    }

    /// The secret that a workload gets for a reference. A plain name falls back to the workload's team.
    fn locate(&self, source: &str, workload: &Workload) -> Option<String> {
        let path: SecretPath = source.parse().ok()?;
        let exists = |path: &SecretPath| self.stored.contains(path.as_str());
        // If neither exists, the team's is the one to create: all workloads can read a secret at the root.
        let prefers_team = !source.contains('/') && workload.path.matches('/').count() > 1;
        let team_path = path
            .in_top_level_of(&workload.path)
            .filter(|team_path| !exists(&path) && (prefers_team || exists(team_path)));
        Some(team_path.unwrap_or(path).to_string())
    }

    fn usage(&mut self, secret: String, workload: &Workload) -> &mut Usage {
        self.users.entry(secret).or_default().entry(workload.clone()).or_default()
    }

    fn add(&mut self, workload: &Workload, sources: &Sources, is_required: bool) {
        for source in sources.delivered.iter().chain(&sources.pulls) {
            if let Some(secret) = self.locate(source, workload) {
                // A one-off task may outlive the copy of a mounted file.
                let is_spent = workload.kind == WorkloadKind::Task && without_digest(&secret).is_some();
                // The master reports only the paths that a task has got, not the names that it has asked for.
                let is_fallback = workload.kind == WorkloadKind::Task
                    || source.parse::<SecretPath>().is_ok_and(|path| path.as_str() != secret);
                let usage = self.usage(secret, workload);
                usage.is_required |= is_required && !is_spent;
                usage.is_fallback |= is_fallback;
            }
        }
    }

    /// Marks a workload with a task from before revisions as outdated, for each secret that has got one since.
    fn mark_revised(&mut self, workload: &Workload, sources: &Sources, tasks: &LiveTasks) {
        for source in &sources.delivered {
            if let Some(secret) = self.locate(source, workload)
                && tasks.revised.contains(&secret)
            {
                self.usage(secret, workload).is_outdated = true;
            }
        }
    }

    fn users_of(&self, secret: &str) -> impl Iterator<Item = (&Workload, &Usage)> {
        self.users.get(secret).into_iter().flatten()
    }

    /// The known users of a secret for people, such as `app /shop/web (old value)`. `None` if there are none.
    pub fn names(&self, secret: &str) -> Option<String> {
        let mut names = Vec::new();
        if let Ok(path) = secret.parse::<SecretPath>()
            && secret.rsplit('/').next().is_some_and(|name| name.starts_with(registry_login::PREFIX))
        {
            // No definition refers to the credentials of `tepui image login`.
            names.push(format!("image pulls in {}", path.folder()));
        }
        for (workload, usage) in self.users_of(secret).take(MAX_NAMED) {
            let age = if usage.is_newer { "newer" } else { "old" };
            names.push(if usage.is_outdated {
                format!("{workload} ({age} value)")
            } else {
                workload.to_string()
            });
        }
        let count = self.users_of(secret).count();
        if count > MAX_NAMED {
            names.push(format!("and {} more", count - MAX_NAMED));
        }
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Why creating a secret at the root could change the value that a workload gets for that name.
    pub fn shadowing(&self, path: &SecretPath) -> Option<String> {
        if path.folder() != "/" || self.stored.contains(path.as_str()) {
            return None;
        }

        let is_namesake =
            |stored: &&String| path.in_top_level_of(stored).is_some_and(|it| it.as_str() == *stored);
        let mut has_namesake = false;
        for secret in self.stored.iter().filter(is_namesake) {
            if let Some((workload, _)) = self.users_of(secret).find(|(_, usage)| usage.is_fallback) {
                return Some(format!(
                    "{workload} would get {path} instead of {secret}; choose another name, or let it use the whole path"
                ));
            }
            has_namesake = true;
        }

        // Without the master's answer, no secret is known.
        let caveat = self.caveat()?;
        (has_namesake || !self.has_all_secrets)
            .then(|| format!("{path} could replace a team's secret, and {caveat}"))
    }

    /// The users of a secret as the cell of a table.
    pub fn summary(&self, secret: &str) -> String {
        match self.names(secret) {
            Some(names) if self.unknown.is_empty() => names,
            Some(names) => format!("{names}, others unknown"),
            None if self.unknown.is_empty() => "-".to_owned(),
            None => "unknown".to_owned(),
        }
    }

    /// Says why there may be further users, if that is so.
    pub fn caveat(&self) -> Option<String> {
        (!self.unknown.is_empty())
            .then(|| format!("some users of secrets are unknown: {}", self.unknown.join("; ")))
    }

    /// Adds the keys `users` and `users_complete` to a JSON object about a secret.
    pub fn add_json(&self, secret: &str, object: &mut Value) {
        let describe = |(workload, usage): (&Workload, &Usage)| json!({"type": workload.kind, "name": workload.name, "path": workload.path, "outdated": usage.is_outdated});
        if let Some(keys) = object.as_object_mut() {
            keys.insert("users".to_owned(), self.users_of(secret).map(describe).collect());
            keys.insert("users_complete".to_owned(), self.unknown.is_empty().into());
        }
    }

    /// All workloads that run with another value than the stored one.
    pub fn outdated(&self) -> Vec<Outdated<'_>> {
        let mut outdated = Vec::new();
        for (secret, users) in &self.users {
            let workloads = users.iter().filter(|(_, usage)| usage.is_outdated);
            outdated.extend(workloads.map(|(workload, usage)| Outdated {
                secret,
                workload,
                is_newer: usage.is_newer,
            }));
        }
        outdated
    }

    /// The warnings about old values and missing secrets.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems: Vec<Problem> = self.outdated().iter().map(Outdated::problem).collect();
        for (secret, users) in &self.users {
            if !self.has_all_secrets || self.stored.contains(secret) {
                continue;
            }
            let cause = format!("it uses the secret {secret}, which doesn't exist, so its next start fails");
            let remedy = match without_digest(secret) {
                Some(_) => "apply its stack again".to_owned(),
                None => format!("run `tepui secret set {secret}`, or remove the reference"),
            };
            let workloads = users.iter().filter(|(_, usage)| usage.is_required);
            problems.extend(
                workloads.map(|(workload, _)| workload.warning(ProblemKind::SecretMissing, &cause, &remedy)),
            );
        }
        problems
    }
}

/// The workload of a task for which no definition with secrets was reported.
fn undefined_workload(task: &TaskSecrets, schedulers: &[Definitions]) -> Workload {
    let path = task.origin.path.clone();
    // It may be the instance of an app's earlier version.
    if schedulers.iter().any(|scheduler| scheduler.runs_apps && scheduler.framework == task.origin.framework)
    {
        return Workload { kind: WorkloadKind::App, name: path.clone(), path };
    }
    Workload { kind: WorkloadKind::Task, name: task.id.clone(), path }
}

//! Tells whether a task has the current values of its secrets.
//!
//! A launch labels the task with the revisions of its secrets. The label is part of the agent's checkpoint, so each
//! later leader knows it too. A revision is a keyed digest: without the key, guesses can't be tested against it.

use std::collections::BTreeMap;

use api::secret_users::TaskSecrets;
use model::secrets::copies::without_digest;
use model::secrets::{
    SecretPath, file_references, pull_references, reference_name, secrets_of_executor, secrets_of_task,
};
use model::volumes::read_label;
use security::SecretsKeys;
use security::access::Path;
use serde::{Deserialize, Serialize};
use wire::v1;

use super::{Resolver, Secrets};

const LABEL: &str = "tepui.secrets";

/// The value of the label: revisions by the paths of their secrets.
type Revisions = BTreeMap<String, Revision>;

#[derive(Deserialize, Serialize)]
struct Revision {
    digest: String,
    /// When the value was set, in microseconds since 1970.
    changed: i64,
}

impl Secrets {
    /// The revision for a new value. The same value keeps its revision, also when it is set again for a new key.
    pub fn next_revision(&self, keys: &SecretsKeys, path: &SecretPath, value: &[u8]) -> String {
        let revision = keys.revision(path.as_str(), value);
        // Digests are compared instead of values, so that the duration reveals nothing.
        if let Some(stored) = self.table.get(path)
            && self.open(path).is_ok_and(|old_value| keys.revision(path.as_str(), &old_value) == revision)
        {
            return stored.revision.clone();
        }
        revision
    }

    /// The paths of the secrets whose values tasks from before revisions can't have.
    pub fn revised(&self) -> impl Iterator<Item = &SecretPath> {
        let revised = self.table.iter().filter(|(_, secret)| !secret.revision.is_empty());
        revised.map(|(path, _)| path).filter(|path| without_digest(path.as_str()).is_none())
    }

    /// The secrets of a task, without its id and origin. `is_reported` tells that an earlier leader has launched it.
    pub fn used_by(&self, task: &v1::Task, is_reported: bool) -> TaskSecrets {
        let revisions: Option<Revisions> = read_label(task.labels.as_ref(), LABEL);
        let mut used =
            TaskSecrets { is_unlabelled: is_reported && revisions.is_none(), ..TaskSecrets::default() };
        if let Some(container) = &task.container {
            used.sources.delivered.extend(file_references(container).map(str::to_owned));
            used.sources.pulls.extend(pull_references(container).map(str::to_owned));
        }
        for (path, revision) in revisions.unwrap_or_default() {
            let stored = path.parse::<SecretPath>().ok().and_then(|path| self.table.get(&path));
            if let Some(secret) = stored.filter(|secret| secret.revision != revision.digest) {
                used.outdated.insert(path.clone());
                if revision.changed > secret.changed.micros() {
                    used.newer.insert(path.clone());
                }
            }
            used.sources.delivered.insert(path);
        }
        used
    }
}

impl Resolver<'_> {
    /// Labels a task with the revisions of its variables and files. Pull secrets matter only at the start, and the copies
    /// of mounted files never change, so both are left out.
    pub(super) fn label_revisions(&self, task: &mut v1::TaskInfo, workload: &Path) {
        let mut names = reference_names(&secrets_of_task(task));
        if let Some(executor) = &mut task.executor {
            names.extend(reference_names(&secrets_of_executor(executor)));
        }
        let executor_container = task.executor.iter().flat_map(|executor| &executor.container);
        for pull in task.container.iter().chain(executor_container).flat_map(pull_references) {
            // The same secret may be a variable or a file as well.
            if let Some(index) = names.iter().position(|name| name == pull) {
                names.swap_remove(index);
            }
        }

        let mut revisions = Revisions::new();
        for path in names.iter().filter_map(|name| name.parse().ok()) {
            let path = self.locate(path, workload);
            if let Some(secret) = self.secrets.table.get(&path)
                && without_digest(path.as_str()).is_none()
            {
                let revision = Revision { digest: secret.revision.clone(), changed: secret.changed.micros() };
                revisions.insert(path.to_string(), revision);
            }
        }

        // Only the master sets this label, so one from the scheduler is removed.
        if let Some(labels) = &mut task.labels {
            labels.labels.retain(|label| label.key != LABEL);
        }
        if !revisions.is_empty() {
            add_label(task, &revisions);
        }
    }

    /// Labels the other tasks of a group in which one has revisions. After a failover they would otherwise look like
    /// tasks from before revisions, and their pod like one with old values.
    pub fn label_group(tasks: &mut [v1::TaskInfo]) {
        let has_label = |task: &v1::TaskInfo| {
            task.labels.iter().flat_map(|list| &list.labels).any(|label| label.key == LABEL)
        };
        if tasks.iter().any(has_label) {
            for task in tasks.iter_mut().filter(|task| !has_label(task)) {
                add_label(task, &Revisions::new());
            }
        }
    }
}

fn add_label(task: &mut v1::TaskInfo, revisions: &Revisions) {
    let value = serde_json::to_string(revisions).ok();
    task.labels.get_or_insert_default().labels.push(v1::Label { key: LABEL.to_owned(), value });
}

/// The names in the secrets that the master has yet to resolve.
fn reference_names(secrets: &[&mut v1::Secret]) -> Vec<String> {
    let unresolved = secrets.iter().filter(|secret| secret.r#type() == v1::secret::Type::Reference);
    unresolved.filter_map(|secret| reference_name(secret)).map(str::to_owned).collect()
}

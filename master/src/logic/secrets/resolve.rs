//! Gives the references in a launch their values.
//!
//! A resolved secret has the type `VALUE`, which agents of all versions understand, and keeps its reference. Redaction
//! turns it back into the reference.

use model::TaskState;
use model::secrets::{SecretPath, secrets_of_executor, secrets_of_task};
use security::access::{AccessRecord, Path};
use serde_json::Value;
use wire::v1;
use wire::v1::secret::Type;
use wire::v1::task_status::Reason;

use super::Secrets;
use crate::logic::status::StatusUpdate;

/// Maximum total size of the secrets of one launch. References are short, and the message to the agent must not grow
/// beyond its limit.
const MAX_LAUNCH_BYTES: usize = 1 << 20;

/// Resolves the secrets of one task, or of one group of tasks.
pub(in crate::logic) struct Resolver<'a> {
    pub(super) secrets: &'a Secrets,
    pub(super) grants: &'a AccessRecord,
    bytes: usize,
}

/// Mesos: a secret that can't be resolved fails the launch of the container.
fn failed(why: String) -> StatusUpdate {
    StatusUpdate::new(TaskState::Failed, Reason::ContainerLaunchFailed, why)
}

impl Secrets {
    /// Whether a new secret at this path could take the place of a team's, for the workloads that use the plain name.
    pub fn may_shadow(&self, path: &SecretPath) -> bool {
        // Of the credentials for a registry, the nearest ones win.
        let is_login = path.as_str()[1..].starts_with(api::registry_login::PREFIX);
        let is_namesake =
            |stored: &SecretPath| path.in_top_level_of(stored.as_str()).as_ref() == Some(stored);
        !is_login && !self.table.contains_key(path) && self.table.keys().any(is_namesake)
    }
}

impl<'a> Resolver<'a> {
    pub fn new(secrets: &'a Secrets, grants: &'a AccessRecord) -> Resolver<'a> {
        Resolver { secrets, grants, bytes: 0 }
    }

    /// Resolves the secrets of a task at a path, and those of its executor. The error is the task's status.
    pub fn resolve(&mut self, task: &mut v1::TaskInfo, workload: Path) -> Result<(), StatusUpdate> {
        self.label_revisions(task, &workload);
        self.resolve_all(secrets_of_task(task), &workload)?;
        self.resolve_all(task.executor.as_mut().map(secrets_of_executor).unwrap_or_default(), &workload)?;
        task.container.iter_mut().for_each(|container| self.add_registry_logins(container, &workload));
        Ok(())
    }

    fn resolve_all(&mut self, secrets: Vec<&mut v1::Secret>, workload: &Path) -> Result<(), StatusUpdate> {
        for secret in secrets.into_iter().filter(|secret| secret.r#type() == Type::Reference) {
            let Some(reference) = &secret.reference else { continue };
            let data = self.value(reference, workload)?.into();
            secret.value = Some(v1::secret::Value { data });
            secret.set_type(Type::Value);
        }
        Ok(())
    }

    /// The secret that a workload gets for a path. One that doesn't exist there is looked up below its top-level path.
    pub(super) fn locate(&self, path: SecretPath, workload: &Path) -> SecretPath {
        let exists = |path: &SecretPath| self.secrets.table.contains_key(path);
        let team_path = path.in_top_level_of(workload.as_str()).filter(|team_path| {
            !exists(&path) && (exists(team_path) || self.grants.team_id(workload).is_some())
        });
        team_path.unwrap_or(path)
    }

    /// The value of a secret for a workload at a path.
    pub fn value(
        &mut self,
        reference: &v1::secret::Reference,
        workload: &Path,
    ) -> Result<Vec<u8>, StatusUpdate> {
        let path: SecretPath = reference
            .name
            .parse()
            .map_err(|why| StatusUpdate::new(TaskState::Error, Reason::TaskInvalid, why))?;
        let path = self.locate(path, workload);

        // The permission is checked first, so that errors reveal nothing about the secrets of others.
        path.check_use(workload.as_str())
            .map_err(|why| StatusUpdate::new(TaskState::Error, Reason::TaskUnauthorized, why))?;
        if let Some(why) =
            self.secrets.table.get(&path).and_then(|secret| secret.orphan_problem(&path, self.grants))
        {
            return Err(failed(super::unreadable(&path, &why)));
        }

        let value = self.secrets.open(&path).map_err(failed)?;
        self.bytes += value.len();
        if self.bytes > MAX_LAUNCH_BYTES {
            return Err(failed(format!(
                "the secrets of a launch have at most {} kB",
                MAX_LAUNCH_BYTES >> 10
            )));
        }

        let Some(key) = &reference.key else { return Ok(value) };
        // Mesos: a key names one value within a secret that has several.
        let object: Value = serde_json::from_slice(&value).unwrap_or_default();
        let text = object.get(key).and_then(Value::as_str).map(|text| text.as_bytes().to_vec());
        text.ok_or_else(|| {
            failed(format!("the secret {path} is not a JSON object with a string at the task's key"))
        })
    }
}

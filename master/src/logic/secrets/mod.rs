//! Stored secrets: operators set and delete them, and launches get their values. Events, the state and the registry have
//! them only encrypted. A value is decrypted only into a message that launches a task or pulls its image, and to
//! compare it with its replacement.

mod limits;
mod registry_logins;
mod resolve;
mod revisions;
mod shortage;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Timestamp;
use model::secrets::SecretPath;
use security::access::{AccessRecord, Path};
use security::{Caller, Sealed, SecretsKeys};

pub(super) use limits::limit_problems;
pub(super) use resolve::Resolver;
pub use shortage::{SecretShortage, SecretSize};

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::effect::Effect;
use super::ids::CallId;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;
use super::team_limits::is_member;

/// Limits of the number of secrets, and of their bytes together.
const MAX_SECRETS: usize = 10_000;
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// The same limits for each top-level path, when a member of a team sets a secret.
const MAX_TEAM_SECRETS: usize = 500;
const MAX_TEAM_BYTES: usize = 4 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredSecret {
    pub sealed: Sealed,
    /// When it was set, and by which principal; empty without authentication.
    pub changed: Timestamp,
    pub changed_by: String,
    /// Changes with the value. Empty until a version with revisions has changed that.
    pub revision: String,
}

impl StoredSecret {
    /// Why the secret is locked, if a deleted team has left it.
    pub fn orphan_problem(&self, path: &SecretPath, grants: &AccessRecord) -> Option<String> {
        let team = Path::of(path.folder()).top_level();
        grants.is_of_deleted_team(&team, self.changed).then(|| {
            format!(
                "it belongs to a deleted team; set it again, or ask an admin to run `tepui team create {} \
                 --adopt_secrets`",
                &team.as_str()[1..]
            )
        })
    }
}

pub type SecretTable = BTreeMap<SecretPath, Arc<StoredSecret>>;

/// Sets a secret, or deletes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecretChange {
    pub path: SecretPath,
    pub secret: Option<Arc<StoredSecret>>,
}

impl SecretChange {
    pub(super) fn apply(&self, table: &mut SecretTable) {
        match &self.secret {
            Some(secret) => table.insert(self.path.clone(), secret.clone()),
            None => table.remove(&self.path),
        };
    }
}

/// The keys of this master, or the reason why it has none.
pub type MasterKeys = Result<Arc<SecretsKeys>, String>;

/// The secrets with this master's keys.
#[derive(Clone, Debug)]
pub struct Secrets {
    pub table: Arc<SecretTable>,
    pub keys: Arc<MasterKeys>,
}

impl Default for Secrets {
    fn default() -> Secrets {
        Secrets {
            table: Arc::default(),
            keys: Arc::new(Err("this master has no key for secrets".to_owned())),
        }
    }
}

impl Secrets {
    /// The keys, if they include a secret's key.
    fn keys_for(&self, secret: &StoredSecret) -> Result<&SecretsKeys, String> {
        let keys = self.keys.as_deref().map_err(String::clone)?;
        if keys.has(&secret.sealed.key_id) {
            return Ok(keys);
        }
        Err(format!(
            "it was encrypted with the key {}, but the leading master has the key {}; give all masters the right \
             --secrets_key_file and restart them",
            secret.sealed.key_id,
            keys.ids()
        ))
    }

    /// Why a secret can't be decrypted, as far as the ids of keys show it.
    pub fn problem(&self, secret: &StoredSecret) -> Option<String> {
        self.keys_for(secret).err()
    }

    /// The number of secrets whose key is missing.
    pub fn count_unreadable(&self) -> usize {
        self.table.values().filter(|secret| self.keys_for(secret).is_err()).count()
    }

    /// Describes the first secret whose key is missing.
    pub fn first_problem(&self) -> Option<String> {
        self.table.iter().find_map(|(path, secret)| Some(unreadable(path, &self.problem(secret)?)))
    }

    /// Decrypts a secret. The error is a message for users.
    fn open(&self, path: &SecretPath) -> Result<Vec<u8>, String> {
        let Some(secret) = self.table.get(path) else {
            return Err(format!("there is no secret {path}; create it with `tepui secret set {path}`"));
        };
        let keys = self.keys_for(secret).map_err(|why| unreadable(path, &why))?;
        keys.open(path.as_str(), &secret.sealed)
            .ok_or_else(|| unreadable(path, "it is damaged; set it again"))
    }

    /// Checks a change. A deletion needs an existing secret; a write needs all secrets readable, and room in the cluster.
    fn check(&self, change: &SecretChange) -> Result<(), CallError> {
        let Some(new) = &change.secret else {
            let is_known = self.table.contains_key(&change.path);
            return if is_known { Ok(()) } else { Err(CallError::UnknownSecret(change.path.to_string())) };
        };
        // Otherwise masters with different keys would each write secrets that the others can't read.
        if let Some(why) = self.table.values().find_map(|secret| self.problem(secret)) {
            // The message omits the secret's path, which the caller may not be allowed to see.
            return Err(CallError::Conflict(format!(
                "a stored secret can't be read: {why}. If the key is lost, delete its secrets first"
            )));
        }
        let others = self.table.iter().filter(|(path, _)| **path != change.path);
        let sizes = others.map(|(_, secret)| secret).chain([new]).map(|secret| secret.sealed.bytes.len());
        if sizes.clone().count() > MAX_SECRETS || sizes.sum::<usize>() > MAX_TOTAL_BYTES {
            return Err(CallError::Conflict(format!(
                "a cluster has at most {MAX_SECRETS} secrets with {} MB together; delete some",
                MAX_TOTAL_BYTES >> 20
            )));
        }
        Ok(())
    }
}

/// Keeps one team from filling the store. Secrets that are still being written count, too.
fn check_team_limit(state: &State, caller: &Caller, change: &SecretChange) -> Result<(), CallError> {
    let Some(new) = &change.secret else { return Ok(()) };
    if !is_member(&state.policy, &caller.subject()) {
        return Ok(());
    }

    let team = Path::of(change.path.folder()).top_level();
    let pending = state.writes.iter().filter_map(|write| match write {
        PendingWrite::Secret { change, .. } => Some((&change.path, change.secret.as_ref()?)),
        _ => None,
    });
    let team_secrets =
        state.secrets.table.iter().chain(pending).filter(|(path, _)| team.covers(&Path::of(path.folder())));
    let mut sizes: BTreeMap<&SecretPath, usize> =
        team_secrets.map(|(path, secret)| (path, secret.sealed.bytes.len())).collect();

    let size = new.sealed.bytes.len();
    let grows = sizes.insert(&change.path, size).is_none_or(|old_size| old_size < size);
    if grows && (sizes.len() > MAX_TEAM_SECRETS || sizes.values().sum::<usize>() > MAX_TEAM_BYTES) {
        return Err(CallError::Conflict(format!(
            "{team} may have at most {MAX_TEAM_SECRETS} secrets with {} MB together; delete some, or ask an admin to \
             set this one",
            MAX_TEAM_BYTES >> 20
        )));
    }
    Ok(())
}

fn unreadable(path: &SecretPath, why: &str) -> String {
    format!("the secret {path} can't be read: {why}")
}

/// Handles an operator's change. It is answered when it is stored.
pub(super) fn on_call(state: &mut State, call: OperatorCall<'_>, change: SecretChange) {
    if let Err(error) =
        state.secrets.check(&change).and_then(|()| check_team_limit(state, call.caller, &change))
    {
        return state.answer(call.id, Err(error));
    }
    let verb = if change.secret.is_some() { "sets" } else { "deletes" };
    tracing::info!("{} {verb} the secret {}", call.caller.name, change.path);
    state.persist(
        RegistryOperation::ChangeSecret(change.clone()),
        PendingWrite::Secret { change, call: Some(call.id) },
    );
}

/// Unlocks the secrets that a deleted team has left at a path.
pub(super) fn adopt(state: &mut State, team: &Path) {
    let table = state.secrets.table.clone();
    for (path, secret) in table.iter().filter(|(path, _)| team.covers(&Path::of(path.folder()))) {
        let is_changing = |write: &PendingWrite| matches!(write, PendingWrite::Secret { change, .. } if change.path == *path);
        if secret.orphan_problem(path, &state.policy.grants).is_some()
            && !state.writes.iter().any(is_changing)
        {
            // A secret that changed after the team's deletion is no longer locked.
            let secret =
                Some(Arc::new(StoredSecret { changed: state.now.wall, ..StoredSecret::clone(secret) }));
            let change = SecretChange { path: path.clone(), secret };
            state.persist(
                RegistryOperation::ChangeSecret(change.clone()),
                PendingWrite::Secret { change, call: None },
            );
        }
    }
}

pub(super) fn on_written(state: &mut State, change: &SecretChange, call: Option<CallId>) {
    change.apply(Arc::make_mut(&mut state.secrets.table));
    state.effects.extend(call.map(|call| Effect::Answer { call, outcome: Ok(()) }));
}

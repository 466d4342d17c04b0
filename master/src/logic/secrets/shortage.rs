//! Measures by how much a new secret exceeds the limits, so that history can make room for it.

use model::secrets::SecretPath;
use security::Caller;
use security::access::{AccessPolicy, Path};

use super::{MAX_SECRETS, MAX_TEAM_BYTES, MAX_TEAM_SECRETS, MAX_TOTAL_BYTES, Secrets, StoredSecret};
use crate::logic::team_limits::is_member;

/// A secret without its value.
#[derive(Clone, Debug)]
pub struct SecretSize {
    pub path: SecretPath,
    pub bytes: usize,
    /// When it was set, in seconds since the epoch.
    pub changed: f64,
}

impl SecretSize {
    fn of(path: &SecretPath, secret: &StoredSecret) -> SecretSize {
        SecretSize {
            path: path.clone(),
            bytes: secret.sealed.bytes.len(),
            changed: secret.changed.as_secs_f64(),
        }
    }
}

/// What must be deleted before a secret can be set.
#[derive(Clone, Debug)]
pub struct SecretShortage {
    pub new: SecretSize,
    pub count: usize,
    pub bytes: usize,
    /// The other secrets of its top-level path. No others may be deleted.
    pub neighbours: Vec<SecretSize>,
}

impl Secrets {
    /// By how much a new secret exceeds the limits. None if it fits, or belongs to no top-level path.
    pub fn shortage(
        &self,
        path: &SecretPath,
        secret: &StoredSecret,
        policy: &AccessPolicy,
        caller: &Caller,
    ) -> Option<SecretShortage> {
        if path.folder() == "/" {
            return None;
        }

        let new = SecretSize::of(path, secret);
        let others = self.table.iter().filter(|(other, _)| *other != path);
        let mut neighbours: Vec<SecretSize> =
            others.map(|(path, secret)| SecretSize::of(path, secret)).collect();
        let excess = |secrets: &[SecretSize], max_count: usize, max_bytes: usize| {
            let bytes = new.bytes + secrets.iter().map(|secret| secret.bytes).sum::<usize>();
            ((secrets.len() + 1).saturating_sub(max_count), bytes.saturating_sub(max_bytes))
        };

        // The cluster's limits apply to all other secrets. Only afterwards is the list narrowed to the top-level path.
        let (mut count, mut bytes) = excess(&neighbours, MAX_SECRETS, MAX_TOTAL_BYTES);
        let team = Path::of(path.folder()).top_level();
        neighbours.retain(|secret| team.covers(&Path::of(secret.path.folder())));
        if is_member(policy, &caller.subject()) {
            let (team_count, team_bytes) = excess(&neighbours, MAX_TEAM_SECRETS, MAX_TEAM_BYTES);
            count = count.max(team_count);
            bytes = bytes.max(team_bytes);
        }

        (count > 0 || bytes > 0).then_some(SecretShortage { new, count, bytes, neighbours })
    }
}

//! A deny list of logged-out tokens. Tokens are self-contained, so they would otherwise stay valid until they
//! expire.
//!
//! Tokens outlive the process only with `--token_key`. In that case the lists are also stored in a directory
//! next to the key, where a restarted gateway, or any gateway that shares the directory, reads them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

use locking::lock;
use ring::digest::{SHA256, digest};

/// Maximum logouts remembered per user. The limit is per user, so that nobody can evict those of others.
const MAX_PER_USER: usize = 1000;

#[derive(Debug)]
pub(super) struct Logouts {
    /// Ids of tokens by user, oldest first.
    by_user: Mutex<BTreeMap<String, Vec<String>>>,
    directory: Option<PathBuf>,
}

impl Logouts {
    pub(super) fn new(token_key: Option<&Path>) -> Logouts {
        let directory = token_key.map(|key| key.with_added_extension("logouts"));
        Logouts { by_user: Mutex::default(), directory }
    }

    /// Whether a token with a valid signature was logged out.
    pub(super) fn contains(&self, user: &str, token: &str) -> bool {
        let id = token_id(token);
        let is_known = lock(&self.by_user).get(user).is_some_and(|ids| ids.contains(&id));
        is_known || self.stored(user).contains(&id)
    }

    /// Records a logout, merged with those that other gateways have stored, and keeps the newest `MAX_PER_USER`.
    pub(super) fn add(&self, user: &str, token: &str) {
        let mut by_user = lock(&self.by_user);
        let ids = by_user.entry(user.to_owned()).or_default();
        let new_ids: Vec<String> = self.stored(user).into_iter().filter(|id| !ids.contains(id)).collect();
        ids.extend(new_ids);
        ids.push(token_id(token));
        ids.drain(..ids.len().saturating_sub(MAX_PER_USER));
        if let Some(directory) = &self.directory
            && let Err(error) = store(directory, user, ids)
        {
            let directory = directory.display();
            tracing::warn!(%directory, %error, "failed to store a logout, so a restart undoes it; make the directory writable");
        }
    }

    fn stored(&self, user: &str) -> Vec<String> {
        let text =
            self.directory.as_ref().and_then(|directory| fs::read_to_string(directory.join(hash(user))).ok());
        text.unwrap_or_default().lines().map(str::to_owned).collect()
    }
}

fn store(directory: &Path, user: &str, ids: &[String]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    atomic_file::write(&directory.join(hash(user)), ids.join("\n"))
}

/// Hashes a JWT's claims. The signature covers their exact encoding, whereas the signature's own encoding is
/// malleable.
fn token_id(token: &str) -> String {
    hash(token.split('.').nth(1).unwrap_or_default())
}

fn hash(text: &str) -> String {
    hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..12])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateways_with_one_key_file_share_logouts() {
        let directory = tempfile::tempdir().unwrap();
        let start = || Logouts::new(Some(&directory.path().join("key")));
        let first = start();
        let second = start();
        first.add("ann", "a.1.s");
        second.add("ann", "a.2.s");
        first.add("ann", "a.3.s");
        for gateway in [first, second, start()] {
            assert!(["a.1.s", "a.2.s", "a.3.s="].iter().all(|token| gateway.contains("ann", token)));
            assert!(!gateway.contains("ann", "a.4.s"));
        }
    }
}

//! The agent's copy of the grants. The master sends them after each registration and each change. The copy is kept on
//! disk, so that it also holds after a restart without a master.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use security::access::{Acls, Grants, Policy};
use tokio::sync::watch;

use super::Paths;

const FILE: &str = "grants.json";

/// The agent's policy, with the file of its grants. Clones share the policy.
#[derive(Clone, Debug)]
pub(crate) struct AgentPolicy {
    policy: watch::Sender<Policy>,
    file: PathBuf,
}

impl AgentPolicy {
    /// Loads the copy. If it is damaged, no client has a role until the master sends the grants.
    pub(crate) fn load(acls: Option<Arc<Acls>>, paths: &Paths) -> AgentPolicy {
        let file = paths.meta().join(FILE);
        let grants = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Grants::default()),
            read => read.and_then(|json| Ok(Grants::from_json(&json)?)),
        };
        let grants = grants.unwrap_or_else(|error| {
            tracing::warn!(
                "can't read {}: {error}; requests are refused until the agent has registered",
                file.display()
            );
            no_grants()
        });
        AgentPolicy { policy: watch::Sender::new(Policy { acls, grants: grants.into() }), file }
    }

    pub(crate) fn now(&self) -> Policy {
        self.policy.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Policy> {
        self.policy.subscribe()
    }

    /// Applies the grants that the master has sent.
    pub(crate) fn set_grants(&self, json: &[u8]) {
        let grants = Grants::from_json(json).unwrap_or_else(|error| {
            tracing::error!(
                "can't read the master's grants: {error}; requests are refused. Upgrade this agent"
            );
            no_grants()
        });
        self.policy.send_if_modified(|policy| {
            let is_new = *policy.grants != grants;
            policy.grants = grants.into();
            is_new
        });
    }

    /// Writes the grants to disk whenever they change; never returns.
    pub(crate) fn save_changes(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut policy, file) = (self.subscribe(), self.file.clone());
        async move {
            while policy.changed().await.is_ok() {
                let (json, path) = (policy.borrow_and_update().grants.to_json(), file.clone());
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&path, &json)).await {
                    tracing::warn!(
                        "can't write {}: {error}; after a restart the earlier grants hold until the agent has registered",
                        file.display()
                    );
                }
            }
        }
    }
}

fn no_grants() -> Grants {
    Grants { rows: Vec::new(), ..Grants::default() }
}

fn write(path: &Path, json: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(json)?;
    file.sync_all()?;
    fs::rename(new, path)
}

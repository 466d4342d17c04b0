//! The agent's copy of the grants. The master sends them after each registration and each change. The copy is kept on
//! disk, so that it also holds after a restart without a master.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use model::problems::{Problem, ProblemKind, Subject};
use security::access::{self, AccessPolicy, AccessRecord, Acls};
use tokio::sync::watch;

use super::{Confinement, Paths};
use crate::config::Config;

const FILE: &str = "grants.json";
const MASTER_ACLS_FILE: &str = "master_acls.json";

/// The agent's policy, with the file of its grants. Clones share the policy.
#[derive(Clone, Debug)]
pub(crate) struct AgentPolicy {
    policy: watch::Sender<AccessPolicy>,
    file: PathBuf,
    /// The `run_tasks` rules of the master's ACL file.
    master_acls: watch::Sender<Option<Arc<Acls>>>,
    /// Set while the master's grants can't be parsed, so that their workload policies are unknown.
    is_unreadable: Arc<AtomicBool>,
    /// Without `--switch_user` every process runs as the agent's user, whatever the ACL files say.
    switch_user: bool,
}

impl AgentPolicy {
    /// Loads the copy. If it is damaged, no client has a role until the master sends the grants.
    pub(crate) fn load(config: &Config, paths: &Paths) -> AgentPolicy {
        let file = paths.meta().join(FILE);
        let grants = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(AccessRecord::default()),
            read => read.and_then(|json| Ok(AccessRecord::from_json(&json)?)),
        };
        let grants = grants.unwrap_or_else(|error| {
            tracing::warn!(
                "can't read {}: {error}; requests are refused until the agent has registered",
                file.display()
            );
            no_grants()
        });
        let master_acls = fs::read_to_string(file.with_file_name(MASTER_ACLS_FILE)).unwrap_or_default();
        AgentPolicy {
            policy: watch::Sender::new(AccessPolicy { acls: config.acls.clone(), grants: grants.into() }),
            file,
            master_acls: watch::Sender::new(parse_acls(&master_acls)),
            is_unreadable: Arc::default(),
            switch_user: config.switch_user,
        }
    }

    /// The current rules for the processes of a workload.
    pub(crate) fn confinement(
        &self,
        paths: &[access::Path],
        principal: Option<&str>,
    ) -> Result<Confinement, String> {
        if self.is_unreadable.load(Ordering::Relaxed) {
            return Err("This agent can't read the master's workload policies; upgrade the agent".to_owned());
        }
        Ok(Confinement::new(self.now().grants, self.task_acls(), paths, principal))
    }

    /// The ACL files whose `run_tasks` rules apply to processes.
    pub(crate) fn task_acls(&self) -> Vec<Arc<Acls>> {
        if !self.switch_user {
            return Vec::new();
        }
        self.now().acls.into_iter().chain(self.master_acls.borrow().clone()).collect()
    }

    /// Applies and stores the `run_tasks` rules that the master has sent. They change only with a master's flags.
    pub(crate) fn set_master_acls(&self, json: &str) {
        let acls = parse_acls(json);
        if self.master_acls.send_replace(acls.clone()) == acls {
            return;
        }
        let file = self.file.with_file_name(MASTER_ACLS_FILE);
        if let Err(error) = write(&file, json.as_bytes()) {
            tracing::warn!(
                "can't write {}: {error}; after a restart the earlier rules apply until the agent has \
                 registered",
                file.display()
            );
        }
    }

    pub(crate) fn now(&self) -> AccessPolicy {
        self.policy.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<AccessPolicy> {
        self.policy.subscribe()
    }

    /// Applies the grants that the master has sent. Returns the agent's copy if it is newer: the master may need it.
    pub(crate) fn set_grants(&self, json: &[u8]) -> Option<Arc<AccessRecord>> {
        let grants = AccessRecord::from_json(json);
        self.is_unreadable.store(grants.is_err(), Ordering::Relaxed);
        let unusable = |cause: String, remedy: &str| {
            Problem::critical(ProblemKind::GrantsUnusable, Subject::this_host(), cause, remedy)
        };
        let mut problem = grants.as_ref().err().map(|error| {
            unusable(
                format!("can't read the master's grants, so requests are refused: {error}"),
                "upgrade this agent",
            )
        });

        let grants = grants.unwrap_or_else(|_| no_grants());
        let copy = self.now().grants;
        // Changes after a restore may have taken the master's version past that of the copy.
        let is_ahead = copy.is_ahead_of(&grants) || (grants.tokens.needs_review() && grants.rewinds(&copy));
        if copy.overrides(&grants) {
            let cause = format!(
                "the master has lost its grants and workload policies, so this agent keeps its copy in {}",
                self.file.display()
            );
            problem.get_or_insert(unusable(cause, AccessRecord::LOSS_REMEDY));
        } else if *copy != grants {
            self.policy.send_modify(|policy| policy.grants = grants.into());
        }

        serving::problems::set("grants of the agent", problem);
        is_ahead.then_some(copy)
    }

    /// Writes the grants to disk whenever they change; never returns.
    pub(crate) fn save_changes(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut policy = self.subscribe();
        let file = self.file.clone();
        async move {
            while policy.changed().await.is_ok() {
                let json = policy.borrow_and_update().grants.to_json();
                let path = file.clone();
                if let Ok(Err(error)) = background::spawn_blocking(move || write(&path, &json)).await {
                    tracing::warn!(
                        "can't write {}: {error}; after a restart the earlier grants apply until the agent \
                         has registered",
                        file.display()
                    );
                }
            }
        }
    }
}

/// Parses the master's rules. `None` for invalid text, including the empty text of a master without an ACL file.
fn parse_acls(json: &str) -> Option<Arc<Acls>> {
    Acls::parse(json).ok().map(|(acls, _)| acls.into())
}

/// A record that gives no client any role, for when the real grants can't be read.
fn no_grants() -> AccessRecord {
    AccessRecord { rows: Vec::new(), ..AccessRecord::default() }
}

fn write(path: &Path, json: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    atomic_file::write(path, json)
}

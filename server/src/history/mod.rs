//! Finds what workloads need of the servers' images and file copies, and what is only history.
//!
//! It reads the schedulers' stores instead of their APIs, so a scheduler that is down or starting hides nothing. If any
//! source is unknown, so is the result, and nothing is evicted.

mod file_copies;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use client::{AgentList, Master, TaskList, TaskListWithJson};
use coordination::StoreContents;
use image_registry::{BoxFuture, Registry, Scope, Uses};
use marathon::logic::{RecordChange, StoredState};
use master::logic::SecretShortage;
use model::cluster_images::Repository;
use model::releases::ReleaseUses;
use model::secrets::SecretPath;

/// Where the workloads of `tepui server` or `tepui dev` are recorded.
pub(crate) trait Sources: Send + Sync {
    fn master(&self) -> Option<Master>;
    fn schedulers(&self) -> BoxFuture<'_, Option<Schedulers>>;
}

pub(crate) struct Schedulers {
    pub marathon: StoreContents,
    pub chronos: StoreContents,
}

/// The records that may name images and file copies.
#[derive(Debug, Default)]
struct Workloads {
    /// Each with a description, such as "a job".
    needed: Vec<(String, Vec<u8>)>,
    /// Earlier definitions with their last versions, and releases with their times. Both are milliseconds since the epoch.
    history: Vec<(i64, Vec<u8>)>,
    /// When each apply in progress has begun, by the path of its stack.
    applies: BTreeMap<String, f64>,
}

impl Workloads {
    /// Reads the schedulers' records, the live tasks and, for `Scope::Stored`, the stacks. `None` if any of them is unknown.
    async fn read(sources: &dyn Sources, scope: Scope) -> Option<Workloads> {
        let master = sources.master()?;
        let mut workloads = Workloads::default();
        // The stacks are read before and after the schedulers, to see an apply that ends or begins meanwhile.
        if scope == Scope::Stored {
            workloads.add_stacks(&master).await?;
        }

        let Schedulers { marathon, chronos } = sources.schedulers().await?;
        workloads.needed.extend(chronos.records.into_values().map(|record| ("a job".to_owned(), record)));
        let records = marathon.records.iter().map(|(key, content)| (key.as_str(), content.as_slice()));
        let state = StoredState::read(marathon.epoch, records).ok()?;
        if scope == Scope::Active {
            workloads.add_current_versions(state, &marathon)?;
        } else {
            workloads.add_all_versions(&state, marathon);
            // After a failover, the tasks of agents that aren't back are unknown.
            if !master.get::<AgentList>("/slaves").await.ok()?.recovered_slaves.is_empty() {
                return None;
            }
        }

        let list: TaskListWithJson = master.get(TaskList::LIVE_PATH).await.ok()?;
        for task in list.tasks.iter().filter(|task| !task.is_terminal()) {
            workloads.needed.push(("a task".to_owned(), task.json["container"].to_string().into_bytes()));
        }

        if scope == Scope::Stored {
            workloads.add_stacks(&master).await?;
        }
        Some(workloads)
    }

    /// Marks the settings of all stacks as needed, and adds their releases and the applies in progress. `None` if they can't be read.
    async fn add_stacks(&mut self, master: &Master) -> Option<()> {
        for stack in master.find_stacks("").await.ok()? {
            self.needed.push(("a stack".to_owned(), serde_json::to_vec(&stack.settings).ok()?));
            if let Some(lease) = stack.lease {
                self.applies.entry(format!("/{}", stack.name)).or_insert(lease.since);
            }
        }
        self.add_releases(master.release_uses("").await.ok()?);
        Some(())
    }

    /// Releases are history, except one to which a rollback is returning.
    fn add_releases(&mut self, releases: Vec<ReleaseUses>) {
        for release in releases {
            let record = Vec::from_iter(release.names).join(" ").into_bytes();
            if release.is_held {
                self.needed.push((format!("a rollback of the stack {}", release.stack), record));
            } else {
                self.history.push(((release.time * 1000.0) as i64, record));
            }
        }
    }

    /// Marks the apps' current versions as needed, including those to which running deployments may roll back.
    /// `None` if the record of such a version is missing.
    fn add_current_versions(&mut self, state: StoredState, marathon: &StoreContents) -> Option<()> {
        for (id, app) in state.apps {
            let earlier = app
                .rollout
                .into_iter()
                .flat_map(|rollout| [rollout.previous, rollout.replaced.and_then(|replaced| replaced.goal)]);
            for goal in earlier.chain([app.desired, app.active]).flatten() {
                let key = RecordChange::Spec(id.clone(), goal.config, None).key();
                self.needed.push((format!("the app {id}"), marathon.records.get(&key)?.clone()));
            }
        }
        Some(())
    }

    /// A record counts as needed unless it is known to be history.
    fn add_all_versions(&mut self, state: &StoredState, mut marathon: StoreContents) {
        for ((id, config), version) in state.history() {
            let record = marathon.records.remove(&RecordChange::Spec(id, config, None).key());
            self.history.extend(record.map(|record| (version.millis(), record)));
        }
        // The apps' state records name images and files only in the messages of failures.
        for id in state.apps.keys() {
            marathon.records.remove(&RecordChange::App(id.clone(), None).key());
        }
        self.needed.extend(marathon.records.into_values().map(|record| ("an app".to_owned(), record)));
    }
}

/// Finds the images that workloads and their history name. `None` unless all uses are known.
pub(crate) async fn find_image_uses(sources: &dyn Sources, scope: Scope) -> Option<Uses> {
    let workloads = Workloads::read(sources, scope).await?;
    let mut uses = Uses::default();
    workloads.needed.iter().for_each(|(user, record)| uses.scan(user, record));
    workloads.history.iter().for_each(|(version, record)| uses.scan_history(*version, record));
    workloads.applies.keys().for_each(|stack| uses.add_apply(stack));
    Some(uses)
}

/// Lets the master evict file copies, and Marathon look up images.
pub(crate) struct History {
    pub sources: Arc<dyn Sources>,
    pub registry: Arc<Registry>,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").finish_non_exhaustive()
    }
}

impl master::config::SecretHistory for History {
    fn choose_evicted(&self, shortage: SecretShortage) -> BoxFuture<'_, Option<Vec<SecretPath>>> {
        Box::pin(async move {
            let workloads = Workloads::read(&*self.sources, Scope::Stored).await?;
            Some(file_copies::choose_evicted(&shortage, &workloads))
        })
    }
}

impl marathon::api::ImageRegistry for History {
    fn lacks<'a>(&'a self, repository: &'a Repository, target: &'a str) -> BoxFuture<'a, bool> {
        self.registry.lacks(repository, target)
    }
}

#[cfg(test)]
mod tests {
    use master::logic::SecretSize;

    use super::*;

    #[test]
    fn releases_rank_among_versions_and_a_held_one_stays() {
        let path = |name: &str| format!("/shop/stack-{name}-0123456789abcdef");
        let size = |name: &str| SecretSize { path: path(name).parse().unwrap(), bytes: 1, changed: 0.0 };
        let release = |name: &str, time, is_held| ReleaseUses {
            time,
            is_held,
            names: [path(name), format!("sha256:{}", "a".repeat(64))].into(),
            ..ReleaseUses::default()
        };
        let mut workloads = Workloads::default();
        workloads.history.push((2500, path("version").into_bytes()));
        workloads.add_releases(vec![
            release("new", 3.0, false),
            release("old", 2.0, false),
            release("held", 1.0, true),
        ]);
        let evict = |count| {
            let neighbours = ["held", "new", "old", "version", "unused"].map(size).into();
            let shortage = SecretShortage { new: size("next"), count, bytes: 0, neighbours };
            let evicted = file_copies::choose_evicted(&shortage, &workloads);
            evicted.iter().map(|path| path.as_str().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(evict(4), ["unused", "old", "version", "new"].map(path));
        assert!(evict(5).is_empty());
    }
}

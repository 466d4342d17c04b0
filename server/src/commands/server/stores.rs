//! The four stores of a cluster, and read access to them while their components run.

use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use cluster::Layout;
use coordination::{FencedStore, FencedStoreError, FileStore, Session, ZooKeeperStore};
use tokio::sync::watch;

use super::ensemble::Access;

/// Timeout of the ZooKeeper sessions of a server.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const NO_QUORUM_REMEDY: &str =
    "try again; if no majority of the servers returns, stop one and run `tepui backup` there as root";

/// A component that keeps records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Component {
    Cluster,
    Master,
    Marathon,
    Chronos,
}

impl Component {
    pub const ALL: [Component; 4] =
        [Component::Cluster, Component::Master, Component::Marathon, Component::Chronos];

    pub fn name(self) -> &'static str {
        match self {
            Component::Cluster => "cluster",
            Component::Master => "master",
            Component::Marathon => "marathon",
            Component::Chronos => "chronos",
        }
    }

    /// The component's own name for its store.
    fn store_name(self) -> &'static str {
        if self == Component::Master { "registry" } else { self.name() }
    }

    /// The file of its embedded store.
    pub fn file(self, layout: &Layout) -> PathBuf {
        layout.store(self.name()).join(self.file_name())
    }

    pub fn file_name(self) -> String {
        format!("{}.redb", self.store_name())
    }

    /// The ZooKeeper node of its store, below the path of its election.
    pub fn node(self) -> String {
        format!("tepui_{}", self.store_name())
    }
}

/// Marks the stores as in use until the result is dropped, wherever their records are.
pub(super) fn mark_serving(layout: &Layout) -> std::io::Result<File> {
    let dir = File::open(layout.store(Component::Cluster.name()))?;
    dir.lock_shared()?;
    Ok(dir)
}

/// Whether a server runs in this work directory.
pub fn is_serving(layout: &Layout) -> bool {
    let dir = File::open(layout.store(Component::Cluster.name()));
    dir.is_ok_and(|dir| matches!(dir.try_lock(), Err(TryLockError::WouldBlock)))
}

/// The embedded stores. A file can be opened only once, so components, backups and the copy to ZooKeeper share these.
#[derive(Clone, Debug)]
pub struct Files(Arc<[FileStore]>);

impl Files {
    /// Opens and verifies all files. Only the first start of a cluster may create any. Blocks.
    pub fn open(layout: &Layout, is_new_cluster: bool) -> Result<Files, FencedStoreError> {
        let open = |component: &Component| {
            let path = component.file(layout);
            if is_new_cluster {
                // Only creates the file; the store is closed again at once.
                FileStore::open(&path)?;
            }
            FileStore::open_existing(&path)
        };
        Component::ALL.iter().map(open).collect::<Result<_, _>>().map(Files)
    }

    /// Whether a write has failed on a full disk since the last call.
    pub fn take_out_of_space(&self) -> bool {
        // Unlike `any`, `count` visits every store, which resets all their flags.
        self.0.iter().filter(|store| store.take_out_of_space()).count() > 0
    }

    pub fn share(&self, component: Component) -> FileStore {
        self.0[component as usize].share()
    }
}

/// The location of the current records.
#[derive(Clone, Default)]
pub(super) enum Source {
    /// In the embedded stores of another server.
    #[default]
    Elsewhere,
    Files(Files),
    ZooKeeper(Access),
}

/// Read access to the current records. Clones share the same state.
#[derive(Clone, Default)]
pub struct Stores(watch::Sender<Source>);

impl Stores {
    pub(super) fn set(&self, source: Source) {
        self.0.send_replace(source);
    }

    /// A store for [`FencedStore::read`]. Calling [`FencedStore::lead`] on it would fence off the component.
    pub async fn reader(&self, component: Component) -> anyhow::Result<Box<dyn FencedStore>> {
        let source = self.0.borrow().clone();
        match source {
            Source::Elsewhere => {
                bail!("this server doesn't have the cluster's state yet; try again in a minute")
            }
            Source::Files(files) => Ok(Box::new(files.share(component))),
            Source::ZooKeeper(access) => {
                let url = access.url(component).context("the cluster has no ZooKeeper ensemble")?;
                let session = match Session::open(&url, SESSION_TIMEOUT).await {
                    // The error names the tunnels' loopback ports, which tell the operator nothing.
                    Err(error) if access.is_tunnelled() => {
                        tracing::debug!("{}", model::error_chain(&error));
                        bail!("ZooKeeper on the servers has no quorum, or doesn't answer; {NO_QUORUM_REMEDY}")
                    }
                    opened => opened.context(NO_QUORUM_REMEDY)?,
                };
                Ok(Box::new(ZooKeeperStore::new(session, &component.node())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use coordination::RecordChange;

    use super::*;

    #[tokio::test]
    async fn a_reader_sees_the_records_of_a_running_component() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let stores = Stores::default();
        assert!(stores.reader(Component::Master).await.is_err());
        let files = Files::open(&layout, true).unwrap();
        stores.set(Source::Files(files.clone()));
        for component in Component::ALL {
            let mut store = files.share(component);
            store.lead(1).await.unwrap();
            let put = || vec![RecordChange::Put { key: component.name().to_owned(), value: Vec::new() }];
            store.write(put()).await.unwrap();
            let read = stores.reader(component).await.unwrap().read().await.unwrap().unwrap();
            assert_eq!(read.records.keys().collect::<Vec<_>>(), [component.name()]);
            store.write(put()).await.expect("a reader doesn't fence off the component");
        }
        assert_eq!(Component::Cluster.file(&layout), layout.cluster_store());
        assert_eq!(Component::Cluster.node(), cluster::STORE_NAME);
    }
}

//! The content of a backup, as JSON: the cluster's keys, and the records of its four stores.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use cluster::{Handle, Keys};
use commands::backup::Summary;
use coordination::{FencedStore, StoreContents};
use serde::{Deserialize, Serialize};

use crate::commands::server::{Component, Stores};

/// Apps and jobs come first, so that the secrets, networks and hosts that they refer to are in the backup.
const READ_ORDER: [Component; 4] =
    [Component::Marathon, Component::Chronos, Component::Master, Component::Cluster];
/// How often a store is read again while it keeps changing.
const MAX_REREADS: usize = 8;

#[derive(Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) cluster_id: String,
    /// When all stores had been read, in milliseconds since 1970.
    pub(super) millis: i64,
    pub(super) keys: Keys,
    /// By [`Component::name`].
    pub(super) stores: BTreeMap<String, EncodedStore>,
    /// The tags and quotas of the image registry, without blobs.
    #[serde(default)]
    pub(super) images: image_registry::Catalog,
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedStore {
    epoch: u64,
    /// The values are in base64.
    records: BTreeMap<String, String>,
}

impl From<StoreContents> for EncodedStore {
    fn from(StoreContents { epoch, records }: StoreContents) -> EncodedStore {
        let records = records.into_iter().map(|(key, value)| (key, BASE64_STANDARD.encode(value)));
        EncodedStore { epoch, records: records.collect() }
    }
}

impl Snapshot {
    /// Reads the live stores of this server.
    pub(super) async fn take(handle: &Handle, stores: &Stores) -> anyhow::Result<Snapshot> {
        super::rehearsal::refuse_saving(&handle.view().borrow())?;
        let mut contents = BTreeMap::new();
        for component in READ_ORDER {
            let name = component.name();
            let read = async { read_stable(&mut *stores.reader(component).await?).await };
            let records = read.await.with_context(|| format!("failed to read the {name} store"))?;
            contents.insert(name.to_owned(), records.into());
        }
        let cluster_id = handle.view().borrow().id.clone();
        let snapshot = Snapshot {
            images: image_registry::read_catalog(&handle.layout().image_registry(&cluster_id))?,
            cluster_id,
            millis: jiff::Timestamp::now().as_millisecond(),
            keys: Keys::read(handle.layout())?,
            stores: contents,
        };
        snapshot.summary().context("apps or jobs changed during the backup; try again")?;
        Ok(snapshot)
    }

    /// Parses a decrypted backup. The error leaves out the parser's message, which could quote a key.
    pub(super) fn decode(json: &[u8]) -> anyhow::Result<Snapshot> {
        serde_json::from_slice(json).map_err(|_| {
            anyhow!("the backup has unrecognized content; use the version of tepui that the servers ran")
        })
    }

    pub(super) fn store(&self, component: Component) -> anyhow::Result<StoreContents> {
        let name = component.name();
        let store = self.stores.get(name).with_context(|| format!("the backup lacks the {name} store"))?;
        let decode = |(key, value): (&String, &String)| Ok((key.clone(), BASE64_STANDARD.decode(value)?));
        let records = store.records.iter().map(decode).collect::<anyhow::Result<_>>();
        let records = records.with_context(|| format!("the backup's {name} store is invalid"))?;
        Ok(StoreContents { epoch: store.epoch, records })
    }

    /// Counts the apps and jobs. This also validates the snapshot: it fails unless both schedulers can start with their records.
    pub(super) fn summary(&self) -> anyhow::Result<Summary> {
        let marathon = marathon::logic::StoredState::read(0, pairs(&self.store(Component::Marathon)?))?;
        let chronos = chronos::logic::StoredState::read(0, pairs(&self.store(Component::Chronos)?))?;
        Ok(Summary {
            cluster_id: self.cluster_id.clone(),
            time: u64::try_from(self.millis / 1000).unwrap_or_default(),
            apps: marathon.apps.values().filter(|app| app.desired.is_some()).count(),
            jobs: chronos.jobs.len(),
        })
    }
}

fn pairs(store: &StoreContents) -> impl Iterator<Item = (&str, &[u8])> {
    store.records.iter().map(|(key, value)| (key.as_str(), value.as_slice()))
}

/// Reads a store until two reads are equal, since ZooKeeper has no snapshot reads. If the store keeps changing, the last
/// read is used: its records are whole but moments apart, and [`Snapshot::summary`] checks that they fit together.
async fn read_stable(store: &mut dyn FencedStore) -> anyhow::Result<StoreContents> {
    let mut last = store.read().await?;
    for _ in 0..MAX_REREADS {
        let next = store.read().await?;
        if next == last {
            break;
        }
        last = next;
    }
    last.context("the cluster is still starting; try again")
}

//! Copies of the schedulers' framework ids, beside their embedded stores. A scheduler that has lost its store needs the
//! id to recognize its tasks; as a new framework it would start second writers on their volumes.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use cluster::{Handle, Layout};
use coordination::StoreContents;

use crate::commands::server::{Component, Stores};

/// The key of the id in both schedulers' stores.
const KEY: &str = "framework";
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An id changes only when its framework is torn down.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);

fn path(layout: &Layout, scheduler: Component) -> PathBuf {
    layout.store(scheduler.name()).join("framework.json")
}

/// Keeps the copies of the framework ids up to date for as long as this server has the embedded stores.
pub async fn keep_copies(handle: Handle, stores: Stores) {
    let has_stores = || handle.view().borrow().storage.embedded_server() == Some(handle.address());
    while has_stores() {
        let mut pause = REFRESH_INTERVAL;
        for scheduler in [Component::Marathon, Component::Chronos] {
            if let Err(error) = copy(handle.layout(), &stores, scheduler).await {
                tracing::debug!("failed to copy the framework id of {}: {error:#}", scheduler.name());
                pause = RETRY_PAUSE;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Copies a scheduler's framework id from its store to the file beside it, if it has changed.
async fn copy(layout: &Layout, stores: &Stores, scheduler: Component) -> anyhow::Result<()> {
    let mut store = stores.reader(scheduler).await?;
    let id =
        store.read().await?.unwrap_or_default().records.remove(KEY).context("it has not registered yet")?;
    let path = path(layout, scheduler);
    if !fs::read(&path).is_ok_and(|copy| copy == id) {
        atomic_file::write(&path, id)?;
    }
    Ok(())
}

/// What replaces a damaged store; none if its component can't safely start without it.
pub(super) fn empty_store(layout: &Layout, component: Component) -> Option<StoreContents> {
    match component {
        Component::Cluster => None,
        Component::Master => Some(StoreContents::default()),
        Component::Marathon | Component::Chronos => {
            let id = fs::read(path(layout, component)).ok()?;
            Some(StoreContents { epoch: 0, records: [(KEY.to_owned(), id)].into() })
        }
    }
}

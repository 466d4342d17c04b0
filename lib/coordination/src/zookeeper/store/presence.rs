//! Looks up a store for its [`StoreGuard`].

use zookeeper_client::Error;

use super::ZooKeeperStore;
use super::layout::{Head, read_head};
use crate::store_guard::FoundStore;
use crate::{FencedStoreError, StoreGuard};

impl ZooKeeperStore {
    /// Shows the store to its guard, and first creates it if the operator accepts an empty one. The session must have
    /// synced with the quorum.
    pub(in crate::zookeeper) async fn show_to(&self, guard: &mut StoreGuard) -> Result<(), Error> {
        let mut found = self.look_up().await?;
        if found == Some(FoundStore::Absent) && guard.accepts_empty() {
            tracing::warn!("starting {} without records; remove --accept_empty_store now", self.root);
            // This can't wait for the election, where a refusing candidate may be ahead.
            let writer = self.session.client.session_id().to_string();
            if let Err(FencedStoreError::ZooKeeper { source, .. }) = self.raise_epoch(&writer, 0).await {
                return Err(source);
            }
            found = self.look_up().await?;
        }
        if let Some(found) = found {
            guard.observe(&self.root, found, unix_millis()).await;
        }
        Ok(())
    }

    /// `None` if the head is unreadable, which the next leader reports.
    async fn look_up(&self) -> Result<Option<FoundStore>, Error> {
        let content = match self.session.client.get_data(&self.root).await {
            Err(Error::NoNode) => return Ok(Some(FoundStore::Absent)),
            Err(Error::NoAuth) => return Ok(None),
            other => other?.0,
        };
        Ok(match read_head(&content, &self.root) {
            Ok(head) if head == Head::unwritten() => Some(FoundStore::Absent),
            Ok(head) => Some(head.started_empty.map_or(FoundStore::Established, FoundStore::StartedEmpty)),
            Err(_) => None,
        })
    }
}

pub(super) fn unix_millis() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

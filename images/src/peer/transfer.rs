//! The download of one image, shared by all pulls of it in this store: chooses parents, and replaces those that fail.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use locking::lock;

use super::connection::{Connection, ParentError};
use super::{ImageId, Offer, ParentRequest, Tracker, signature_blob};
use crate::digest::Digest;
use crate::limits::Limits;
use crate::signature::{Signature, SignatureVerifier};
use crate::store::StoreState;

/// Parents that may lack one blob, or fail during the whole transfer, before the registry is used.
const MAX_PARENTS: usize = 3;

pub(super) struct Transfer {
    pub(super) image: ImageId,
    /// What children get; none if this store doesn't serve.
    pub(super) offer: Option<Arc<Offer>>,
    is_private: bool,
    tracker: Arc<dyn Tracker>,
    limits: Limits,
    /// Locked during a request to the tracker, so that layers which fail together cause only one.
    assignment: tokio::sync::Mutex<Assignment>,
    /// Parents that are not used again.
    failed: Mutex<Vec<SocketAddr>>,
    /// The parents that have sent parts of each layer.
    senders: Mutex<HashMap<Digest, Vec<Arc<Connection>>>>,
}

enum Assignment {
    /// The tracker is asked only when something must be downloaded.
    NotAsked,
    Registry,
    Parent(Arc<Connection>),
}

impl Transfer {
    /// Joins the transfer of an image, or starts it.
    pub(super) fn join(
        store: &StoreState,
        tracker: Arc<dyn Tracker>,
        image: ImageId,
        is_private: bool,
    ) -> Arc<Self> {
        let mut transfers = lock(&store.peers.transfers);
        if let Some(transfer) = transfers.get(&image).and_then(Weak::upgrade) {
            return transfer;
        }
        transfers.retain(|_, transfer| transfer.strong_count() > 0);
        let transfer = Arc::new(Self {
            image: image.clone(),
            offer: tracker.is_serving().then(Arc::default),
            is_private,
            tracker,
            limits: store.limits.clone(),
            assignment: tokio::sync::Mutex::new(Assignment::NotAsked),
            failed: Mutex::default(),
            senders: Mutex::default(),
        });
        transfers.insert(image, Arc::downgrade(&transfer));
        transfer
    }

    /// The parent for a blob that the `tried` ones didn't deliver; none stands for the registry.
    pub(super) async fn parent(&self, tried: &[SocketAddr]) -> Option<Arc<Connection>> {
        if tried.len() >= MAX_PARENTS {
            return None;
        }
        let mut assignment = self.assignment.lock().await;
        let failed = lock(&self.failed).clone();
        let excluded = [tried, failed.as_slice()].concat();
        let is_usable = match &*assignment {
            Assignment::Registry => return None,
            Assignment::Parent(current) if !excluded.contains(&current.parent.address) => {
                return Some(current.clone());
            }
            // A parent that only lacks this blob may have the others.
            Assignment::Parent(current) => !failed.contains(&current.parent.address),
            Assignment::NotAsked => false,
        };
        let assigned = if failed.len() < MAX_PARENTS { self.ask_tracker(excluded).await } else { None };
        match &assigned {
            Some(connection) => *assignment = Assignment::Parent(connection.clone()),
            None if is_usable => {}
            None => *assignment = Assignment::Registry,
        }
        assigned
    }

    async fn ask_tracker(&self, not_from: Vec<SocketAddr>) -> Option<Arc<Connection>> {
        let image = self.image.clone();
        let request = ParentRequest { image, is_private: self.is_private, not_from: not_from.clone() };
        let parent =
            self.tracker.find_parent(request).await.filter(|parent| !not_from.contains(&parent.address))?;
        tracing::info!(image = %self.image.repository, agent = %parent.hostname, "pulling from another agent");
        let connection = Connection::new(parent, self.image.clone(), &self.limits);
        connection.inspect_err(|error| tracing::warn!(%error, "can't pull from other agents")).ok()
    }

    /// Records that a parent didn't deliver a blob.
    pub(super) fn record_failure(&self, connection: &Connection, blob: &Digest, error: &ParentError) {
        let agent = &connection.parent.hostname;
        // A missing blob isn't a fault: the parent's cache has evicted it, or the parent got the layer from another blob.
        if matches!(error, ParentError::Missing) {
            tracing::debug!(%agent, %blob, "this agent doesn't have the blob");
            return;
        }
        tracing::warn!(%agent, %blob, "can't pull from this agent: {error}; trying another one or the registry");
        let mut failed = lock(&self.failed);
        if !failed.contains(&connection.parent.address) {
            failed.push(connection.parent.address);
        }
    }

    /// Remembers that a parent has sent part of a layer, for [`Transfer::blame_senders`].
    pub(super) fn record_sender(&self, connection: &Arc<Connection>, blob: &Digest) {
        let mut senders = lock(&self.senders);
        let senders = senders.entry(blob.clone()).or_default();
        if !senders.iter().any(|other| Arc::ptr_eq(other, connection)) {
            senders.push(connection.clone());
        }
    }

    /// Gives up the parents that have sent parts of a layer with wrong content. Returns whether there were any.
    pub(super) fn blame_senders(&self, blob: &Digest) -> bool {
        let senders = lock(&self.senders).remove(blob).unwrap_or_default();
        for connection in &senders {
            self.record_failure(connection, blob, &ParentError::WrongContent);
            connection.request_recheck(blob);
        }
        !senders.is_empty()
    }

    /// A signature that the verifier accepts; none if no parent has one. Parents may trust other keys, or have no policy.
    pub(super) async fn signature(&self, verifier: &mut SignatureVerifier) -> Option<Signature> {
        let blob = signature_blob();
        let mut tried = Vec::new();
        loop {
            let connection = self.parent(&tried).await?;
            match connection.read_whole(&blob, self.limits.manifest_bytes).await {
                Ok(bytes) => match serde_json::from_slice::<Signature>(&bytes) {
                    Ok(signature) if verifier.accepts(&signature) => return Some(signature),
                    _ => {}
                },
                Err(error) => self.record_failure(&connection, &blob, &error),
            }
            tried.push(connection.parent.address);
        }
    }

    /// A verified index, manifest or configuration; none if no parent delivers it.
    pub(super) async fn document(&self, digest: &Digest) -> Option<Bytes> {
        let mut tried = Vec::new();
        loop {
            let connection = self.parent(&tried).await?;
            match connection.document(digest, self.limits.manifest_bytes).await {
                Ok(bytes) => return Some(bytes),
                Err(error) => self.record_failure(&connection, digest, &error),
            }
            tried.push(connection.parent.address);
        }
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.tracker.pull_finished(&self.image);
    }
}

//! Serves blobs to other agents: from the store, or from a pull in progress. The caller has checked the ticket.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use locking::lock;
use tokio::sync::watch;

use super::ImageId;
use super::offer::{Blobs, OfferedBlob};
use crate::digest::Digest;
use crate::store::{BlobFile, StoreState, StoredBlob};

/// Maximum wait for bytes that have not arrived here yet. It is shorter than the silence that a child tolerates.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The answer to a request for a blob.
pub enum Served {
    /// The blob is not part of the image, or this store doesn't have it.
    Missing,
    /// The requested bytes have not arrived yet; the request should be repeated.
    Waiting,
    /// The blob from the requested offset on.
    Content {
        /// Bytes of the whole blob.
        size: u64,
        /// Ends early if the blob's own download pauses or fails.
        pieces: BoxStream<'static, Bytes>,
    },
}

/// Serves a blob of an image from the offset `from` on: from the store, or else from a pull in progress.
pub(crate) async fn serve(store: Arc<StoreState>, image: ImageId, blob: Digest, from: u64) -> Served {
    // Subscribe before the store is searched, so that a pull which finishes meanwhile is found in one of the two.
    let transfer = lock(&store.peers.transfers).get(&image).and_then(Weak::upgrade);
    let offer = transfer.and_then(|transfer| Some(transfer.offer.as_ref()?.subscribe()));
    if let Some(served) = from_store(&store, &image, &blob, from).await {
        return served;
    }
    let Some(offer) = offer else { return Served::Missing };
    match tokio::time::timeout(MAX_WAIT, from_offer(&store, offer, &blob, from)).await {
        Ok(Some(served)) => served,
        Ok(None) => from_store(&store, &image, &blob, from).await.unwrap_or(Served::Missing),
        Err(_) => Served::Waiting,
    }
}

/// Verifies the cached blob of a layer that a child has found damaged, and removes it if it is.
pub(crate) fn recheck(store: &StoreState, image: &ImageId, blob: &Digest) {
    if let Some(StoredBlob::Layer { diff_id, .. }) = store.find_shared(image, blob) {
        store.verify_blob(&diff_id, blob);
    }
}

/// None if the image is not in the store.
async fn from_store(store: &Arc<StoreState>, image: &ImageId, blob: &Digest, from: u64) -> Option<Served> {
    let image = image.clone();
    let digest = blob.clone();
    Some(match store.blocking(move |store| store.find_shared(&image, &digest)).await? {
        StoredBlob::Missing => Served::Missing,
        StoredBlob::Document(bytes) => document(bytes.into(), from),
        StoredBlob::Layer { diff_id, size } => cached_layer(store, diff_id, blob, size, from).await,
    })
}

/// Waits until the pull has bytes of the blob at the offset. None if the pull finishes or fails before that.
async fn from_offer(
    store: &Arc<StoreState>,
    mut offer: watch::Receiver<Option<Blobs>>,
    blob: &Digest,
    from: u64,
) -> Option<Served> {
    loop {
        let offered = offer.borrow_and_update().as_ref().map(|blobs| blobs.get(blob).cloned());
        match offered {
            // The pull doesn't know its blobs yet, or hasn't begun this one.
            None | Some(Some(OfferedBlob::Pending)) => {}
            // The image has no such blob.
            Some(None) => return Some(Served::Missing),
            Some(Some(OfferedBlob::Document(bytes))) => return Some(document(bytes, from)),
            Some(Some(OfferedBlob::Stored { diff_id, size })) => {
                return Some(cached_layer(store, diff_id, blob, size, from).await);
            }
            Some(Some(OfferedBlob::Downloading(mut file))) => {
                if file.wait_for_bytes(from).await {
                    return Some(layer(store.clone(), file, from));
                }
            }
        }
        offer.changed().await.ok()?;
    }
}

fn document(bytes: Bytes, from: u64) -> Served {
    match usize::try_from(from).ok().filter(|from| *from < bytes.len()) {
        Some(from) => {
            Served::Content { size: bytes.len() as u64, pieces: stream::iter([bytes.slice(from..)]).boxed() }
        }
        None => Served::Missing,
    }
}

async fn cached_layer(
    store: &Arc<StoreState>,
    diff_id: Digest,
    blob: &Digest,
    size: u64,
    from: u64,
) -> Served {
    let blob = blob.clone();
    match store.blocking(move |store| store.open_blob(&diff_id, &blob, size)).await {
        Some(file) if from < size => layer(store.clone(), file, from),
        _ => Served::Missing,
    }
}

/// Streams a file as far as it is written. A waiting child costs no thread, and one buffer at most.
fn layer(store: Arc<StoreState>, file: BlobFile, from: u64) -> Served {
    let size = file.size;
    let pieces = stream::unfold((file, from), move |(mut file, at)| {
        let store = store.clone();
        async move {
            if at >= size || tokio::time::timeout(MAX_WAIT, file.wait_for_bytes(at)).await != Ok(true) {
                return None;
            }
            let piece = file.read(at).await.ok()?;
            let length = piece.len() as u64;
            store.peers.to_agents.fetch_add(length, Ordering::Relaxed);
            Some((piece, (file, at + length)))
        }
    });
    Served::Content { size, pieces: pieces.boxed() }
}

//! What a pull in progress can give to its children.
//!
//! A manifest can list any blob, so a layer is offered only once the pull has got access to it: while it arrives from
//! the image's own repository, or after the store has granted it to that repository.

use std::collections::HashMap;

use bytes::Bytes;
use tokio::sync::watch;

use crate::digest::Digest;
use crate::store::BlobFile;

/// The blobs of an image that is being pulled. Dropping it ends the wait of its children.
#[derive(Default)]
pub(crate) struct Offer(watch::Sender<Option<Blobs>>);

/// The documents and layers of an image, by digest.
pub(super) type Blobs = HashMap<Digest, OfferedBlob>;

#[derive(Clone)]
pub(super) enum OfferedBlob {
    Document(Bytes),
    /// A layer whose download has not begun.
    Pending,
    Downloading(BlobFile),
    /// A layer in the store. Its blob may not be cached.
    Stored {
        diff_id: Digest,
        size: u64,
    },
}

impl Offer {
    /// Publishes the verified documents and the digests of the layers, unless another pull of the image has done so.
    pub(crate) fn publish(&self, documents: Vec<(Digest, Bytes)>, layers: Vec<Digest>) {
        let documents = documents.into_iter().map(|(digest, bytes)| (digest, OfferedBlob::Document(bytes)));
        let layers = layers.into_iter().map(|digest| (digest, OfferedBlob::Pending));
        self.0.send_modify(|blobs| _ = blobs.get_or_insert_with(|| layers.chain(documents).collect()));
    }

    /// Offers a layer while it arrives in a file; `None` withdraws it.
    pub(crate) fn set_download(&self, blob: &Digest, file: Option<BlobFile>) {
        self.set(blob, file.map_or(OfferedBlob::Pending, OfferedBlob::Downloading));
    }

    pub(crate) fn set_stored(&self, blob: &Digest, diff_id: Digest, size: u64) {
        self.set(blob, OfferedBlob::Stored { diff_id, size });
    }

    /// Updates a blob's state, unless the offer hasn't been published yet.
    fn set(&self, blob: &Digest, state: OfferedBlob) {
        self.0.send_modify(|blobs| _ = blobs.as_mut().map(|blobs| blobs.insert(blob.clone(), state)));
    }

    /// The blobs are `None` until the documents are known.
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Blobs>> {
        self.0.subscribe()
    }
}

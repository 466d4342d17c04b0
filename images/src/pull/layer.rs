//! Pulls one layer from its source into the store, in four stages at once, each on a thread of its own.
//!
//! ```text
//! saved part, network -> hash of the blob, decompress -> hash of the tar
//!                        (saves new bytes)            -> unpack into staging
//! ```
//! Only when both digests are right is the staged directory renamed into the store. If the content is wrong and came from
//! another agent, a mirror or several responses, the layer is downloaded again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;

use background::{JoinHandle, spawn_blocking};
use bytes::Bytes;
use tokio::sync::mpsc;

use super::blocking;
use super::error::LayerError;
use super::inflate::Inflater;
use super::pipe::{self, Flow, TarReader};
use super::plan::PlannedLayer;
use super::reserve::{GuardedTar, require_room};
use crate::digest::{Algorithm, Digest, Hasher};
use crate::peer::Offer;
use crate::progress::{Fanout, LayerEvent, Progress as _};
use crate::source::{BlobBody, BlobSource, FetchOptions};
use crate::store::{
    BlobFile, LayerAccess, LayerLease, LayerOrigin, LayerRecord, Partial, StagedLayer, StoreState,
};
use crate::unpack::{UnpackLimits, Unpacked, unpack_below};

/// Bytes between two progress events.
const PROGRESS_STEP: u64 = 512 << 10;

/// A pull of one layer.
pub(super) struct LayerPull {
    pub(super) store: Arc<StoreState>,
    pub(super) layer: PlannedLayer,
    pub(super) origin: LayerOrigin,
    /// Set if the blob is served to other agents.
    pub(super) offer: Option<Arc<Offer>>,
    /// Uncompressed bytes that remain of the image's limit.
    pub(super) budget: Arc<AtomicU64>,
    pub(super) fanout: Arc<Fanout>,
    /// While this sender exists, the pull knows that the layer may still have files on the disk.
    pub(super) _working: mpsc::Sender<()>,
}

impl LayerPull {
    /// Lets other agents read the blob from `file` during the download; `None` withdraws it.
    fn offer_download(&self, file: Option<BlobFile>) {
        if let Some(offer) = &self.offer {
            offer.set_download(&self.layer.blob.digest, file);
        }
    }
}

/// Leases the layer, downloading it if it is not in the store, or if this pull must prove that its repository has the blob.
pub(super) async fn pull_layer(
    job: LayerPull,
    source: Arc<dyn BlobSource>,
) -> Result<Arc<LayerLease>, Arc<LayerError>> {
    let job = Arc::new(job);
    let (lease, event) = match lease_stored(&job, &*source).await.map_err(Arc::new)? {
        Some(lease) => (lease, LayerEvent::Cached),
        None => (fetch(&job, source).await.map_err(Arc::new)?, LayerEvent::Done),
    };
    let PlannedLayer { blob, diff_id } = job.layer.clone();
    job.fanout.layer(&blob.digest, event);
    if let Some(offer) = &job.offer {
        offer.set_stored(&blob.digest, diff_id.clone(), blob.size);
        // Opening marks the blob as used, so that the base layers of new images are not evicted first.
        job.store.blocking(move |store| drop(store.open_blob(&diff_id, &blob.digest, blob.size))).await;
    }
    Ok(lease)
}

/// Leases the layer if it is in the store and this pull's repository may access it.
async fn lease_stored(
    job: &Arc<LayerPull>,
    source: &dyn BlobSource,
) -> Result<Option<Arc<LayerLease>>, LayerError> {
    let pull = job.clone();
    let Some(lease) = blocking(move || pull.store.lease(&pull.layer.diff_id)).await? else { return Ok(None) };
    let pull = job.clone();
    match blocking(move || pull.store.layer_access(&pull.layer.diff_id, &pull.origin)).await? {
        LayerAccess::Granted => {}
        // The source confirms that its repository has the blob, which proves access without a download.
        LayerAccess::Confirm if source.has_blob(&job.layer.blob).await => {
            let origin = source.is_private().then(|| job.origin.clone());
            let pull = job.clone();
            blocking(move || pull.store.add_origin(&pull.layer.diff_id, origin)).await?;
        }
        LayerAccess::Confirm | LayerAccess::Download => return Ok(None),
    }
    Ok(Some(lease))
}

/// Downloads the layer. Wrong content may come from the saved part, a mirror or another agent, so the download is repeated
/// without them.
async fn fetch(job: &Arc<LayerPull>, mut source: Arc<dyn BlobSource>) -> Result<Arc<LayerLease>, LayerError> {
    let digest = &job.layer.blob.digest;
    // A partial download may hold the whole blob, so a private one is named after its origin: no other repository can resume it.
    let saved_as = if source.is_private() {
        Digest::of(Algorithm::Sha256, format!("{:?}", job.origin).as_bytes())
    } else {
        digest.clone()
    };
    let size = job.layer.blob.size;
    let saves_partial =
        source.is_resumable() && (size >= job.store.limits.resume_from || job.offer.is_some());

    let mut is_first_attempt = true;
    loop {
        let name = saved_as.clone();
        let partial = if saves_partial {
            job.store.blocking(move |store| store.partial(&name, size)).await
        } else {
            None
        };
        let attempt = Attempt::new(job, &saved_as, partial.as_ref().is_some_and(|partial| partial.len() > 0));
        let error = match attempt.run(&*source, partial).await {
            Ok(lease) => return Ok(lease),
            Err(error) => error,
        };

        // Retry only if something changes: space is freed, a suspect sender is excluded, or a resumed download starts over.
        if is_first_attempt && error.is_no_space() {
            // Tasks matter more than the blob cache.
            let evicted =
                job.store.blocking(|store| store.evict_blobs(u64::MAX, &BTreeSet::new(), false)).await;
            if evicted.unwrap_or(0) == 0 {
                return Err(error);
            }
        } else if !error.is_content_error() {
            return Err(error);
        } else if let Some(others) = source.without_senders_of(digest) {
            source = others;
        } else if !(is_first_attempt && attempt.is_resumed.load(Ordering::Relaxed)) {
            return Err(error);
        }

        is_first_attempt = false;
        tracing::warn!(layer = %digest, %error, "downloading the layer again from the start");
    }
}

/// One attempt to download and unpack the layer.
struct Attempt {
    job: Arc<LayerPull>,
    /// Name of the saved part.
    saved_as: Digest,
    /// Whether the blob was put together from several responses.
    is_resumed: AtomicBool,
    /// Uncompressed bytes taken from the image's limit.
    spent: Arc<AtomicU64>,
}

impl Attempt {
    fn new(job: &Arc<LayerPull>, saved_as: &Digest, is_resumed: bool) -> Self {
        Self {
            job: job.clone(),
            saved_as: saved_as.clone(),
            is_resumed: AtomicBool::new(is_resumed),
            spent: Arc::default(),
        }
    }

    /// Downloads and unpacks the layer, then deletes the saved part unless a later pull can resume it.
    async fn run(
        &self,
        source: &dyn BlobSource,
        partial: Option<Partial>,
    ) -> Result<Arc<LayerLease>, LayerError> {
        let job = &self.job;
        let file = if job.offer.is_some() { partial.as_ref().and_then(Partial::reader) } else { None };
        job.offer_download(file.clone());

        let outcome = self.unpack(source, partial).await;
        if outcome.is_err() {
            job.offer_download(None);
            job.budget.fetch_add(self.spent.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        }

        // A later pull can continue only after a network failure. Small blobs are saved only for other agents.
        let is_small = job.layer.blob.size < job.store.limits.resume_from;
        let is_partial_obsolete = outcome.as_ref().err().is_none_or(LayerError::invalidates_partial);
        if source.is_resumable() && (is_small || is_partial_obsolete) {
            let job = job.clone();
            let saved_as = self.saved_as.clone();
            let is_verified = outcome.is_ok();
            blocking(move || {
                if is_verified && let Some(file) = file {
                    job.store.keep_blob(&file, &saved_as, &job.layer.diff_id, &job.layer.blob.digest);
                }
                job.store.forget_partial(&saved_as);
            })
            .await;
        }
        outcome
    }

    /// Runs the stages in parallel, resuming after `partial`, and commits the layer if all of them succeed.
    async fn unpack(
        &self,
        source: &dyn BlobSource,
        partial: Option<Partial>,
    ) -> Result<Arc<LayerLease>, LayerError> {
        let job = &self.job;
        let blob = &job.layer.blob;
        let from = partial.as_ref().map_or(0, Partial::len);
        let missing = blob.size.saturating_sub(from);
        job.store.blocking(move |store| require_room(store, missing)).await?;

        let fanout = job.fanout.clone();
        let digest = blob.digest.clone();
        let waiting = Arc::new(move |_: &str, pause| fanout.layer(&digest, LayerEvent::Waiting { pause }));
        let is_complete = from == blob.size && from > 0;
        let body =
            if is_complete { None } else { Some(source.blob(blob, FetchOptions { from, waiting }).await?) };

        let (network, pieces) = mpsc::channel(pipe::MAX_QUEUED_READS);
        let (to_hash, hash_input) = sync_channel(pipe::MAX_QUEUED_CHUNKS);
        let (to_unpack, unpack_input) = sync_channel(pipe::MAX_QUEUED_CHUNKS);
        let inflater = Inflater::new(job, &self.spent, [to_hash, to_unpack]);
        let hasher = Hasher::new(job.layer.diff_id.algorithm());
        let pull = job.clone();
        let inflating = spawn_blocking(move || inflater.run(partial, pieces));
        let hashing = spawn_blocking(move || pipe::hash_all(&hash_input, hasher));
        let unpacking = spawn_blocking(move || unpack(&pull, TarReader::new(unpack_input)));

        let sent = self.send(body, from, network).await;
        let inflated = join(inflating).await.flatten();
        let hashed = join(hashing).await?;
        let unpacked = join(unpacking).await.flatten();

        let (digest, staged) = match (sent, inflated, unpacked) {
            (Ok(()), Ok(digest), Ok(staged)) => (digest, staged),
            (sent, inflated, unpacked) => {
                // Removing the staged directory takes time.
                let failed = blocking(move || unpacked.err()).await;
                // Stages whose neighbour stopped return `Aborted`; the other error is the cause.
                let mut errors = [sent.err(), inflated.err(), failed].into_iter().flatten();
                let cause = errors.find(|error| !matches!(error, LayerError::Aborted));
                return Err(cause.unwrap_or(LayerError::Aborted));
            }
        };
        self.commit(digest, hashed, staged, source.is_private()).await
    }

    /// Compares both digests and moves the layer into the store.
    async fn commit(
        &self,
        blob_digest: Digest,
        tar_hasher: Option<Hasher>,
        staged: (StagedLayer, Unpacked),
        is_private: bool,
    ) -> Result<Arc<LayerLease>, LayerError> {
        let (job, expected) = (self.job.clone(), self.job.layer.diff_id.clone());
        let mismatch = match tar_hasher.map(Hasher::finish) {
            _ if blob_digest != job.layer.blob.digest => {
                Some(LayerError::WrongDigest { actual: blob_digest })
            }
            Some(actual) if actual == expected => None,
            Some(actual) => Some(LayerError::WrongDiffId { expected: expected.clone(), actual }),
            None => Some(LayerError::Aborted),
        };
        if let Some(mismatch) = mismatch {
            blocking(move || drop(staged)).await;
            return Err(mismatch);
        }

        let (staged, unpacked) = staged;
        let record = LayerRecord::new(expected, unpacked);
        blocking(move || {
            let origin = is_private.then(|| job.origin.clone());
            origin.iter().try_for_each(|origin| staged.set_origin(origin))?;
            let lease = job.store.commit(staged, &record)?;
            // The store may have had the layer already.
            job.store.add_origin(&record.diff_id, origin)?;
            Ok(lease)
        })
        .await
    }

    /// Sends the body to the decompression. There is no body if the whole blob was saved before.
    async fn send(
        &self,
        body: Option<Box<dyn BlobBody>>,
        offset: u64,
        inflater: mpsc::Sender<Flow<Bytes>>,
    ) -> Result<(), LayerError> {
        let job = &self.job;
        let (digest, total) = (&job.layer.blob.digest, job.layer.blob.size);
        let (mut done, mut reported) = (offset, offset);
        job.fanout.layer(digest, LayerEvent::Fetching { done, total });

        if let Some(mut body) = body {
            loop {
                let piece = body.next().await;
                self.is_resumed.fetch_or(body.is_resumed(), Ordering::Relaxed);
                let Some(piece) = piece? else { break };

                done += piece.len() as u64;
                if job.origin.origin.registry.is_some() {
                    job.store.peers.count_received(piece.len() as u64, body.agent().is_some());
                }
                if inflater.send(Flow::Data(piece)).await.is_err() {
                    return Err(LayerError::Aborted);
                }

                if done - reported >= PROGRESS_STEP || done == total {
                    if let Some(agent) = body.agent() {
                        job.fanout.source(agent);
                    }
                    job.fanout.layer(digest, LayerEvent::Fetching { done, total });
                    reported = done;
                }
            }
        }

        job.fanout.layer(digest, LayerEvent::Unpacking);
        inflater.send(Flow::End).await.map_err(|_| LayerError::Aborted)
    }
}

/// Turns a panic into an error: hostile input that causes one fails only its own layer.
async fn join<T: 'static>(stage: JoinHandle<T>) -> Result<T, LayerError> {
    stage.await.map_err(|_| LayerError::Panicked)
}

/// Unpacks the tar into a staged directory, which is removed on errors.
fn unpack(job: &LayerPull, mut tar: TarReader) -> Result<(StagedLayer, Unpacked), LayerError> {
    let (staged, fs) = job.store.staging.stage()?;
    let limits = UnpackLimits { entries: job.store.limits.entries, bytes: job.store.limits.layer_bytes };
    let mut guarded = GuardedTar::new(&mut tar, &job.store);
    let unpacked = unpack_below(&mut guarded, fs, limits);
    // A lack of disk space takes precedence over the read error that it caused in the unpacker.
    guarded.refusal.map_or(Ok(()), Err)?;
    let (unpacked, inherited) = unpacked.map_err(|error| error.unpacking_to(&staged.fs()))?;
    if unpacked.inherits {
        staged.keep_inherited(&inherited)?;
    }
    // The earlier stages can finish only if the rest is read.
    std::io::copy(&mut tar, &mut std::io::sink()).map_err(|_| LayerError::Aborted)?;
    Ok((staged, unpacked))
}

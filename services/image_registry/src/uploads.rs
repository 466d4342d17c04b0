//! Receives blobs within the quota of their top-level path. An upload exists only on the server that has begun it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::body::Body;
use futures_util::StreamExt as _;
use images::Digest;
use locking::lock;
use model::cluster_images::{MAX_COMPRESSED_CHUNK_BYTES, QuotaUse, Repository};

use crate::blobs::{Partial, modified};
use crate::buffer::{Buffer, FOR_WRITES};
use crate::error::{Error, Result, invalid};
use crate::{Registry, now};

const DEFAULT_QUOTA: u64 = 10 << 30;
/// Data is written, and the quota checked, in pieces of this size.
pub(crate) const WRITE_BYTES: usize = 4 << 20;
/// Maximum number of waiting uploads of a top-level path. The oldest gives way.
const MAX_WAITING: usize = 64;
/// An upload that has waited this long gives way when the quota is full. It is usually an interrupted attempt.
const MAX_IDLE: Duration = Duration::from_secs(5);
/// How long an upload waits for its next request.
pub(crate) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// The uploads that wait for their next request, by id, each with the time of its last one.
pub(crate) type Sessions = Mutex<BTreeMap<String, (Instant, Partial)>>;

fn oversized_chunk() -> Error {
    invalid(format!(
        "a compressed chunk may have at most {MAX_COMPRESSED_CHUNK_BYTES} bytes, also after decoding"
    ))
}

/// Decodes a chunk in one pass, which needs no memory for a window, whatever size the frame asks for. Blocks.
fn decompress(compressed: &[u8]) -> Result<Buffer> {
    let mut buffer = FOR_WRITES.take();
    // The capacity limits the output. That of a reused buffer can be larger.
    buffer.bytes.reserve_exact(MAX_COMPRESSED_CHUNK_BYTES);
    let length = zstd::bulk::Decompressor::new()?
        .decompress_to_buffer(compressed, &mut buffer.bytes)
        .map_err(|error| {
            invalid(format!(
                "a chunk is not valid zstd of at most {MAX_COMPRESSED_CHUNK_BYTES} bytes: {error}"
            ))
        })?;
    if length > MAX_COMPRESSED_CHUNK_BYTES {
        return Err(oversized_chunk());
    }
    Ok(buffer)
}

impl Registry {
    /// The quota of a top-level path in bytes. One that was set for a deleted team doesn't count.
    pub(crate) fn limit(&self, path: &str) -> u64 {
        let catalog = self.catalog();
        let quota = catalog.quotas.get(path).filter(|entry| !self.is_orphan(path, entry.stamp));
        quota.map_or(DEFAULT_QUOTA, |entry| entry.value)
    }

    /// The used and allowed bytes of a top-level path, without the files of a deleted team. Blocks.
    pub(crate) fn quota(&self, path: &str) -> Result<QuotaUse> {
        let since = self.owned_since(path);
        Ok(QuotaUse { used: self.blobs.used(path, |time| time >= since)?, limit: self.limit(path) })
    }

    /// Checks that `bytes` fit the quota and the disk. A full quota first drops the path's idle uploads. Blocks.
    fn admit(&self, repository: &Repository, bytes: u64) -> Result<()> {
        let path = repository.top_level();
        let QuotaUse { mut used, limit } = self.quota(&path)?;
        if used.saturating_add(bytes) > limit {
            lock(&self.uploads).retain(|_, (time, upload)| {
                time.elapsed() < MAX_IDLE || upload.repository.top_level() != path
            });
            used = self.quota(&path)?.used;
        }
        if used.saturating_add(bytes) > limit {
            return Err(Error::Quota { path, limit });
        }
        self.blobs.require_room(bytes)
    }

    /// The size of a blob that a push may use. This resets its age. Blocks.
    pub(crate) fn claim(&self, repository: &Repository, digest: &Digest) -> Option<u64> {
        let stored_at = modified(&self.blobs.path(repository, digest).metadata().ok()?);
        if self.is_orphan(&repository.directory(), stored_at) {
            None
        } else {
            self.blobs.renew(repository, digest)
        }
    }

    /// Starts an upload, making room if needed for the `expected` bytes that the client has announced.
    pub(crate) async fn begin_upload(
        self: &Arc<Self>,
        repository: Repository,
        expected: u64,
    ) -> Result<Partial> {
        for attempt in 0.. {
            let target = repository.clone();
            match self.blocking(move |registry| registry.admit(&target, expected)).await {
                Ok(()) => break,
                Err(error) => self.recover(error, &repository.top_level(), expected, attempt).await?,
            }
        }
        self.blocking(move |registry| Ok(registry.blobs.begin(repository)?)).await
    }

    pub(crate) async fn receive(self: &Arc<Self>, mut partial: Partial, body: Body) -> Result<Partial> {
        let mut pieces = body.into_data_stream();
        let mut buffer = FOR_WRITES.take();
        while let Some(piece) = pieces.next().await {
            buffer.bytes.extend_from_slice(&piece.map_err(|_| Error::NoUpload)?);
            if buffer.bytes.len() >= WRITE_BYTES {
                partial = self.append(partial, buffer).await?;
                buffer = FOR_WRITES.take();
            }
        }
        if buffer.bytes.is_empty() { Ok(partial) } else { self.append(partial, buffer).await }
    }

    /// Like [`Registry::receive`], for a body that is compressed with zstd. The decoded bytes count for the quota.
    pub(crate) async fn receive_compressed(
        self: &Arc<Self>,
        partial: Partial,
        body: Body,
    ) -> Result<Partial> {
        let mut pieces = body.into_data_stream();
        let mut compressed = FOR_WRITES.take();
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|_| Error::NoUpload)?;
            if compressed.bytes.len() + piece.len() > MAX_COMPRESSED_CHUNK_BYTES {
                return Err(oversized_chunk());
            }
            compressed.bytes.extend_from_slice(&piece);
        }
        let buffer = self.blocking(move |_| decompress(compressed.as_ref())).await?;
        self.append(partial, buffer).await
    }

    /// Checks the quota and reserves the bytes under one lock, then writes them without it. Blocks.
    fn write_piece(&self, partial: &mut Partial, bytes: &[u8]) -> Result<()> {
        let admitting = lock(&self.admitting);
        self.admit(&partial.repository, bytes.len() as u64)?;
        partial.reserve(bytes.len() as u64)?;
        drop(admitting);
        Ok(partial.write(bytes)?)
    }

    /// Writes a buffer to an upload. If the quota or the disk is full, it makes room and retries.
    async fn append(self: &Arc<Self>, mut partial: Partial, mut buffer: Buffer) -> Result<Partial> {
        for attempt in 0.. {
            let write = move |registry: &Registry| {
                let written = registry.write_piece(&mut partial, &buffer.bytes);
                Ok((partial, buffer, written))
            };
            let written;
            (partial, buffer, written) = self.blocking(write).await?;
            let Err(error) = written else { break };
            self.recover(error, &partial.repository.top_level(), buffer.bytes.len() as u64, attempt).await?;
        }
        Ok(partial)
    }

    pub(crate) async fn finish_upload(self: &Arc<Self>, partial: Partial, digest: Digest) -> Result<()> {
        self.blocking(move |registry| {
            registry.blobs.mark_awaited(&partial.repository, &digest);
            registry.blobs.finish(partial, digest, now())
        })
        .await
    }

    /// Keeps an upload until its next request.
    pub(crate) fn suspend(&self, partial: Partial) {
        let path = partial.repository.top_level();
        let mut uploads = lock(&self.uploads);
        let waiting = uploads.iter().filter(|(_, (_, upload))| upload.repository.top_level() == path);
        let waiting: Vec<(Instant, String)> = waiting.map(|(id, (time, _))| (*time, id.clone())).collect();
        if waiting.len() >= MAX_WAITING
            && let Some((_, oldest)) = waiting.iter().min()
        {
            uploads.remove(oldest);
        }
        uploads.insert(partial.id(), (Instant::now(), partial));
    }

    /// Takes a waiting upload of this repository out of the list.
    pub(crate) fn resume(&self, repository: &Repository, id: &str) -> Result<Partial> {
        let mut uploads = lock(&self.uploads);
        if uploads.get(id).is_some_and(|(_, partial)| partial.repository != *repository) {
            return Err(Error::NoUpload);
        }
        uploads.remove(id).map(|(_, partial)| partial).ok_or(Error::NoUpload)
    }

    pub(crate) fn expire_uploads(&self, now: Instant) {
        lock(&self.uploads).retain(|_, (time, _)| now.duration_since(*time) < UPLOAD_TIMEOUT);
        self.blobs.expire_pushes(now);
    }
}

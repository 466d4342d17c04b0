//! Decompresses a layer and limits the size of the output.

use std::io::{self, BufRead, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::error::LayerError;
use super::layer::LayerPull;
use super::pipe::{self, BlobReader, Chunk, Flow, Pool};
use crate::compression::{self, Compression};
use crate::digest::{Digest, Hasher};
use crate::store::Partial;

/// Receives a buffer, the number of bytes filled in it, and the number of compressed bytes read so far.
type Sink<'a> = &'a mut dyn FnMut(Vec<u8>, usize, u64) -> Result<(), LayerError>;

/// Decompresses a whole blob. The format is detected from the first bytes, because media types are often wrong.
pub(super) fn inflate(blob: &mut BlobReader, pool: &Pool, sink: Sink<'_>) -> Result<(), LayerError> {
    let compression =
        Compression::of(blob.peek_start(compression::MAGIC_LENGTH).map_err(|_| LayerError::Aborted)?);
    let consumed = blob.consumed.clone();
    let mut unpacked = compression.decoder(&mut *blob).map_err(LayerError::Decompress)?;
    loop {
        let mut buffer = pool.take();
        let length = fill(&mut *unpacked, &mut buffer)?;
        if length == 0 {
            break;
        }
        sink(buffer, length, consumed.load(Ordering::Relaxed))?;
    }
    drop(unpacked);
    if !blob.fill_buf().map_err(|_| LayerError::Aborted)?.is_empty() {
        let trailing =
            io::Error::new(io::ErrorKind::InvalidData, "trailing data after the compressed stream");
        return Err(LayerError::Decompress(trailing));
    }
    Ok(())
}

/// Decompresses a layer, checks the limits and passes the output to the next stages.
pub(super) struct Inflater {
    job: Arc<LayerPull>,
    spent: Arc<AtomicU64>,
    to: [SyncSender<Flow<Arc<Chunk>>>; 2],
    out: u64,
}

impl Inflater {
    pub(super) fn new(
        job: &Arc<LayerPull>,
        spent: &Arc<AtomicU64>,
        to: [SyncSender<Flow<Arc<Chunk>>>; 2],
    ) -> Self {
        Self { job: job.clone(), spent: spent.clone(), to, out: 0 }
    }

    /// Returns the digest of the blob once all of it has been read.
    pub(super) fn run(
        mut self,
        partial: Option<Partial>,
        pieces: mpsc::Receiver<Flow<Bytes>>,
    ) -> Result<Digest, LayerError> {
        let mut blob = BlobReader::new(partial, pieces, Hasher::new(self.job.layer.blob.digest.algorithm()));
        let pool = Arc::new(Pool::default());
        inflate(&mut blob, &pool, &mut |buffer, length, consumed| {
            self.check_limits(length as u64, consumed)?;
            let is_sent = pipe::send_all(&self.to, &Chunk::new(buffer, length, &pool));
            if is_sent { Ok(()) } else { Err(LayerError::Aborted) }
        })?;
        let digest = blob.hasher.finish();
        // `Flow::End` marks a complete stream; without it the next stages treat the tar as cut off.
        let delivered = self.to.iter().all(|stage| stage.send(Flow::End).is_ok());
        if delivered { Ok(digest) } else { Err(LayerError::Aborted) }
    }

    /// Counts `length` more uncompressed bytes against the layer's limit, the compression ratio and the image's budget.
    fn check_limits(&mut self, length: u64, compressed_bytes: u64) -> Result<(), LayerError> {
        let limits = &self.job.store.limits;
        self.out += length;
        if self.out > limits.layer_bytes {
            return Err(LayerError::TooLarge { limit: limits.layer_bytes, why: "" });
        }
        if self.out > limits.ratio_floor && self.out > compressed_bytes.saturating_mul(limits.ratio) {
            return Err(LayerError::TooLarge {
                limit: compressed_bytes.saturating_mul(limits.ratio),
                why: ", which exceeds the decompression ratio limit; if that is intended, compress it with \
                     gzip",
            });
        }
        let left = self
            .job
            .budget
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(length));
        left.map_err(|_| LayerError::TooLarge {
            limit: limits.image_bytes,
            why: ", together with the image's other layers",
        })?;
        self.spent.fetch_add(length, Ordering::Relaxed);
        Ok(())
    }
}

/// Fills the buffer as far as the stream goes, and returns the number of bytes read.
fn fill(reader: &mut dyn Read, buffer: &mut [u8]) -> Result<usize, LayerError> {
    let mut length = 0;
    while length < buffer.len() {
        match reader.read(&mut buffer[length..]) {
            Ok(0) => break,
            Ok(count) => length += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // `BlobReader` reports a failure of the previous stage as a broken pipe.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Err(LayerError::Aborted),
            Err(error) => return Err(LayerError::Decompress(error)),
        }
    }
    Ok(length)
}

//! Entry point for fuzz targets: the decompression of layers.

use bytes::Bytes;
use tokio::sync::mpsc;

use super::inflate;
use super::pipe::{BlobReader, Flow, Pool};
use crate::digest::{Algorithm, Hasher};

/// Bytes of output after which decompression stops.
const MAX_OUTPUT: usize = 4 << 20;

/// Decompresses a blob that arrives in pieces of this size. None if it is malformed or too large. Must not be called on
/// a thread of an async runtime.
pub(crate) fn inflated(blob: &[u8], piece: usize) -> Option<Vec<u8>> {
    let pieces: Vec<&[u8]> = blob.chunks(piece.max(1)).collect();
    let (sender, receiver) = mpsc::channel(pieces.len() + 1);
    for piece in pieces {
        sender.try_send(Flow::Data(Bytes::copy_from_slice(piece))).ok()?;
    }
    sender.try_send(Flow::End).ok()?;
    let mut compressed = BlobReader::new(None, receiver, Hasher::new(Algorithm::Sha256));
    let mut out = Vec::new();
    let done = inflate::inflate(&mut compressed, &Pool::default(), &mut |buffer, length, consumed| {
        assert!(consumed <= blob.len() as u64, "no more is taken than there is");
        out.extend_from_slice(&buffer[..length]);
        if out.len() > MAX_OUTPUT { Err(super::error::LayerError::Aborted) } else { Ok(()) }
    });
    done.ok().map(|()| out)
}

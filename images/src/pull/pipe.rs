//! Passes bytes between the stages of a pull: bounded, without copies, and with an explicit end, so that a stream that
//! broke off is never taken for complete.

use std::io::{self, BufRead, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};
use std::sync::{Arc, Mutex};

use bytes::{Buf as _, Bytes};
use locking::lock;
use tokio::sync::mpsc;

use crate::digest::Hasher;
use crate::store::Partial;

/// Size of an uncompressed chunk.
pub(super) const CHUNK_SIZE: usize = 256 << 10;
/// Maximum number of chunks queued between two stages.
pub(super) const MAX_QUEUED_CHUNKS: usize = 6;
/// Maximum number of network reads queued for decompression; one has up to some 400 KiB.
pub(super) const MAX_QUEUED_READS: usize = 8;

/// A message between stages. A sender that is dropped without [`Flow::End`] has failed.
pub(super) enum Flow<T> {
    Data(T),
    End,
}

/// Reusable buffers; each returns when the last stage has dropped it.
#[derive(Default)]
pub(super) struct Pool {
    free: Mutex<Vec<Vec<u8>>>,
}

impl Pool {
    pub(super) fn take(&self) -> Vec<u8> {
        let free = lock(&self.free).pop();
        free.unwrap_or_else(|| vec![0; CHUNK_SIZE])
    }
}

/// A filled buffer.
pub(super) struct Chunk {
    data: Vec<u8>,
    length: usize,
    pool: Arc<Pool>,
}

impl Chunk {
    pub(super) fn new(data: Vec<u8>, length: usize, pool: &Arc<Pool>) -> Arc<Self> {
        Arc::new(Self { data, length, pool: pool.clone() })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.data[..self.length]
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let data = std::mem::take(&mut self.data);
        lock(&self.pool.free).push(data);
    }
}

fn aborted() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the previous stage failed")
}

/// Reads compressed bytes and hashes them: first those saved by an earlier pull, then those from the network.
pub(super) struct BlobReader {
    partial: Option<Partial>,
    pieces: mpsc::Receiver<Flow<Bytes>>,
    current: Bytes,
    ended: bool,
    pub(super) hasher: Hasher,
    /// Compressed bytes read so far; shared, because the decoder owns the reader.
    pub(super) consumed: Arc<AtomicU64>,
}

impl BlobReader {
    pub(super) fn new(partial: Option<Partial>, pieces: mpsc::Receiver<Flow<Bytes>>, hasher: Hasher) -> Self {
        Self { partial, pieces, current: Bytes::new(), ended: false, hasher, consumed: Arc::default() }
    }

    /// The next bytes saved by an earlier pull.
    fn read_partial(&mut self) -> io::Result<Bytes> {
        self.partial.as_mut().map_or(Ok(Vec::new()), |partial| partial.read(CHUNK_SIZE)).map(Bytes::from)
    }

    /// The next bytes, hashed; empty at the end.
    fn piece(&mut self) -> io::Result<Bytes> {
        while !self.ended {
            let mut piece = self.read_partial()?;
            if piece.is_empty() {
                match self.pieces.blocking_recv() {
                    Some(Flow::Data(fresh)) => {
                        if let Some(partial) = &mut self.partial {
                            partial.append(&fresh);
                        }
                        piece = fresh;
                    }
                    Some(Flow::End) => self.ended = true,
                    None => return Err(aborted()),
                }
            }
            if !piece.is_empty() {
                self.hasher.update(&piece);
                self.consumed.store(self.hasher.bytes(), Ordering::Relaxed);
                return Ok(piece);
            }
        }
        Ok(Bytes::new())
    }

    /// The next `count` bytes, or all that remain, without consuming them.
    pub(super) fn peek_start(&mut self, count: usize) -> io::Result<&[u8]> {
        while self.current.len() < count && !self.ended {
            let more = self.piece()?;
            self.current =
                if self.current.is_empty() { more } else { [&self.current[..], &more[..]].concat().into() };
        }
        Ok(&self.current[..self.current.len().min(count)])
    }
}

impl BufRead for BlobReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.current.is_empty() {
            self.current = self.piece()?;
        }
        Ok(&self.current)
    }

    fn consume(&mut self, count: usize) {
        self.current.advance(count);
    }
}

impl Read for BlobReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        read_buffered(self, into)
    }
}

/// Uncompressed chunks as one stream.
pub(super) struct TarReader {
    incoming: Receiver<Flow<Arc<Chunk>>>,
    current: Option<Arc<Chunk>>,
    at: usize,
    ended: bool,
}

impl TarReader {
    pub(super) fn new(incoming: Receiver<Flow<Arc<Chunk>>>) -> Self {
        Self { incoming, current: None, at: 0, ended: false }
    }
}

impl BufRead for TarReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while !self.ended && self.current.as_ref().is_none_or(|chunk| self.at >= chunk.bytes().len()) {
            // Returns the buffer to the pool before the wait for the next chunk.
            self.current = None;
            match self.incoming.recv() {
                Ok(Flow::Data(chunk)) => (self.current, self.at) = (Some(chunk), 0),
                Ok(Flow::End) => self.ended = true,
                Err(_) => return Err(aborted()),
            }
        }
        Ok(self.current.as_ref().map_or(&[], |chunk| &chunk.bytes()[self.at..]))
    }

    fn consume(&mut self, count: usize) {
        self.at += count;
    }
}

impl Read for TarReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        read_buffered(self, into)
    }
}

fn read_buffered(reader: &mut impl BufRead, buffer: &mut [u8]) -> io::Result<usize> {
    let count = reader.fill_buf()?.read(buffer)?;
    reader.consume(count);
    Ok(count)
}

/// Hashes chunks until their end; `None` if the stream broke off.
pub(super) fn hash_all(incoming: &Receiver<Flow<Arc<Chunk>>>, mut hasher: Hasher) -> Option<Hasher> {
    loop {
        match incoming.recv() {
            Ok(Flow::Data(chunk)) => hasher.update(chunk.bytes()),
            Ok(Flow::End) => return Some(hasher),
            Err(_) => return None,
        }
    }
}

/// Sends a chunk to every stage; `false` if one has stopped.
pub(super) fn send_all(stages: &[SyncSender<Flow<Arc<Chunk>>>], chunk: &Arc<Chunk>) -> bool {
    stages.iter().all(|stage| stage.send(Flow::Data(chunk.clone())).is_ok())
}

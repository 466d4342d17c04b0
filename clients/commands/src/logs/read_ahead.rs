//! Reads several chunks of a long file at once. One at a time, a client at 50 ms would get 1.3 MB a second.

use std::collections::BTreeMap;
use std::ops::Range;

use client::{CHUNK, FileChunk, Sandbox};
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;

/// The additional reads of all files together. Each takes one of an agent's tunnels.
static EXTRA_READS: Semaphore = Semaphore::const_new(15);

/// The chunks that have been read ahead, by offset.
#[derive(Default)]
pub struct ReadAhead(BTreeMap<u64, FileChunk>);

impl ReadAhead {
    /// The chunk at the start of `known`, which is the part of the file that is known to exist.
    pub async fn read(
        &mut self,
        sandbox: &Sandbox,
        file: &str,
        known: Range<u64>,
    ) -> anyhow::Result<FileChunk> {
        if let Some(chunk) = self.0.remove(&known.start) {
            return Ok(chunk);
        }

        // A chunk at the end may still grow, so only complete ones are read ahead.
        let complete = (known.end.saturating_sub(known.start) / CHUNK).max(1);
        let permits = Vec::from_iter((1..complete).map_while(|_| EXTRA_READS.try_acquire().ok()));
        let offsets = (0..=permits.len() as u64).map(|number| known.start + number * CHUNK);
        let chunks = try_join_all(offsets.clone().map(|offset| sandbox.read(file, offset))).await?;

        self.0 = offsets.zip(chunks).collect();
        let first = self.0.remove(&known.start).unwrap_or_default();
        self.0.retain(|_, chunk| chunk.data.len() as u64 == CHUNK);
        Ok(first)
    }
}

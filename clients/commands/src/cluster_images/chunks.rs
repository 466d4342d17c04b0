//! Cuts a blob into the chunks of its upload, and compresses them while the link is slow.
//!
//! A fast link sends a chunk sooner than one core compresses it. The speed is measured, because the address doesn't tell
//! it: a port on loopback may be a tunnel.

use std::io;
use std::time::Duration;

use background::{JoinHandle, spawn_blocking};
use http::HeaderMap;
use http::header::ACCEPT_ENCODING;
use model::cluster_images::{CHUNK_ENCODING, MAX_COMPRESSED_CHUNK_BYTES};

use super::local::Blob;

const CHUNK_BYTES: u64 = MAX_COMPRESSED_CHUNK_BYTES as u64;
/// Chunks are this small until the link's speed is known.
const PROBE_BYTES: u64 = 1 << 20;
/// The speed of a fast link, 200 Mbit/s. One core's compression just keeps up with it.
const FAST_BYTES_PER_SECOND: f64 = 25e6;
/// How far a fast link may fall behind that speed, such as while the server syncs its disk.
const TOLERANCE: Duration = Duration::from_millis(100);
/// Level 9 takes four times as long, and saves another tenth.
const ZSTD_LEVEL: i32 = 3;

/// The bodies that a push has sent so far, and how long their requests took.
#[derive(Default)]
pub(super) struct Link {
    bytes: u64,
    time: Duration,
}

impl Link {
    pub fn record(&mut self, bytes: u64, time: Duration) {
        self.bytes += bytes;
        self.time += time;
    }

    fn is_slow(&self) -> bool {
        self.time > TOLERANCE + Duration::from_secs_f64(self.bytes as f64 / FAST_BYTES_PER_SECOND)
    }

    fn chunk_bytes(&self) -> u64 {
        if self.bytes < PROBE_BYTES && !self.is_slow() { PROBE_BYTES } else { CHUNK_BYTES }
    }
}

pub(super) struct Chunk {
    pub body: Vec<u8>,
    pub is_compressed: bool,
    /// The number of the blob's bytes in it.
    pub length: u64,
}

impl Chunk {
    fn plain(body: Vec<u8>) -> Chunk {
        Chunk { length: body.len() as u64, is_compressed: false, body }
    }

    /// Compresses it, unless that saves nothing. Blocks.
    fn compress(self) -> io::Result<Chunk> {
        let body = zstd::bulk::compress(&self.body, ZSTD_LEVEL)?;
        if body.len() >= self.body.len() {
            return Ok(self);
        }
        Ok(Chunk { body, is_compressed: true, length: self.length })
    }
}

/// The chunks of one upload.
pub(super) struct Chunks {
    blob: Blob,
    may_compress: bool,
    /// The end of the last chunk that was returned.
    offset: u64,
    /// The next chunk, which is compressed while the one before it is sent.
    ahead: Option<JoinHandle<io::Result<Chunk>>>,
}

impl Chunks {
    /// `headers` are those of the response that has begun the upload.
    pub fn new(blob: &Blob, headers: &HeaderMap) -> io::Result<Chunks> {
        let accepted = headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let is_accepted = accepted.split(',').any(|encoding| encoding.trim() == CHUNK_ENCODING);
        let may_compress = is_accepted && blob.compression_suffix()?.is_empty();
        Ok(Chunks { blob: blob.clone(), may_compress, offset: 0, ahead: None })
    }

    pub fn is_finished(&self) -> bool {
        self.offset == self.blob.size
    }

    /// The next chunk. An empty blob has one.
    pub async fn next_chunk(&mut self, link: &Link) -> io::Result<Chunk> {
        let pending = self.ahead.take().unwrap_or_else(|| self.prepare(link));
        let chunk = pending.await.map_err(io::Error::other)??;
        self.offset += chunk.length;
        // A plain chunk isn't read ahead, since the request before it may show that the link is slow.
        if self.should_compress(link) && !self.is_finished() {
            self.ahead = Some(self.prepare(link));
        }
        Ok(chunk)
    }

    fn should_compress(&self, link: &Link) -> bool {
        self.may_compress && link.is_slow()
    }

    fn prepare(&self, link: &Link) -> JoinHandle<io::Result<Chunk>> {
        let blob = self.blob.clone();
        let offset = self.offset;
        // The chunk after a probe is shorter, so that progress is reported in whole chunks.
        let max_bytes = link.chunk_bytes().min(CHUNK_BYTES - offset % CHUNK_BYTES);
        let should_compress = self.should_compress(link);
        spawn_blocking(move || {
            let chunk = Chunk::plain(blob.read(offset, max_bytes)?);
            if should_compress { chunk.compress() } else { Ok(chunk) }
        })
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const SLOW: f64 = 2.5e6;
    const FAST: f64 = 200e6;

    /// Uploads over a link with this many bytes per second, and returns which chunks were compressed.
    async fn upload(content: &[u8], accepted: Option<&'static str>, speed: f64) -> Vec<bool> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        let mut headers = HeaderMap::new();
        if let Some(accepted) = accepted {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(accepted));
        }
        let mut chunks = Chunks::new(&Blob::of_file(file.path().to_owned()).unwrap(), &headers).unwrap();
        let mut link = Link::default();
        let mut received = Vec::new();
        let mut compressed = Vec::new();
        while compressed.is_empty() || !chunks.is_finished() {
            let Chunk { body, is_compressed, .. } = chunks.next_chunk(&link).await.unwrap();
            link.record(body.len() as u64, Duration::from_secs_f64(body.len() as f64 / speed));
            compressed.push(is_compressed);
            if is_compressed {
                received.extend(zstd::bulk::decompress(&body, MAX_COMPRESSED_CHUNK_BYTES).unwrap());
            } else {
                received.extend(body);
            }
        }
        assert!(received == content, "the chunks don't add up to the blob");
        compressed
    }

    #[tokio::test]
    async fn chunks_are_compressed_only_on_a_slow_link_to_a_server_that_accepts_it() {
        let text = b"0123456789".repeat(1 << 20);
        assert_eq!(upload(&text, Some("zstd"), SLOW).await, [false, true, true]);
        assert_eq!(upload(&text, Some("zstd"), FAST).await, [false; 3]);
        assert_eq!(upload(&text, None, SLOW).await, [false; 3]);
        assert_eq!(upload(&text, Some("gzip"), SLOW).await, [false; 3]);
        assert_eq!(upload(&[], Some("zstd"), SLOW).await, [false]);
    }

    #[tokio::test]
    async fn compressed_blobs_and_random_data_are_sent_as_they_are() {
        let mut content = vec![0; 2 << 20];
        content[..2].copy_from_slice(&[0x1f, 0x8b]);
        assert_eq!(upload(&content, Some("zstd"), SLOW).await, [false; 2]);
        getrandom::fill(&mut content[1..]).unwrap();
        content[0] = 0;
        assert_eq!(upload(&content, Some("zstd"), SLOW).await, [false; 2]);
    }

    #[test]
    fn fast_link_recovers_from_a_stall() {
        let mut link = Link::default();
        link.record(PROBE_BYTES, Duration::from_millis(200));
        assert!(link.is_slow());
        link.record(3 << 20, Duration::from_millis(30));
        assert!(!link.is_slow());
    }
}

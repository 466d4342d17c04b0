//! Limits on what a registry, a manifest or an archive can make this process spend.

use std::time::Duration;

/// Limits of one pull. The defaults leave a wide margin for real images.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Bytes of one manifest, index or image configuration.
    pub manifest_bytes: u64,
    /// Descriptors in one index.
    pub index_entries: usize,
    /// Layers of one image.
    pub layers: usize,
    /// Bytes of one layer after decompression.
    pub layer_bytes: u64,
    /// Bytes of all layers of one image after decompression.
    pub image_bytes: u64,
    /// Maximum compression ratio of a layer that is larger than [`Limits::ratio_floor`]. The default is what gzip
    /// reaches for zeros; other formats can reach more.
    pub ratio: u64,
    /// Uncompressed bytes up to which [`Limits::ratio`] is not checked.
    pub ratio_floor: u64,
    /// Files, directories, links and implicitly created parent directories of one layer.
    pub entries: u64,
    /// Layers of one image that are downloaded at the same time.
    pub parallel_layers: usize,
    /// Timeout for a TCP connection, including its TLS handshake.
    pub connect_timeout: Duration,
    /// Timeout while no byte of a response arrives.
    pub idle_timeout: Duration,
    /// Minimum rate of a response body in bytes per second, measured over [`Limits::idle_timeout`]; a slower one counts
    /// as stalled.
    pub min_rate: u64,
    /// Retries of a request or a broken body. Failures that take long use up several.
    pub retries: u32,
    /// Pause before the first retry. It doubles each time, and is shortened at random by up to half.
    pub first_pause: Duration,
    /// Longest pause before a retry, unless the registry requests a longer one. With the defaults all pauses add up to
    /// some 20 s, long enough for a registry to restart.
    pub max_pause: Duration,
    /// Total time for which a registry may postpone requests with `Retry-After`.
    pub max_retry_after: Duration,
    /// Timeout of a whole pull.
    pub pull_timeout: Duration,
    /// Blobs of at least this many compressed bytes are saved while they arrive, so that a later pull can resume them.
    pub resume_from: u64,
    /// Space that a pull leaves free on the store's file system. Without it, a pull may fill the disk.
    pub reserve: Option<DiskReserve>,
}

/// Free space of a file system, without what is reserved for root.
#[derive(Debug, Clone, Copy)]
pub struct DiskReserve {
    pub bytes: u64,
    /// Free inodes.
    pub files: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            manifest_bytes: 4 << 20,
            index_entries: 1000,
            layers: 1000,
            layer_bytes: 64 << 30,
            image_bytes: 128 << 30,
            ratio: 1032,
            ratio_floor: 1 << 30,
            entries: 2_000_000,
            parallel_layers: 4,
            connect_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(30),
            min_rate: 1024,
            retries: 8,
            first_pause: Duration::from_millis(200),
            max_pause: Duration::from_secs(8),
            max_retry_after: Duration::from_secs(60),
            pull_timeout: Duration::from_secs(3600),
            resume_from: 1 << 20,
            reserve: None,
        }
    }
}

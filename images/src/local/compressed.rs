//! Decompresses archives that are compressed as a whole, as in `docker save … | gzip`, into an unnamed file: the
//! headers are read before the layers, and several layers are read at the same time.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;

use crate::BUFFER_SIZE;
use crate::compression::Compression;
use crate::limits::Limits;

/// Identifies a file and its state, to detect that it was changed or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileIdentity {
    file: (u64, u64),
    size: u64,
    changed: [i64; 4],
}

impl FileIdentity {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        let meta = file.metadata()?;
        let changed = [meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()];
        Ok(Self { file: (meta.dev(), meta.ino()), size: meta.len(), changed })
    }
}

/// Decompresses a file into another one, within the limits of an image. Returns the size.
pub(super) fn decompress(
    file: &File,
    compression: Compression,
    into: &mut File,
    limits: &Limits,
) -> io::Result<u64> {
    let max_size =
        file.metadata()?.len().saturating_mul(limits.ratio).max(limits.ratio_floor).min(limits.image_bytes);
    let decoder = compression.decoder(BufReader::with_capacity(BUFFER_SIZE, file))?;
    let mut into = BufWriter::with_capacity(BUFFER_SIZE, into);
    // One byte more than the limit is read, to tell an oversized archive from one that just fits.
    let size = io::copy(&mut decoder.take(max_size.saturating_add(1)), &mut into)?;
    if size > max_size {
        let why = "it exceeds the image size limit or the decompression ratio limit";
        return Err(io::Error::other(why));
    }
    into.flush()?;
    Ok(size)
}

//! Stops a layer before it uses the disk's reserve.
//!
//! Manifests don't give the unpacked size, and other pulls and tasks write to the same disk. So the free space is
//! measured again and again while a layer is unpacked.

use std::io::{self, BufRead, Read};

use super::error::LayerError;
use crate::store::StoreState;

/// Bytes of a tar between two checks: at most 32 entries.
const CHECK_INTERVAL: usize = 16 << 10;

/// Requires that the reserve is still free after writing `bytes`.
pub(super) fn require_room(store: &StoreState, bytes: u64) -> Result<(), LayerError> {
    let Some(reserve) = store.limits.reserve else { return Ok(()) };
    let space = store.space()?;
    if space.f_bavail.saturating_mul(space.f_frsize) < reserve.bytes.saturating_add(bytes) {
        return Err(LayerError::BelowReserve { amount: reserve.bytes.div_ceil(1 << 20), unit: "MB" });
    }
    if space.f_favail < reserve.files {
        return Err(LayerError::BelowReserve { amount: reserve.files, unit: "inodes" });
    }
    Ok(())
}

/// A tar that can only be read while the reserve is free.
pub(super) struct GuardedTar<'a, R> {
    tar: R,
    store: &'a StoreState,
    unchecked: usize,
    /// The reason why reading has failed.
    pub(super) refusal: Option<LayerError>,
}

impl<'a, R> GuardedTar<'a, R> {
    pub(super) fn new(tar: R, store: &'a StoreState) -> Self {
        Self { tar, store, unchecked: 0, refusal: None }
    }

    /// Measures the free space once per `CHECK_INTERVAL` bytes. After one refusal, every call fails.
    fn check(&mut self) -> io::Result<()> {
        if self.unchecked >= CHECK_INTERVAL && self.refusal.is_none() {
            self.unchecked = 0;
            self.refusal = require_room(self.store, 0).err();
        }
        if self.refusal.is_some() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

impl<R: Read> Read for GuardedTar<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check()?;
        self.tar.read(buffer).inspect(|length| self.unchecked += length)
    }
}

impl<R: BufRead> BufRead for GuardedTar<'_, R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.check()?;
        self.tar.fill_buf()
    }

    fn consume(&mut self, length: usize) {
        self.unchecked += length;
        self.tar.consume(length);
    }
}

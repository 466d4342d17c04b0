//! Allocates disk blocks for a store before it needs them, so that another program can't take them.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

/// Bytes by which a store can grow on a full disk.
const ROOM: u64 = 2 << 20;
/// Free bytes that are left to the small files which a server writes at its start.
const SPARED: u64 = 1 << 20;

/// Allocates the file's holes and [`ROOM`] beyond its end, as far as there is space. Its length doesn't change.
pub(super) fn reserve(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let metadata = file.metadata()?;
    let allocated = metadata.blocks() * 512;
    let disk = fstatvfs(&file)?;
    let available = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(SPARED);
    let wanted = (metadata.len() + ROOM).min(allocated.saturating_add(available));
    if wanted > allocated {
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, wanted)?;
    }
    Ok(())
}

//! Allocates disk blocks for a store before it needs them, so that another program can't take them.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::fstatvfs;

/// Bytes by which a store can grow on a full disk.
const ROOM: u64 = 2 << 20;
/// Free bytes that are left to the small files of a server.
const SPARED: u64 = 256 << 10;
/// Number of stores that share the last free space.
const STORES: u64 = 4;

/// The bytes that a file takes on disk.
pub(super) fn allocated_bytes(path: &Path) -> u64 {
    path.metadata().map_or(0, |metadata| metadata.blocks() * 512)
}

/// Allocates the file's holes and [`ROOM`] beyond its end, as far as there is space. Its length doesn't change.
/// Blocks that the file has freed since it had `allocated_before` bytes are always reclaimed.
pub(super) fn reserve(path: &Path, allocated_before: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let metadata = file.metadata()?;
    let allocated = allocated_bytes(path);
    let disk = fstatvfs(&file)?;
    let available = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(SPARED);
    // A store takes at most its share of the free space.
    let target_bytes = (metadata.len() + ROOM).min(allocated_before.max(allocated + available / STORES));
    if target_bytes > allocated {
        allocate(&file, target_bytes)?;
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

/// Other systems run only the client, which has no store.
#[cfg(not(target_os = "linux"))]
fn allocate(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

//! Keeps a server working on a full disk. Ballast files hold some space, and are deleted one by one when nothing else is
//! left. Until they can be written again, the server refuses requests that add records.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use cluster::Layout;
use model::problems::{Problem, ProblemKind, Subject};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

const FILES: u64 = 16;
/// Files that a running server doesn't give up: whatever fills the disk would take them, and a start needs room.
const FILES_FOR_STARTS: u64 = 8;
/// Size of a file in bytes. On a small disk, all of them take an eighth.
const MAX_FILE_SIZE: u64 = 4 << 20;
/// Free bytes for the certificates, checkpoints and logs that a server writes in any case.
const WORKING_ROOM: u64 = 512 << 10;
/// The bytes that a free inode counts for, so that a lack of inodes is a full disk too.
const INODE_BYTES: u64 = 128 << 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const REMEDY: &str = "free space there: stop or delete what fills it, empty the trash with `tepui volume purge`, or run \
                      `tepui image prune` on that host";

#[derive(Clone)]
struct Reserve(PathBuf);

struct Space {
    /// Free bytes, including those that only root may use.
    free: u64,
    file_size: u64,
    /// Number of ballast files.
    files: u64,
}

impl Space {
    /// Whether the missing ballast files don't fit. A margin of two files keeps them from being written and deleted in turns.
    fn is_full(&self) -> bool {
        self.free < (FILES.saturating_sub(self.files) + 2) * self.file_size + WORKING_ROOM
    }
}

impl Reserve {
    fn of(layout: &Layout) -> Reserve {
        Reserve(layout.root().join("reserve"))
    }

    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        (0..FILES).map(|number| self.0.join(number.to_string()))
    }

    fn measure(&self) -> io::Result<Space> {
        let disk = statvfs(self.0.parent().unwrap_or(&self.0))?;
        let free_blocks = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
        // Some file systems have no limit of blocks or inodes, and report 0.
        let free_bytes =
            |total: u64, free: u64, unit: u64| if total == 0 { u64::MAX } else { free.saturating_mul(unit) };
        // ext4 keeps some of the free blocks even from root.
        let hidden_blocks = (free_blocks.saturating_sub(disk.f_bavail)).min(4096);
        Ok(Space {
            free: free_bytes(disk.f_blocks, free_blocks - hidden_blocks, disk.f_frsize).min(free_bytes(
                disk.f_files,
                disk.f_ffree,
                INODE_BYTES,
            )),
            file_size: (disk.f_blocks.saturating_mul(disk.f_frsize) / (8 * FILES)).min(MAX_FILE_SIZE),
            files: self.paths().filter(|path| path.exists()).count() as u64,
        })
    }

    fn is_full(&self) -> bool {
        self.measure().is_ok_and(|space| space.is_full())
    }

    /// Deletes ballast files until `needed_bytes` are free, or only `min_files` are left.
    fn release(&self, needed_bytes: u64, min_files: u64) -> io::Result<()> {
        for path in self.paths().filter(|path| path.exists()) {
            let space = self.measure()?;
            if space.free >= needed_bytes || space.files <= min_files {
                break;
            }
            fs::remove_file(path)?;
        }
        Ok(())
    }

    /// On a full disk, deletes ballast files to make working room. Otherwise writes the missing ones.
    fn adjust(&self) -> io::Result<()> {
        let space = self.measure()?;
        if space.is_full() {
            return self.release(WORKING_ROOM, FILES_FOR_STARTS);
        }
        for path in self.paths().filter(|path| !path.exists()) {
            fs::create_dir_all(&self.0)?;
            fallocate(File::create(path)?, FallocateFlags::empty(), 0, space.file_size)?;
        }
        Ok(())
    }
}

/// Deletes ballast files until a start has room. That includes the stores' own reserves, which they give up when closed.
pub(super) fn make_room_for_start(layout: &Layout) {
    let reserve = Reserve::of(layout);
    // The first write reports what is wrong with the directory.
    let _ = reserve.measure().and_then(|space| reserve.release(WORKING_ROOM + space.file_size, 0));
}

/// Maintains the reserve, and reports a full disk.
pub(super) async fn keep(layout: Layout, address: IpAddr) -> Infallible {
    let reserve = Reserve::of(&layout);
    let cause =
        format!("the disk of {} is full, so changes that need space are refused", layout.root().display());
    let refusal = format!("server {address}: {cause}; {REMEDY}");
    let checked = reserve.clone();
    serving::full_disk::set_check(move || checked.is_full().then(|| refusal.clone()));
    loop {
        let reserve = reserve.clone();
        let adjusted = background::spawn_blocking(move || {
            if let Err(error) = reserve.adjust() {
                tracing::debug!(%error, "failed to adjust the reserved disk space");
            }
            reserve.is_full()
        });
        let is_full = adjusted.await.unwrap_or(false);
        let problem = || Problem::critical(ProblemKind::WritesRefused, Subject::this_host(), &cause, REMEDY);
        serving::problems::set("reserved disk space", is_full.then(problem));
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

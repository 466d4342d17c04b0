//! Monitors the free disk space that tasks need. An agent with a full disk takes no new tasks: each would fail at once,
//! so the agent would look free and get the next ones. Only tasks whose volumes it has may return while it has any room.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use background::{Loops, run_blocking};
use images::DiskReserve;
use model::problems::{ProblemKind, Unreadiness};
use model::size::format_bytes;
use rustix::fs::{StatVfs, StatVfsMountFlags};
use tokio::sync::watch;

use super::guard::{DiskGuard, Space};
use super::measure::INODE_BYTES;
use super::reclaim::Relief;
use super::usage::Usage;
use crate::config::{Config, MinFreeDisk};

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What the parallel layers of a pull may write between two of their checks.
const PULL_MARGIN: DiskReserve = DiskReserve { bytes: 2 << 20, files: 128 };

/// What the start of a task needs, if its image is in the store.
const ROOM_FOR_A_TASK: DiskReserve = DiskReserve { bytes: 512 << 10, files: 64 };

/// The most blocks that ext4 keeps even from root. On a small disk they are about a fiftieth.
const EXT4_OWN_BLOCKS: u64 = 4096;

/// The type of btrfs in `statfs`.
const BTRFS: i128 = 0x9123_683e;

/// A directory of the agent, with the flag that sets it.
type Directory = (&'static str, PathBuf);

/// Checks the directories' file systems.
struct SpaceCheck {
    directories: Vec<Directory>,
    limit: MinFreeDisk,
    /// For each directory, whether the last check found too little space.
    was_short: Vec<bool>,
}

/// Starts the monitor. The returned receiver holds a message while there is too little space, from the first check on.
/// A disk failure reported by `failure` takes precedence over that.
pub(crate) fn watch_free_space(
    config: &Config,
    failure: watch::Receiver<Option<String>>,
    relief: Option<Relief>,
    guard: Option<Arc<DiskGuard>>,
    loops: &mut Loops,
) -> watch::Receiver<Option<Unreadiness>> {
    let directories = vec![
        ("work_dir", config.work_dir.clone()),
        ("docker_store_dir", config.image_dir()),
        ("runtime_dir", config.runtime_dir.clone()),
    ];
    let mut check =
        SpaceCheck { was_short: vec![false; directories.len()], directories, limit: config.min_free_disk };
    let (problem, receiver) = watch::channel(check.find_shortages());

    loops.start("free space check", async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(relief) = &relief {
                relief.make_room().await;
            }

            let failure = failure.borrow().clone();
            let guard = guard.clone();
            // A network file system may be slow.
            let checked = run_blocking(move || {
                let shortages = check.find_shortages();
                check.report_usage(failure.is_some(), guard.as_deref());
                let latest = failure.map(Unreadiness::new).or(shortages);
                (check, latest)
            });
            let (returned_check, latest) = checked.await;
            check = returned_check;

            // Stores the result, and notifies the receivers only if it has changed.
            problem.send_if_modified(|current| std::mem::replace(current, latest) != *current);
        }
    });
    receiver
}

impl SpaceCheck {
    /// Describes all file systems that are below the limit, or returns `None`. Updates `was_short` for the hysteresis.
    fn find_shortages(&mut self) -> Option<Unreadiness> {
        if self.limit.is_off() {
            return None;
        }
        let mut seen_devices = Vec::new();
        let mut shortages = Vec::new();
        let mut is_disk_full = false;
        for ((flag, path), was_short) in self.directories.iter().zip(&mut self.was_short) {
            let (device, shortage) = match file_system(path) {
                Ok((device, space)) => {
                    let shortage = shortage(self.limit, &space, *was_short);
                    is_disk_full |= shortage.is_some() && !space.f_flag.contains(StatVfsMountFlags::RDONLY);
                    (Some(device), shortage)
                }
                Err(error) => (None, Some(format!("can't be read ({error})"))),
            };
            *was_short = shortage.is_some();
            // Report each file system once.
            if device.is_some() && seen_devices.contains(&device) {
                continue;
            }
            seen_devices.push(device);
            shortages
                .extend(shortage.map(|text| format!("the disk with {} (--{flag}) {text}", path.display())));
        }
        (!shortages.is_empty()).then(|| Unreadiness { text: shortages.join("; "), is_disk_full })
    }

    /// Lists the disks that are nearly full as problems. Their kind tells the master whether tasks may return to their
    /// volumes.
    fn report_usage(&self, has_failed_disk: bool, guard: Option<&DiskGuard>) {
        let disks: Vec<_> = self.directories.iter().map(|(_, path)| file_system(path).ok()).collect();
        let is_root = rustix::process::geteuid().is_root();
        let can_start_tasks = !has_failed_disk
            && disks.iter().all(|disk| disk.as_ref().is_some_and(|(_, space)| has_room(space, is_root)));
        let mut seen = Vec::new();
        let mut problems = Vec::new();
        for (index, disk) in disks.iter().enumerate() {
            let Some((device, space)) = disk.as_ref().filter(|(device, _)| !seen.contains(device)) else {
                continue;
            };
            seen.push(*device);
            let kind = if self.was_short[index] && can_start_tasks {
                ProblemKind::DiskBelowMinimum
            } else {
                ProblemKind::DiskNearlyFull
            };
            let usage = Usage::new(space, Some(self.limit));
            let directory = &self.directories[index].1;
            match guard {
                Some(guard) => problems.extend(guard.problems(*device, usage, kind, directory)),
                None => problems.extend(usage.problem(kind, directory)),
            }
        }
        serving::problems::set("disk space of the agent", problems);
    }
}

/// Whether a task could start on this file system. Root's reserved blocks count, so that a database can return to clean up.
/// A total of 0 inodes means that there is no inode limit.
fn has_room(space: &StatVfs, is_root: bool) -> bool {
    let for_root = space.f_bfree.saturating_sub(EXT4_OWN_BLOCKS.min(space.f_blocks / 40));
    let blocks = if is_root { space.f_bavail.max(for_root) } else { space.f_bavail };
    !space.f_flag.contains(StatVfsMountFlags::RDONLY)
        && blocks.saturating_mul(space.f_frsize) >= ROOM_FOR_A_TASK.bytes
        && (space.f_files == 0 || space.f_favail >= ROOM_FOR_A_TASK.files)
}

/// Whether the file system of a path is below the limit, or within the hysteresis above it.
pub(crate) fn is_short_of_space(limit: MinFreeDisk, path: &Path) -> bool {
    file_system(path).is_ok_and(|(_, space)| {
        !space.f_flag.contains(StatVfsMountFlags::RDONLY) && shortage(limit, &space, true).is_some()
    })
}

/// The free space of a path's file system above the limit. Free inodes bound it, too.
pub(super) fn spare_space(limit: MinFreeDisk, path: &Path) -> Option<Space> {
    let (_, space) = file_system(path).ok()?;
    let total = space.f_blocks.saturating_mul(space.f_frsize);
    let bytes = space.f_bavail.saturating_mul(space.f_frsize).saturating_sub(limit.of_bytes(total));
    let inodes = space.f_favail.saturating_sub(limit.of_files(space.f_files));
    // ext4 has an inode for every 16 KiB, which must not make an empty disk look scarce.
    let are_inodes_scarce = inodes < space.f_files / 2;
    let spare = if are_inodes_scarce { bytes.min(inodes.saturating_mul(INODE_BYTES)) } else { bytes };
    Some(Space { total, spare })
}

/// The bytes that can be written before a disk counts as full.
pub(crate) fn spare_bytes(limit: MinFreeDisk, path: &Path) -> u64 {
    spare_space(limit, path).map_or(0, |space| space.spare)
}

/// The space that pulls leave free. It is above the limit and its hysteresis, so a pull never makes the disk count as full.
pub(crate) fn pull_reserve(config: &Config) -> Option<DiskReserve> {
    let limit = config.min_free_disk;
    if !config.images.keeps_min_free_disk || limit.is_off() {
        return None;
    }
    let (_, space) = file_system(&config.image_dir()).ok()?;
    // A tenth is the hysteresis. The pull's margin is added to that, but never exceeds the limit itself.
    let with_margin = |minimum: u64, margin: u64| minimum.saturating_add(minimum / 10 + margin.min(minimum));
    Some(DiskReserve {
        bytes: with_margin(limit.of_bytes(space.f_blocks.saturating_mul(space.f_frsize)), PULL_MARGIN.bytes),
        files: with_margin(limit.of_files(space.f_files), PULL_MARGIN.files),
    })
}

/// The [`disk_id`] and free space of the file system that contains a directory, which may not exist yet.
pub(super) fn file_system(path: &Path) -> io::Result<(u64, StatVfs)> {
    let is_missing = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    match disk_id(path) {
        Err(error) if is_missing(&error) && path.parent().is_some() => {
            file_system(path.parent().unwrap_or(Path::new("/")))
        }
        id => Ok((id?, rustix::fs::statvfs(path)?)),
    }
}

/// A number that is the same for all paths that share their free space. Usually that is their device.
pub(super) fn disk_id(path: &Path) -> io::Result<u64> {
    if i128::from(rustix::fs::statfs(path)?.f_type) != BTRFS {
        return Ok(std::fs::metadata(path)?.dev());
    }

    // btrfs gives each subvolume its own device, and mixes the subvolume's number into the upper half of the `f_fsid`.
    // No real device has the highest bit.
    Ok((1 << 63) | (rustix::fs::statvfs(path)?.f_fsid & u64::from(u32::MAX)))
}

/// The bytes or the inodes of a file system.
struct Supply {
    total: u64,
    free: u64,
    /// The free amount below which the file system counts as full; 0 without a limit.
    minimum: u64,
}

impl Supply {
    fn of_bytes(limit: MinFreeDisk, space: &StatVfs) -> Supply {
        let total = space.f_blocks.saturating_mul(space.f_frsize);
        // Excludes the space reserved for root, which tasks of other users can't use.
        let free = space.f_bavail.saturating_mul(space.f_frsize);
        Supply { total, free, minimum: limit.of_bytes(total) }
    }

    /// Some file systems have no limit for the number of files, and report a total of 0.
    fn of_inodes(limit: MinFreeDisk, space: &StatVfs) -> Supply {
        Supply { total: space.f_files, free: space.f_favail, minimum: limit.of_files(space.f_files) }
    }

    /// Whether too little is free. To avoid flapping, a shortage clears only a margin above the minimum.
    fn is_short(&self, was_short: bool) -> bool {
        if self.minimum == 0 {
            return false;
        }
        if !was_short {
            return self.free < self.minimum;
        }
        // The margin is a tenth of the minimum, or less if the file system could hardly have that much free.
        let above_minimum = self.total.saturating_sub(self.minimum);
        let margin = self.minimum.min(above_minimum) / 10;
        self.free < self.minimum + margin
    }
}

/// Describes why a file system can't take more data, if it can't. `was_short` is the result of the previous check.
/// A master up to 4c2d514bd recognizes a lack of space by `is full: `.
fn shortage(limit: MinFreeDisk, space: &StatVfs, was_short: bool) -> Option<String> {
    if space.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Some("is read-only".to_owned());
    }
    let bytes = Supply::of_bytes(limit, space);
    if bytes.is_short(was_short) {
        return Some(format!("is full: less than {} are free", format_bytes(rounded(bytes.minimum))));
    }
    let inodes = Supply::of_inodes(limit, space);
    if inodes.is_short(was_short) {
        return Some(format!("is full: fewer than {} inodes are free", inodes.minimum));
    }
    None
}

/// Rounds down to whole MB, or KB below one MB.
pub(super) fn rounded(bytes: u64) -> u64 {
    let shift = if bytes >> 20 > 0 { 20 } else { 10 };
    bytes >> shift << shift
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;

    const MB: u64 = 1 << 20;

    fn space(total: u64, free: u64, files: (u64, u64)) -> StatVfs {
        StatVfs {
            f_bsize: 4096,
            f_frsize: 4096,
            f_blocks: total / 4096,
            f_bfree: free / 4096,
            f_bavail: free / 4096,
            f_files: files.0,
            f_ffree: files.1,
            f_favail: files.1,
            f_fsid: 0,
            f_flag: StatVfsMountFlags::empty(),
            f_namemax: 255,
        }
    }

    #[test]
    fn low_space_is_detected_on_small_and_large_disks() {
        let limit = MinFreeDisk { percent: Some(5.0), bytes: Some(1 << 30) };
        let found = |total, free, files, was_short| shortage(limit, &space(total, free, files), was_short);
        let files = (100_000, 90_000);
        assert_eq!(found(64 * MB, 4 * MB, files, false), None);
        assert_eq!(found(64 * MB, 3 * MB, files, false).unwrap(), "is full: less than 3MB are free");
        assert_eq!(found(8 * MB, 4096, files, false).unwrap(), "is full: less than 409KB are free");
        assert_eq!(found(8 << 40, 2 << 30, files, false), None);
        assert_eq!(found(8 << 40, 1 << 29, files, false).unwrap(), "is full: less than 1GB are free");
        // The shortage ends a little above the limit.
        assert!(found(1000 * MB, 51 * MB, files, true).is_some());
        assert_eq!(found(1000 * MB, 51 * MB, files, false), None);
        assert_eq!(found(1000 * MB, 56 * MB, files, true), None);
        let files_left = found(64 * MB, 60 * MB, (1000, 49), false);
        assert_eq!(files_left.unwrap(), "is full: fewer than 50 inodes are free");
        // btrfs has no limit for the number of files.
        assert_eq!(found(64 * MB, 60 * MB, (0, 0), false), None);
        let all = MinFreeDisk { percent: None, bytes: Some(u64::MAX) };
        assert!(shortage(all, &space(64 * MB, 64 * MB, files), false).is_some());
    }

    #[test]
    fn tasks_start_in_the_blocks_that_are_reserved_for_root() {
        let full = |reserved: u64| StatVfs { f_bfree: reserved / 4096, ..space(1000 * MB, 0, (0, 0)) };

        assert!(has_room(&full(66 * MB), true));
        assert!(!has_room(&full(66 * MB), false));
        assert!(!has_room(&full(16 * MB), true));
    }

    #[test]
    #[ignore = "needs root, loop devices, mkfs.btrfs"]
    fn subvolumes_of_btrfs_are_one_disk() {
        testkit::require_root();
        let dir = tempfile::tempdir().unwrap();
        let script = "for disk in a b; do truncate -s 120M $disk.img; mkfs.btrfs -q $disk.img >log; mkdir $disk; \
            mount -o loop $disk.img $disk; done; btrfs -q subvolume create a/home; echo; exec cat";
        let mut holder = Command::new("unshare")
            .args(["--mount", "sh", "-ec", script])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let ids = ["a", "a/home", "b"]
            .map(|path| disk_id(format!("/proc/{}/cwd/{path}", holder.id()).as_ref()).unwrap());
        holder.wait().unwrap();

        assert!(ids[0] == ids[1] && ids[0] != ids[2], "{ids:x?}");
    }

    #[test]
    fn missing_directory_uses_its_parents_filesystem() {
        let dir = tempfile::tempdir().unwrap();
        let of = |path: &Path| file_system(path).unwrap().0;
        assert_eq!(of(&dir.path().join("a/b")), of(dir.path()));
        let check = |bytes| {
            let directories =
                vec![("work_dir", dir.path().to_owned()), ("docker_store_dir", dir.path().join("images"))];
            let limit = MinFreeDisk { percent: None, bytes: Some(bytes) };
            SpaceCheck { was_short: vec![false; 2], directories, limit }.find_shortages()
        };
        assert_eq!(check(0), None);
        // Each file system is reported once.
        let Unreadiness { text: found, is_disk_full } = check(u64::MAX).unwrap();
        assert!(is_disk_full);
        assert!(
            found.contains("(--work_dir) is full: less than") && !found.contains("docker_store"),
            "{found}"
        );
    }
}

//! A separate disk for a directory, visible only to processes that are started on it. While they run, a test can fill it
//! to the last file or byte, make it read-only, and repair it.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::statvfs;

use crate::eventually;
use crate::process::{Daemon, check_output, pdeathsig_command};

/// Maximum number of files on a disk that isn't limited.
const MAX_FILES: u64 = 100_000;
/// Page size of a tmpfs.
const PAGE_BYTES: u64 = 4096;

/// A tmpfs in a mount namespace of its own. Removed when this is dropped.
#[derive(Debug)]
pub struct Disk {
    holder: Daemon,
    dir: PathBuf,
    bytes: u64,
}

impl Disk {
    /// Mounts a disk of that many MB at an existing directory.
    #[track_caller]
    pub fn mount(dir: &Path, megabytes: u32, log: &Path) -> Disk {
        let script =
            "mount -t tmpfs -o \"size=$1m,nr_inodes=$2,mode=755\" tepui-disk \"$3\" && exec sleep infinity";
        let mut command = pdeathsig_command("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", script, "sh"]);
        command.args([megabytes.to_string(), MAX_FILES.to_string()]).arg(dir);
        let holder = Daemon::start("the holder of a disk", &mut command, log);
        let disk = Disk { holder, dir: dir.to_owned(), bytes: u64::from(megabytes) << 20 };
        eventually(format!("{} is mounted; see {}", dir.display(), log.display()), || {
            let table = std::fs::read_to_string(format!("/proc/{}/mountinfo", disk.pid())).ok()?;
            table.contains(" tepui-disk ").then_some(())
        });
        disk
    }

    /// The process that holds the mount namespace.
    pub fn pid(&self) -> u32 {
        self.holder.pid()
    }

    /// A command that runs this program in the disk's mount namespace.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = pdeathsig_command("nsenter");
        command.arg(format!("--mount=/proc/{}/ns/mnt", self.pid())).arg("--").arg(program.as_ref());
        command
    }

    /// The path under which processes outside the mount namespace reach a file of the disk.
    pub fn host_path(&self, path: &Path) -> PathBuf {
        Path::new("/proc")
            .join(self.pid().to_string())
            .join("root")
            .join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Leaves room for this many more files, directories and links. The size of their content isn't limited.
    #[track_caller]
    pub fn leave_files(&self, files: u64) {
        eventually("the disk takes its new number of files", || {
            let now = statvfs(self.host_path(&self.dir)).ok()?;
            self.remount(&format!("nr_inodes={}", now.f_files - now.f_ffree + files))
        });
    }

    /// Leaves room for this many more pages of 4 KB.
    #[track_caller]
    pub fn leave_pages(&self, pages: u64) {
        eventually("the disk takes its new size", || {
            let now = statvfs(self.host_path(&self.dir)).ok()?;
            // Zero would mean no limit.
            let used = (now.f_blocks - now.f_bfree) * now.f_frsize / PAGE_BYTES;
            self.remount(&format!("size={}", ((used + pages) * PAGE_BYTES).max(PAGE_BYTES)))
        });
    }

    /// Bytes in use.
    #[track_caller]
    pub fn used(&self) -> u64 {
        let now = eventually("the size of the disk", || statvfs(self.host_path(&self.dir)).ok());
        (now.f_blocks - now.f_bfree) * now.f_frsize
    }

    /// Removes the limits.
    #[track_caller]
    pub fn remove_limits(&self) {
        eventually("the disk takes its old size", || {
            self.remount(&format!("size={},nr_inodes={MAX_FILES}", self.bytes))
        });
    }

    /// Makes every file that is opened by its path from now on read-only. Files that are already open stay writable:
    /// the kernel doesn't make a disk read-only while a process writes to it.
    #[track_caller]
    pub fn read_only(&self) {
        let script = "mount --bind \"$1\" \"$1\" && mount -o remount,bind,ro \"$1\"";
        check_output(self.command("sh").args(["-c", script, "sh"]).arg(&self.dir));
    }

    /// Undoes [`Disk::read_only`].
    #[track_caller]
    pub fn writable(&self) {
        // Processes that use the upper mount keep it until they end. Others no longer see it.
        check_output(self.command("umount").arg("--lazy").arg(&self.dir));
    }

    /// Returns none if the kernel refuses, for example because more is already in use.
    fn remount(&self, options: &str) -> Option<()> {
        let mut command = self.command("mount");
        command.args(["-o", &format!("remount,{options}")]).arg(&self.dir);
        let output = command.output().ok()?;
        output.status.success().then_some(())
    }
}

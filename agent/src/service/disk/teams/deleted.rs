//! Measures the deleted files that processes keep open or mapped. They take disk space, but no directory lists them.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::super::measure::INODE_BYTES;

/// The types of tmpfs and hugetlbfs. Their files, which include shared memory, count as memory.
const IN_MEMORY: [i128; 2] = [0x0102_1994, 0x9584_58f6];

/// The bytes in the deleted files of the processes that share a sandbox.
pub(super) fn measure_deleted(processes: impl IntoIterator<Item = i32>, sandbox: &Path) -> u64 {
    let Ok(sandbox) = fs::metadata(sandbox) else { return 0 };
    let tables =
        processes.into_iter().flat_map(|pid| ["fd", "map_files"].map(|table| format!("/proc/{pid}/{table}")));
    let links = tables.flat_map(fs::read_dir).flatten().flatten();
    // Keyed by device and inode, so that a file that is open several times counts once.
    let files: BTreeMap<(u64, u64), u64> = links
        .filter_map(|link| deleted_file(&link.path(), &sandbox))
        .map(|file| ((file.dev(), file.ino()), file.blocks().saturating_mul(512).max(INODE_BYTES)))
        .collect();
    files.values().sum()
}

/// The target of a link in /proc, if it is a deleted file on disk that the task may have written.
fn deleted_file(link: &Path, sandbox: &Metadata) -> Option<Metadata> {
    if !fs::read_link(link).ok()?.as_os_str().as_bytes().ends_with(b" (deleted)") {
        return None;
    }
    let file = fs::metadata(link).ok().filter(|file| file.is_file() && file.nlink() == 0)?;
    let fs_type = i128::from(rustix::fs::statfs(link).ok()?.f_type);
    let is_on_disk = file.dev() == sandbox.dev() || !IN_MEMORY.contains(&fs_type);
    // A link has the mode with which its file was opened.
    let is_writable = !fs::symlink_metadata(link).ok()?.permissions().readonly();
    // Older files include the host's programs that an upgrade has replaced.
    let is_new = file.created().is_ok_and(|created| sandbox.created().is_ok_and(|start| created >= start));
    (is_on_disk && (is_writable || is_new)).then_some(file)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    #[test]
    fn only_deleted_files_on_disk_count_and_each_once() {
        let sandbox = tempfile::tempdir().unwrap();
        let megabytes = |mut file: fs::File| {
            file.write_all(&vec![1; 1 << 20]).unwrap();
            let copy = file.try_clone().unwrap();
            let mut holder =
                Command::new("cat").stdin(Stdio::piped()).stdout(file).stderr(copy).spawn().unwrap();
            let bytes = measure_deleted([i32::try_from(holder.id()).unwrap()], sandbox.path());
            holder.wait().unwrap();
            bytes >> 20
        };
        assert_eq!(megabytes(fs::File::create(sandbox.path().join("kept (deleted)")).unwrap()), 0);
        assert_eq!(megabytes(memfd_create("memory", MemfdFlags::CLOEXEC).unwrap().into()), 0);
        assert_eq!(megabytes(tempfile::tempfile_in(sandbox.path()).unwrap()), 1);
    }
}

//! Finds the deleted files that processes keep open or mapped. They take disk space, but no directory lists them.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::super::free_space::disk_id;

/// The types of tmpfs and hugetlbfs. Their files, which include shared memory, count as memory.
const IN_MEMORY: [i128; 2] = [0x0102_1994, 0x9584_58f6];
const OVERLAYFS: i128 = 0x794c_7630;

pub(super) struct DeletedFile {
    /// Its device and inode, as `stat` reports them.
    id: (u64, u64),
    /// None in a container's overlay, which hides the device of its writable layer.
    pub(super) device: Option<u64>,
    pub(super) allocated: u64,
    pub(super) length: u64,
    pub(super) is_writable: bool,
}

/// The deleted files of the processes that share a sandbox, each once.
pub(super) fn find_deleted(processes: impl IntoIterator<Item = i32>, sandbox: &Path) -> Vec<DeletedFile> {
    let Ok(sandbox) = fs::metadata(sandbox) else { return Vec::new() };
    let tables =
        processes.into_iter().flat_map(|pid| ["fd", "map_files"].map(|table| format!("/proc/{pid}/{table}")));
    let links = tables.flat_map(fs::read_dir).flatten().flatten();

    let mut files = BTreeMap::new();
    for file in links.filter_map(|link| deleted_file(&link.path(), &sandbox)) {
        if file.is_writable || !files.contains_key(&file.id) {
            files.insert(file.id, file);
        }
    }
    files.into_values().collect()
}

/// The target of a link in /proc, if it is a deleted file on disk that the task may have written.
fn deleted_file(link: &Path, sandbox: &Metadata) -> Option<DeletedFile> {
    fs::read_link(link).ok()?.as_os_str().as_bytes().strip_suffix(b" (deleted)")?;

    let file = fs::metadata(link).ok().filter(|file| file.is_file() && file.nlink() == 0)?;
    let fs_type = i128::from(rustix::fs::statfs(link).ok()?.f_type);
    let is_on_disk = file.dev() == sandbox.dev() || !IN_MEMORY.contains(&fs_type);
    // A link has the mode with which its file was opened.
    let is_writable = !fs::symlink_metadata(link).ok()?.permissions().readonly();
    // Older files include the host's programs that an upgrade has replaced.
    let is_new = file.created().is_ok_and(|created| sandbox.created().is_ok_and(|start| created >= start));

    (is_on_disk && (is_writable || is_new)).then(|| DeletedFile {
        id: (file.dev(), file.ino()),
        device: if fs_type == OVERLAYFS { None } else { disk_id(link).ok() },
        allocated: file.blocks().saturating_mul(512),
        length: file.len(),
        is_writable,
    })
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
            let files = find_deleted([i32::try_from(holder.id()).unwrap()], sandbox.path());
            holder.wait().unwrap();
            files.iter().map(|file| file.allocated).sum::<u64>() >> 20
        };
        assert_eq!(megabytes(fs::File::create(sandbox.path().join("kept (deleted)")).unwrap()), 0);
        assert_eq!(megabytes(memfd_create("memory", MemfdFlags::CLOEXEC).unwrap().into()), 0);
        assert_eq!(megabytes(tempfile::tempfile_in(sandbox.path()).unwrap()), 1);
    }
}

//! Makes restored files sparse again. restic before 0.15 fills their holes with zeros.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rustix::fs::FallocateFlags;

/// The smallest hole that is made.
const HOLE: usize = 16 << 10;
static ZEROS: [u8; HOLE] = [0; HOLE];

/// Makes all files below a directory sparse. No other process may write there meanwhile.
pub(super) fn punch_tree(root: &Path) -> io::Result<()> {
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                directories.push(entry.path());
            } else if metadata.is_file() && metadata.blocks() * 512 >= HOLE as u64 {
                punch(&File::options().read(true).write(true).open(entry.path())?, &metadata)?;
            }
        }
    }
    Ok(())
}

/// Replaces each run of zero blocks in a file by a hole, and keeps the modification time.
fn punch(file: &File, metadata: &Metadata) -> io::Result<()> {
    let mut block = [0; HOLE];
    // Any change would remove a program's capabilities.
    if rustix::fs::fgetxattr(file, "security.capability", &mut block[..]).is_ok() {
        return Ok(());
    }

    // `hole_start..offset` is the current run of zero blocks. The last round, at the file's tail, ends the last run.
    let mut hole_start = 0;
    for offset in (0..=metadata.len()).step_by(HOLE) {
        let end = offset + HOLE as u64;
        if end <= metadata.len() {
            file.read_exact_at(&mut block, offset)?;
            if block == ZEROS {
                continue;
            }
        }

        if hole_start < offset {
            rustix::fs::fallocate(
                file,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                hole_start,
                offset - hole_start,
            )?;
        }
        hole_start = end;
    }

    file.set_modified(metadata.modified()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_become_holes_and_nothing_else_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let content = [vec![0; 1 << 20], vec![1], vec![0; 1 << 20], vec![2]].concat();
        fs::write(&path, &content).unwrap();
        File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        punch_tree(dir.path()).unwrap();
        let about = fs::metadata(&path).unwrap();
        assert!(about.blocks() < 1024 && about.mtime() == 0 && fs::read(&path).unwrap() == content);
    }
}

//! Writes files outside of a volume, and then moves them in. So containers see no temporary file, and after a power cut
//! each file is old or new.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, RenameFlags, openat, renameat_with, statat, symlinkat};
use rustix::io::Errno;

use super::project_source::Content;
use super::tree::{Access, NO_LINK, Tree};

/// Files that are complete, and wait for their place in a tree.
pub(super) struct StagedFiles<'a> {
    tree: &'a Tree,
    /// An empty directory on the tree's file system. Each file has its index as its name there.
    directory: File,
    /// The path of each, and whether it replaces a file.
    files: Vec<(&'a str, bool)>,
}

impl<'a> StagedFiles<'a> {
    pub fn new(tree: &'a Tree, directory: &Path) -> io::Result<StagedFiles<'a>> {
        Ok(StagedFiles { tree, directory: File::open(directory)?, files: Vec::new() })
    }

    /// Writes a file, and creates the directories for it.
    pub fn add(
        &mut self,
        path: &'a str,
        content: &Content,
        access: Access,
        replaces: bool,
    ) -> io::Result<()> {
        let (parent, name) = self.tree.parent(Path::new(path), true)?;
        let staged_name = self.files.len().to_string();
        self.files.push((path, replaces));

        let flags = NO_LINK | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let create = || openat(&self.directory, &staged_name, flags, Mode::RUSR).map(File::from);
        let file = match content {
            Content::Link(target) => return Ok(symlinkat(target, &self.directory, &staged_name)?),
            Content::Bytes(bytes) => {
                let mut file = create()?;
                file.write_all(bytes)?;
                file
            }
            Content::File(source) => {
                let mut file = create()?;
                io::copy(&mut File::open(source)?, &mut file)?;
                file
            }
        };

        let replaced = statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW).ok();
        let replaced = replaced.filter(|old| FileType::from_raw_mode(old.st_mode) == FileType::RegularFile);
        access.apply(&file, replaced, &parent)?;
        self.tree.sync(&file)
    }

    /// Moves the files in. Returns their paths, without those that a container has taken meanwhile.
    pub fn place(self) -> io::Result<Vec<&'a str>> {
        self.tree.sync_all()?;

        let mut placed = Vec::new();
        let mut number = 0_usize;
        for siblings in self.files.chunk_by(|(a, _), (b, _)| Path::new(a).parent() == Path::new(b).parent()) {
            let (parent, _) = self.tree.parent(Path::new(siblings[0].0), true)?;
            for (path, replaces) in siblings {
                let name = Path::new(path).file_name().ok_or(Errno::INVAL)?;
                let flags = if *replaces { RenameFlags::empty() } else { RenameFlags::NOREPLACE };
                match renameat_with(&self.directory, number.to_string(), &parent, name, flags) {
                    Ok(()) => placed.push(*path),
                    Err(Errno::EXIST) if !replaces => {}
                    Err(errno) => return Err(errno.into()),
                }
                number += 1;
            }
            self.tree.sync(&parent)?;
        }
        Ok(placed)
    }
}

//! Lists a large project directory, on all processors.

use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;

use anyhow::{Context as _, anyhow, ensure};
use compose::build::LargeDirectory;
use model::project_files::{MAX_LARGE_BYTES, MAX_LARGE_ENTRIES, SINGLE_FILE};

use super::hash_cache::Stamps;

/// A relative path, and what is there.
pub(super) type Entry = (PathBuf, Metadata);

pub(crate) struct Listing {
    /// Sorted by path, so each directory is right before its content.
    pub(super) entries: Vec<Entry>,
    pub(super) stamps: Stamps,
}

/// What has been listed so far.
#[derive(Default)]
struct Totals {
    bytes: AtomicU64,
    entries: AtomicUsize,
}

impl Totals {
    fn add(&self, metadata: &Metadata) -> anyhow::Result<()> {
        let size = if metadata.is_file() { metadata.len() } else { 0 };
        let bytes = self.bytes.fetch_add(size, Ordering::Relaxed).saturating_add(size);
        ensure!(
            bytes <= MAX_LARGE_BYTES && self.entries.fetch_add(1, Ordering::Relaxed) < MAX_LARGE_ENTRIES,
            "it exceeds the limit of {} GB and {MAX_LARGE_ENTRIES} files; put data into a named volume with `tepui cp`",
            MAX_LARGE_BYTES >> 30
        );
        Ok(())
    }
}

/// The results for all items, in their order.
pub(super) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> anyhow::Result<R> + Sync,
) -> anyhow::Result<Vec<R>> {
    let share = items.len().div_ceil(thread::available_parallelism().map_or(1, usize::from)).max(1);
    thread::scope(|scope| {
        let run = |items: &[T]| items.iter().map(&work).collect::<anyhow::Result<Vec<R>>>();
        let threads = Vec::from_iter(items.chunks(share).map(|items| scope.spawn(move || run(items))));

        let mut results = Vec::with_capacity(items.len());
        for thread in threads {
            results.extend(thread.join().map_err(|_| anyhow!("a thread has panicked"))??);
        }
        Ok(results)
    })
}

impl Listing {
    /// Lists the files, directories and symlinks to pack, within the size limits. Symlinks in it are not followed. Blocks.
    pub(crate) fn read(directory: &LargeDirectory) -> anyhow::Result<Listing> {
        let (stamps, totals) = (Stamps::new(&directory.source), Totals::default());
        let root = fs::metadata(&directory.source)?;
        if root.is_file() {
            totals.add(&root)?;
            return Ok(Listing { entries: vec![(SINGLE_FILE.into(), root)], stamps });
        }

        let mut entries = Vec::new();
        let mut level = vec![PathBuf::new()];
        while !level.is_empty() {
            let listed = in_parallel(&level, |parent| list_children(directory, parent, &totals))?;
            level = listed
                .iter()
                .flatten()
                .filter(|(_, about)| about.is_dir())
                .map(|(path, _)| path.clone())
                .collect();
            entries.extend(listed.into_iter().flatten());
        }

        // This is the order of paths, whose own comparison is slow.
        entries.sort_by_cached_key(|(path, _)| {
            Vec::from_iter(
                path.as_os_str().as_encoded_bytes().iter().map(|byte| if *byte == b'/' { 0 } else { *byte }),
            )
        });
        Ok(Listing { entries, stamps })
    }
}

fn list_children(directory: &LargeDirectory, parent: &Path, totals: &Totals) -> anyhow::Result<Vec<Entry>> {
    let absolute = directory.source.join(parent);
    let exceptions = Vec::from_iter(directory.except.iter().filter(|path| path.parent() == Some(parent)));

    let mut children = Vec::new();
    for entry in fs::read_dir(&absolute).with_context(|| format!("can't read {}", absolute.display()))? {
        let entry = entry?;
        let name = entry.file_name();
        let path = parent.join(&name);
        let is_beside = |only: &PathBuf| !path.starts_with(only) && !only.starts_with(&path);
        if directory.only.as_ref().is_some_and(is_beside)
            || exceptions.contains(&&path)
            || path.as_os_str() == SINGLE_FILE
        {
            continue;
        }
        ensure!(
            !name.as_encoded_bytes().starts_with(b".wh."),
            "images reserve names that start with .wh.; rename {}",
            path.display()
        );

        let metadata = entry.metadata()?;
        if metadata.is_dir() || metadata.is_file() || metadata.is_symlink() {
            totals.add(&metadata)?;
            children.push((path, metadata));
        }
    }

    children.sort_unstable_by(|(a, _), (b, _)| a.as_os_str().cmp(b.as_os_str()));
    Ok(children)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fingerprint depends on it.
    #[test]
    fn entries_have_the_order_of_their_paths() {
        let root = tempfile::tempdir().unwrap();
        for path in ["a/b/c", "a-b/x", "a.b", "a/b.c", "a0", "B/é", "a/ "] {
            fs::create_dir_all(root.path().join(path)).unwrap();
        }
        let listing =
            Listing::read(&LargeDirectory { source: root.path().to_owned(), ..LargeDirectory::default() })
                .unwrap();
        assert!(listing.entries.len() == 11 && listing.entries.is_sorted_by_key(|(path, _)| path));
    }
}

//! Reads the seeds in `tools/fuzz/corpus/<target>/`: a few valid inputs for each target, and some that once caused a bug.

use std::fs;
use std::path::{Path, PathBuf};

/// The directory that contains all seeds.
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")
}

/// The seeds of one target, ordered by name.
pub fn of(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = fs::read_dir(directory().join(target)).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths.into_iter().filter_map(|path| fs::read(&path).ok().map(|bytes| (path, bytes))).collect()
}

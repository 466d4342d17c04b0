//! Protection of requested memory (`memory.low`). The kernel protects a cgroup only as far as its ancestors are
//! protected, so each ancestor gets the sum of its containers' requests.

use std::path::Path;

use super::{Error, Layout, files, relative};

const FILE: &str = "memory.low";

impl Layout {
    /// Sets the memory protection of all cgroups around the containers below `root` to the sum of the containers'
    /// requests. On a hybrid host nothing is needed, as each request counts by itself.
    pub(crate) fn protect_requests(&self, root: &str) -> Result<(), Error> {
        if self.is_hybrid() {
            return Ok(());
        }
        let root = relative(root)?;
        let root_cgroup = self.unified.join(&root);
        // The root cgroup doesn't exist before the first container.
        if !root_cgroup.exists() {
            return Ok(());
        }
        let sum = requested(&root_cgroup)?;
        set(&root_cgroup, |_| sum)?;
        // Cgroups of other programs may be there too, and keep their share.
        let ancestors = root.ancestors().skip(1).filter(|path| !path.as_os_str().is_empty());
        ancestors
            .map(|path| self.unified.join(path))
            .try_for_each(|path| set(&path, |current| current.max(sum)))
    }
}

/// The sum of `memory.low` over the direct children of a cgroup.
fn requested(path: &Path) -> Result<u64, Error> {
    let failed = |source| Error::Read { path: path.to_owned(), source };
    let mut sum = 0u64;
    for entry in std::fs::read_dir(path).map_err(failed)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            sum = sum.saturating_add(files::read_number(&entry.path().join(FILE))?.unwrap_or(0));
        }
    }
    Ok(sum)
}

/// Sets a cgroup's `memory.low` to `change` of its current value. Does nothing if that is `max`, or the file is missing.
fn set(path: &Path, change: impl FnOnce(u64) -> u64) -> Result<(), Error> {
    let file = path.join(FILE);
    // `None` means "max".
    let Some(current) = files::read_number(&file)? else { return Ok(()) };
    match change(current) {
        same if same == current => Ok(()),
        wanted => files::write(&file, &wanted.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn parent_cgroups_protect_the_sum_of_container_requests() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let low = |cgroup: &str, value: &str| {
            fs::create_dir_all(path.join(cgroup)).unwrap();
            fs::write(path.join(cgroup).join(FILE), value).unwrap();
        };
        for (cgroup, value) in
            [("a", "500"), ("a/b", "7"), ("a/b/one", "100"), ("a/b/two", "250"), ("a/c", "9")]
        {
            low(cgroup, value);
        }
        fs::create_dir_all(path.join("a/b/keepers")).unwrap();
        let mounts = format!("30 23 0:26 / {} rw - cgroup2 cgroup2 rw\n", path.display());
        let layout = Layout::detect(path, &mounts).unwrap();
        let read = |cgroup: &str| fs::read_to_string(path.join(cgroup).join(FILE)).unwrap();
        layout.protect_requests("/a/b").unwrap();
        assert_eq!((read("a/b").as_str(), read("a").as_str()), ("350", "500"));
        low("a/b/three", "200");
        layout.protect_requests("a/b").unwrap();
        assert_eq!((read("a/b").as_str(), read("a").as_str()), ("550", "550"));
        fs::remove_dir_all(path.join("a/b/three")).unwrap();
        layout.protect_requests("a/b").unwrap();
        assert_eq!((read("a/b").as_str(), read("a").as_str()), ("350", "550"));
    }
}

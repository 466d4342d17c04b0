//! Flags of the fetcher, which downloads or copies files into sandboxes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use model::flags::{BadFlag, Setting};
use model::size::parse_bytes;

use super::absolute;
use super::dirs::dirs;
use crate::Flags;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetcher {
    /// Size limit of the cache in bytes; 0 turns it off.
    pub cache_size: u64,
    /// Directory of the cache, if not in the work directory.
    pub cache_dir: Option<PathBuf>,
    /// A download fails after so long without at least a byte a second.
    pub stall_timeout: Duration,
    /// Directories whose files tasks may fetch by path.
    pub local_dirs: Vec<PathBuf>,
    /// Base directory of relative paths.
    pub frameworks_home: Option<PathBuf>,
}

impl Fetcher {
    /// Configured directories that don't exist, each with its flag.
    pub(crate) fn missing_dirs(&self) -> Vec<(&'static str, &Path)> {
        let local = self.local_dirs.iter().map(|dir| ("fetcher_local_dirs", dir.as_path()));
        let home = self.frameworks_home.iter().map(|dir| ("frameworks_home", dir.as_path()));
        local.chain(home).filter(|(_, dir)| !dir.exists()).collect()
    }
}

pub(super) fn fetcher(flags: &Flags) -> Result<Fetcher, BadFlag> {
    let size = flags.fetcher_cache_size.text();
    let cache_size = parse_bytes(size)
        .ok_or_else(|| flags.fetcher_cache_size.invalid("expected a size such as 2GB, or 0B"))?;
    let stall_timeout = flags.fetcher_stall_timeout.get()?;
    if stall_timeout < Duration::from_secs(1) {
        return Err(flags.fetcher_stall_timeout.invalid_value("0", "expected a time such as 1mins"));
    }
    let path = |flag: &Setting<Option<PathBuf>>| flag.non_empty().map(|_| absolute(flag)).transpose();
    Ok(Fetcher {
        cache_size,
        cache_dir: path(&flags.fetcher_cache_dir)?,
        stall_timeout,
        local_dirs: dirs(&flags.fetcher_local_dirs, ',')?.unwrap_or_default(),
        frameworks_home: path(&flags.frameworks_home)?,
    })
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    #[test]
    fn directories_that_are_missing_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let (there, gone) = (dir.path().to_owned(), dir.path().join("gone"));
        let mut settings = fetcher(&Flags::default()).unwrap();
        settings.local_dirs = vec![there.clone(), gone.clone()];
        settings.frameworks_home = Some(there);
        assert_eq!(settings.missing_dirs(), [("fetcher_local_dirs", gone.as_path())]);
        settings.local_dirs.clear();
        settings.frameworks_home = Some(gone.clone());
        assert_eq!(settings.missing_dirs(), [("frameworks_home", gone.as_path())]);
    }

    #[test]
    fn fetcher_flags_are_parsed_and_validated() {
        let read = |flags: &[(&str, &str)]| {
            let mut values = FlagValues::default();
            flags.iter().for_each(|(name, value)| values.set(name, *value));
            fetcher(&Flags::from(&values)).map_err(|error| error.flag)
        };
        let usual = read(&[]).unwrap();
        assert_eq!((usual.cache_size, usual.stall_timeout), (2 << 30, Duration::from_secs(60)));
        assert!(usual.local_dirs.is_empty() && usual.cache_dir.is_none() && usual.frameworks_home.is_none());
        let given = read(&[("fetcher_local_dirs", "/etc/apps/, /srv"), ("frameworks_home", "/opt")]).unwrap();
        assert_eq!(given.local_dirs, [Path::new("/etc/apps"), Path::new("/srv")]);
        assert_eq!(given.frameworks_home.as_deref(), Some(Path::new("/opt")));
        assert_eq!(read(&[("frameworks_home", "")]), Ok(usual));
        for (name, value) in [
            ("fetcher_cache_size", "much"),
            ("fetcher_cache_dir", "relative"),
            ("fetcher_local_dirs", "/srv,relative"),
            ("fetcher_local_dirs", "/srv/../etc"),
            ("fetcher_stall_timeout", "0secs"),
            ("frameworks_home", "relative"),
        ] {
            assert_eq!(read(&[(name, value)]), Err(name.to_owned()), "{value}");
        }
    }
}

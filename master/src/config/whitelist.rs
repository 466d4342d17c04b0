//! The file of `--whitelist`.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use locking::lock;

use crate::flags::Flags;
use crate::logic::Whitelist;

const MAX_BYTES: u64 = 16 << 20;

#[derive(Debug)]
pub(crate) struct WhitelistFile {
    path: PathBuf,
    /// The result of the last successful read.
    last: Mutex<Whitelist>,
}

impl WhitelistFile {
    /// Until the file can be read, no agent is offered, where Mesos would offer all. The service logs the error.
    pub(super) fn from_flags(flags: &Flags) -> Option<WhitelistFile> {
        // Mesos: `*` is the older way to allow all agents.
        let path = flags.whitelist.path().filter(|path| path != Path::new("*"))?;
        let last = read(&path).unwrap_or_else(|_| Whitelist::of([]));
        Some(WhitelistFile { path, last: Mutex::new(last) })
    }

    /// Reads the file again. Mesos: after an error the last list stays in force. Blocks.
    pub(crate) fn refresh(&self) -> Result<(), String> {
        let whitelist = read(&self.path).map_err(|why| format!("{}: {why}", self.path.display()))?;
        *lock(&self.last) = whitelist;
        Ok(())
    }

    pub(crate) fn last(&self) -> Whitelist {
        lock(&self.last).clone()
    }
}

fn read(path: &Path) -> Result<Whitelist, String> {
    let mut bytes = Vec::new();
    let length = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    if length.map_err(|error| format!("can't be read: {error}"))? as u64 > MAX_BYTES {
        return Err(format!("is larger than {} MiB", MAX_BYTES >> 20));
    }

    let text = plain_text::decode(&bytes).map_err(|why| why.to_string())?;
    Ok(Whitelist::of(text.split(['\n', '\r'])))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn encodings_case_and_whitespace_do_not_change_the_list() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let messy = "\u{feff} A1\t\r\n\r\na2.Example.com \r\n";

        for content in [messy.as_bytes().to_vec(), messy.encode_utf16().flat_map(u16::to_le_bytes).collect()]
        {
            fs::write(&file, content).unwrap();
            assert_eq!(read(file.path()), Ok(Whitelist::of(["a1", "a2.example.com"])));
        }
    }

    #[test]
    fn a_failed_read_keeps_the_last_list() {
        let directory = tempfile::tempdir().unwrap();
        let file = WhitelistFile { path: directory.path().join("hosts"), last: Mutex::default() };
        fs::write(&file.path, "a1\n").unwrap();
        file.refresh().unwrap();

        fs::remove_file(&file.path).unwrap();

        assert!(file.refresh().unwrap_err().contains("hosts: can't be read"));
        assert_eq!(file.last(), Whitelist::of(["a1"]));
    }

    #[test]
    fn a_file_that_is_missing_at_the_start_allows_no_agent() {
        let first_list = |path: &str| {
            let mut flags = Flags::from(&model::flags::FlagValues::default());
            flags.whitelist.set(path);
            WhitelistFile::from_flags(&flags).map(|file| file.last())
        };

        assert_eq!(first_list("/nonexistent"), Some(Whitelist::of([])));
        assert_eq!(first_list("*"), None);
    }
}

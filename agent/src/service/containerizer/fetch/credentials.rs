//! Reads the registry credentials that a task has fetched into its sandbox.
//!
//! Mesos: `docker pull` runs with the sandbox as its `HOME`. Docker: an unusable file is only a warning.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use images::DockerConfig;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use super::log::Log;

/// In the order in which Docker tries them.
const FILES: [&str; 2] = [".docker/config.json", ".dockercfg"];
const MAX_BYTES: u64 = 1 << 20;

/// The text of the first valid Docker configuration in the sandbox. Invalid ones are logged and skipped. Blocks.
pub(super) fn find(sandbox: &Path, log: &Log) -> Option<String> {
    FILES.into_iter().find_map(|name| match read(sandbox, name) {
        Ok(text) => text.inspect(|_| log.write(&format!("Using the registry credentials in {name}"))),
        Err(error) => {
            log.write(&format!("Ignoring {name}: {error}"));
            None
        }
    })
}

/// Reads and validates a Docker configuration without leaving the sandbox. `None` if the file doesn't exist.
fn read(sandbox: &Path, name: &str) -> io::Result<Option<String>> {
    // An archive can have a FIFO there, or a symlink to the host's own credentials.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let resolve_flags = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let file = match openat2(File::open(sandbox)?, name, flags, Mode::empty(), resolve_flags) {
        Err(Errno::NOENT) => return Ok(None),
        Err(Errno::XDEV) => return Err(io::Error::other("a symlink leads out of the sandbox")),
        opened => File::from(opened?),
    };
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_BYTES {
        return Err(io::Error::other(format!("it is not a regular file of at most {MAX_BYTES} bytes")));
    }
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes)?;
    let text = plain_text::decode(&bytes)?;
    DockerConfig::parse(&text).map_err(io::Error::other)?;
    Ok(Some(text))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    const CONFIG: &str = r#"{"r.example": {"auth": "YTpi"}}"#;

    fn found(prepare: impl Fn(&Path) -> io::Result<()>) -> bool {
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("config.json"), CONFIG).unwrap();
        let sandbox = outside.path().join("sandbox");
        fs::create_dir(&sandbox).unwrap();
        prepare(&sandbox).unwrap();
        find(&sandbox, &Log::open(&sandbox).unwrap()).is_some()
    }

    #[test]
    fn only_a_small_valid_file_inside_the_sandbox_is_read() {
        assert!(found(|sandbox| fs::write(sandbox.join(".dockercfg"), CONFIG)));
        assert!(!found(|_| Ok(())));
        assert!(!found(|sandbox| fs::write(sandbox.join(".dockercfg"), "not JSON")));
        assert!(!found(|sandbox| fs::write(
            sandbox.join(".dockercfg"),
            CONFIG.to_owned() + &" ".repeat(1 << 20)
        )));
        assert!(!found(|sandbox| symlink("..", sandbox.join(".docker"))));
        assert!(!found(|sandbox| symlink(sandbox.with_file_name("config.json"), sandbox.join(".dockercfg"))));
        assert!(!found(|sandbox| Ok(rustix::fs::mkfifoat(
            rustix::fs::CWD,
            sandbox.join(".dockercfg"),
            Mode::RUSR
        )?)));
    }
}

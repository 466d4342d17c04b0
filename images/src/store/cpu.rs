//! Decides whether this host can run an image that states another CPU. The statement alone doesn't tell: builders copy it
//! from their own machine, and the host may have an emulator.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::Image;
use crate::manifest::{ConfigError, Platform};

const EMULATORS: &str = "/proc/sys/fs/binfmt_misc";
/// Files of one layer that are looked at, beginning at its root.
const MAX_FILES: usize = 5000;

/// `e_machine` of an ELF header.
type Machine = [u8; 2];

impl Image {
    /// Fails if the image is for another CPU, and has programs of which none runs here. Blocks on the disk.
    pub fn check_cpu(&self) -> Result<(), ConfigError> {
        if !self.config.is_foreign {
            return Ok(());
        }
        let needed = machines(self.leases.iter().rev().map(|lease| lease.fs()));
        let mut runnable = machine_of(Path::new("/proc/self/exe")).into_iter().chain(emulated());
        if needed.is_empty() || runnable.any(|machine| needed.contains(&machine)) {
            return Ok(());
        }
        Err(ConfigError::Platform { image: self.config.platform.clone(), host: Platform::host().to_string() })
    }
}

/// The CPUs of the programs in these layers, the highest first. No link is followed.
fn machines(layers: impl Iterator<Item = PathBuf>) -> BTreeSet<Machine> {
    let (mut machines, mut seen_paths) = (BTreeSet::new(), BTreeSet::new());
    // Each layer is searched breadth first. `seen_paths` skips files that a higher layer replaces.
    for layer in layers {
        let (mut directories, mut files_left) = (VecDeque::from([PathBuf::new()]), MAX_FILES);
        while let Some(directory) = directories.pop_front() {
            for entry in fs::read_dir(layer.join(&directory)).into_iter().flatten().flatten().take(files_left)
            {
                files_left -= 1;
                let (Ok(meta), path) = (entry.metadata(), directory.join(entry.file_name())) else {
                    continue;
                };
                if meta.is_dir() {
                    directories.push_back(path);
                } else if seen_paths.insert(path) && meta.is_file() && meta.permissions().mode() & 0o111 != 0
                {
                    machines.extend(machine_of(&entry.path()));
                }
            }
        }
    }
    machines
}

fn machine_of(program: &Path) -> Option<Machine> {
    let mut header = [0; 20];
    File::open(program).ok()?.read_exact(&mut header).ok()?;
    machine_in(&header)
}

/// `e_machine`, at offset 18, if the bytes begin an ELF header.
fn machine_in(header: &[u8]) -> Option<Machine> {
    if !header.starts_with(b"\x7fELF") {
        return None;
    }
    header.get(18..20)?.try_into().ok()
}

/// The CPUs for which an emulator is enabled in `binfmt_misc`.
fn emulated() -> impl Iterator<Item = Machine> {
    // An entry's `magic` line has, in hex, the first bytes of the programs that the emulator runs.
    fs::read_dir(EMULATORS).into_iter().flatten().flatten().filter_map(|entry| {
        let text = fs::read_to_string(entry.path()).ok().filter(|text| text.starts_with("enabled"))?;
        machine_in(&hex::decode(text.lines().find_map(|line| line.strip_prefix("magic "))?).ok()?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_visible_programs_count() {
        let root = tempfile::tempdir().unwrap();
        for (path, machine, mode) in [
            ("top/bin/a", 22, 0o755),
            ("base/bin/a", 62, 0o755),
            ("base/b", 183, 0o755),
            ("base/data", 3, 0o644),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, [b"\x7fELF".as_slice(), &[0; 14], &[machine, 0]].concat()).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        }
        let layers = ["top", "base"].map(|name| root.path().join(name));
        assert_eq!(machines(layers.into_iter()), BTreeSet::from([[22, 0], [183, 0]]));
    }
}

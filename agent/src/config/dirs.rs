//! Flags that name directories of the host.

use std::path::{Component, Path, PathBuf};

use model::flags::{BadFlag, Setting};

use crate::Flags;

/// Files and directories of the host that tasks may mount.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HostVolumes {
    /// The allowed directories, including `created_in`.
    pub dirs: Vec<PathBuf>,
    /// Directories in which missing volumes are created.
    pub created_in: Vec<PathBuf>,
}

/// Reads `--host_path_volume_dirs` and `--host_path_volume_force_creation`.
pub(super) fn host_volumes(flags: &Flags) -> Result<HostVolumes, BadFlag> {
    // Mesos: separated by colons.
    let created_in = dirs(&flags.host_path_volume_force_creation, ':')?.unwrap_or_default();
    let mut dirs = dirs(&flags.host_path_volume_dirs, ',')?.unwrap_or_default();
    dirs.extend(created_in.iter().cloned());
    Ok(HostVolumes { dirs, created_in })
}

/// Reads a list of absolute paths without `..`, and normalises them. Returns `None` if the flag is not set.
pub(super) fn dirs(flag: &Setting<Option<String>>, separator: char) -> Result<Option<Vec<PathBuf>>, BadFlag> {
    let Some(text) = flag.text() else { return Ok(None) };
    let dirs = text.split(separator).map(str::trim).filter(|dir| !dir.is_empty()).map(|dir| {
        let path = Path::new(dir);
        let is_plain = path.is_absolute() && path.components().all(|c| c != Component::ParentDir);
        is_plain.then(|| path.components().collect())
    });
    let dirs: Option<Vec<PathBuf>> = dirs.collect();
    let separator_name = if separator == ':' { "colons" } else { "commas" };
    let why = format!("expected absolute paths separated by {separator_name}");
    dirs.map(Some).ok_or_else(|| flag.invalid(why))
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    #[test]
    fn host_volume_directories_are_parsed_and_validated() {
        let read = |flags: &[(&str, &str)]| {
            let mut values = FlagValues::default();
            flags.iter().for_each(|(name, value)| values.set(name, *value));
            host_volumes(&Flags::from(&values)).map_err(|error| error.flag)
        };
        assert_eq!(read(&[]), Ok(HostVolumes::default()));
        let given = read(&[
            ("host_path_volume_dirs", "/srv/, /etc/ssl"),
            ("host_path_volume_force_creation", "/data:/scratch"),
        ])
        .unwrap();
        assert_eq!(given.dirs, ["/srv", "/etc/ssl", "/data", "/scratch"].map(PathBuf::from));
        assert_eq!(given.created_in, ["/data", "/scratch"].map(PathBuf::from));
        for (name, value) in [
            ("host_path_volume_dirs", "srv"),
            ("host_path_volume_dirs", "/srv/../etc"),
            ("host_path_volume_force_creation", "/data:scratch"),
        ] {
            assert_eq!(read(&[(name, value)]), Err(name.to_owned()), "{value}");
        }
    }
}

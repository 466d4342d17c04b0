//! Parses the mounts of `docker run`: `--volume`, `--tmpfs` and `--mount`.

use std::fmt;

use wire::v1::Volume;
use wire::v1::volume::Mode;

use super::values::flag;
use crate::named_volumes::NamedVolume;
use crate::size::parse_bytes_or_number;

/// Default permissions: all users may create files, but only remove their own (sticky bit).
const TMPFS_MODE: u32 = 0o1777;

/// A directory in memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tmpfs {
    /// Mount point.
    pub path: String,
    /// Size limit in bytes, if there is one.
    pub max_bytes: Option<u64>,
    /// Permission bits.
    pub mode: u32,
    /// The owner's id in the container.
    pub uid: u32,
    /// The group's id in the container.
    pub gid: u32,
    /// Whether programs in it can be executed.
    pub executable: bool,
}

impl fmt::Display for Tmpfs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:mode={:o}", self.path, self.mode)?;
        if let Some(bytes) = self.max_bytes {
            write!(f, ",size={bytes}")?;
        }
        if self.uid != 0 || self.gid != 0 {
            write!(f, ",uid={},gid={}", self.uid, self.gid)?;
        }
        if self.executable { f.write_str(",exec") } else { Ok(()) }
    }
}

/// Parses `/on/the/host:/in/the/container` or `name:/in/the/container`, with `:ro` at its end for a read-only mount.
pub(super) fn volume(text: &str) -> Option<Volume> {
    let (host, rest) = text.split_once(':')?;
    let (container, options) = rest.split_once(':').unwrap_or((rest, "rw"));
    let mut mode = Mode::Rw;
    let mut copies = true;
    for option in options.split(',') {
        match option.trim() {
            "ro" => mode = Mode::Ro,
            "nocopy" => copies = false,
            // Relabelling for SELinux (`z`, `Z`) has no effect, since containers have no SELinux labels.
            "rw" | "z" | "Z" => {}
            _ => return None,
        }
    }

    if container.is_empty() {
        return None;
    }
    if !host.starts_with('/') {
        let mut named = NamedVolume::new(host).ok()?;
        named.copies = copies;
        return Some(named.to_wire(container, mode));
    }

    Some(Volume {
        mode: mode.into(),
        container_path: container.to_owned(),
        host_path: Some(host.to_owned()),
        ..Volume::default()
    })
}

/// Parses `/path`, optionally followed by options: `/path:size=64m,mode=1777,exec`.
pub(super) fn tmpfs(text: &str) -> Option<Tmpfs> {
    let (path, options) = text.split_once(':').unwrap_or((text, ""));
    let mut tmpfs =
        Tmpfs { path: path.to_owned(), max_bytes: None, mode: TMPFS_MODE, uid: 0, gid: 0, executable: false };
    for option in options.split(',').map(str::trim).filter(|option| !option.is_empty()) {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", size) => tmpfs.max_bytes = Some(parse_bytes_or_number(size).filter(|size| *size > 0)?),
            ("mode", mode) => {
                tmpfs.mode = u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= TMPFS_MODE)?;
            }
            ("uid", id) => tmpfs.uid = id.parse().ok()?,
            ("gid", id) => tmpfs.gid = id.parse().ok()?,
            ("exec", "") => tmpfs.executable = true,
            ("noexec", "") => tmpfs.executable = false,
            // These are always set.
            ("rw" | "nosuid" | "nodev", "") => {}
            _ => return None,
        }
    }
    path.starts_with('/').then_some(tmpfs)
}

/// Converts a value of `--mount` to the equivalent `volume` or `tmpfs` option.
pub(super) fn short_form(text: &str) -> Option<(&'static str, String)> {
    let mut kind = "volume";
    let mut source = None;
    let mut target = None;
    let mut options = Vec::new();

    // The short forms can't express a colon in a path.
    if text.contains(':') {
        return None;
    }

    for field in text.split(',').map(str::trim) {
        match field.split_once('=').unwrap_or((field, "")) {
            ("type", value) => kind = value,
            ("source" | "src", value) => source = Some(value),
            ("target" | "destination" | "dst", value) => target = Some(value),
            ("readonly" | "ro", value) => options.push(if flag(value)? { "ro" } else { "rw" }.to_owned()),
            ("tmpfs-size", value) => options.push(format!("size={value}")),
            ("tmpfs-mode", value) => options.push(format!("mode={value}")),
            ("volume-driver", "local")
            | ("bind-propagation", "private" | "rprivate")
            | ("consistency", _) => {}
            _ => return None,
        }
    }

    let options = if options.is_empty() { "rw".to_owned() } else { options.join(",") };
    // The source of a bind mount must be an absolute path, and that of a volume must be a name.
    match (kind, source) {
        ("tmpfs", None) => Some(("tmpfs", format!("{}:{options}", target?))),
        ("bind" | "volume", Some(source)) if source.starts_with('/') == (kind == "bind") => {
            Some(("volume", format!("{source}:{}:{options}", target?)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bind_mounts_are_parsed() {
        let read = |text| {
            volume(text)
                .map(|mount| (mount.host_path().to_owned(), mount.container_path.clone(), mount.mode()))
        };
        let some = |host: &str, container: &str, mode| Some((host.to_owned(), container.to_owned(), mode));
        for (text, expected) in [
            ("/srv:/data", some("/srv", "/data", Mode::Rw)),
            ("/srv:/data:ro", some("/srv", "/data", Mode::Ro)),
            ("/srv:/data:Z,ro", some("/srv", "/data", Mode::Ro)),
            ("/srv:data:rw", some("/srv", "data", Mode::Rw)),
            ("/srv", None),
            ("/srv:", None),
            ("data:/data:ro,nocopy", some("", "/data", Mode::Ro)),
            ("./srv:/data", None),
            ("/srv:/data:rx", None),
            ("/srv:/data:ro:x", None),
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
    }

    #[test]
    fn tmpfs_mounts_are_parsed() {
        let of = |max_bytes, mode, executable| {
            Some(Tmpfs { path: "/run".to_owned(), max_bytes, mode, uid: 0, gid: 0, executable })
        };
        for (text, expected) in [
            ("/run", of(None, 0o1777, false)),
            ("/run:rw,noexec,nosuid,size=65536k", of(Some(64 << 20), 0o1777, false)),
            ("/run:mode=700,exec,size=1g", of(Some(1 << 30), 0o700, true)),
            (
                "/run:uid=7,gid=8,mode=700",
                of(None, 0o700, false).map(|mount| Tmpfs { uid: 7, gid: 8, ..mount }),
            ),
            ("/run:uid=web", None),
            ("run", None),
            ("/run:size=0", None),
            ("/run:size=large", None),
            ("/run:mode=4755", None),
            ("/run:suid", None),
        ] {
            assert_eq!(tmpfs(text), expected, "{text}");
            assert_eq!(expected.as_ref().and_then(|mount| tmpfs(&mount.to_string())), expected);
        }
    }
}

//! Finds the bind mounts of Docker's containers in /proc, which needs neither root nor Docker's socket.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// A line of a `mountinfo`.
struct Mount {
    device: String,
    /// The source, as a path in its file system.
    root: PathBuf,
    target: PathBuf,
    is_writable: bool,
}

fn parse(text: &str) -> Vec<Mount> {
    let path = |field: &str| PathBuf::from(field.replace("\\040", " "));
    let mut mounts = Vec::new();
    for line in text.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        if let [_, _, device, root, target, options, ..] = fields[..] {
            let is_writable = options.starts_with("rw");
            mounts.push(Mount {
                device: device.to_owned(),
                root: path(root),
                target: path(target),
                is_writable,
            });
        }
    }
    mounts
}

/// Empty for a process that has exited or is hidden.
fn read(process: &Path) -> Vec<Mount> {
    parse(&String::from_utf8_lossy(&fs::read(process.join("mountinfo")).unwrap_or_default()))
}

/// The short id. Docker: /etc/hostname is mounted from a directory that is named after the container's 64 digits.
fn container_id(mounts: &[Mount]) -> Option<&str> {
    let hostname = mounts.iter().rfind(|mount| mount.target == Path::new("/etc/hostname"))?;
    let id = hostname.root.parent()?.file_name()?.to_str()?;
    if id.len() == 64 { id.get(..12) } else { None }
}

/// Whether a container has a writable mount of what the host has at `path`.
fn writes_to(container: &[Mount], host: &[Mount], path: &Path) -> bool {
    let around = host.iter().filter_map(|mount| Some((mount, path.strip_prefix(&mount.target).ok()?)));
    let Some((holder, rest)) = around.max_by_key(|(mount, _)| mount.target.components().count()) else {
        return false;
    };
    let root = holder.root.join(rest);
    container.iter().any(|mount| mount.is_writable && mount.device == holder.device && mount.root == root)
}

/// See [`crate::logic::planner::facts::Facts::docker_writers`].
pub(super) fn find_writers(paths: &[String]) -> BTreeMap<String, String> {
    let host = read(Path::new("/proc/self"));
    let existing: Vec<(&String, PathBuf)> =
        paths.iter().filter_map(|path| Some((path, fs::canonicalize(path).ok()?))).collect();

    let mut writers = BTreeMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let mounts = read(&process.path());
        // This host may be a container itself.
        let Some(id) = container_id(&mounts).filter(|id| Some(*id) != container_id(&host)) else { continue };
        for (path, _) in existing.iter().filter(|(_, real)| writes_to(&mounts, &host, real)) {
            writers.insert((*path).clone(), id.to_owned());
        }
    }
    writers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writable_mount_is_found_by_its_file_system() {
        let host = parse("1 0 8:1 / / rw\n2 1 8:2 /@srv /srv rw");
        let container = parse(&format!(
            "3 0 8:1 /docker/containers/{}/hostname /etc/hostname rw\n4 0 8:2 /@srv/my\\040db /data rw,relatime\n\
             5 0 8:2 /@srv/conf /conf ro",
            "a".repeat(64)
        ));
        assert_eq!([container_id(&host), container_id(&container)], [None, Some("aaaaaaaaaaaa")]);
        for (path, expected) in [("/srv/my db", true), ("/srv/conf", false), ("/@srv/my db", false)] {
            assert_eq!(writes_to(&container, &host, Path::new(path)), expected, "{path}");
        }
    }
}

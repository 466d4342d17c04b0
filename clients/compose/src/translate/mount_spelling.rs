//! Reads the sources of a project's bind mounts, and finds out which path each spelling stands for on this machine.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use model::named_volumes::parse_subpath;
use model::project_files::{MAX_LARGE_BYTES, MAX_LARGE_ENTRIES};

use super::mounts::relative_path;
use crate::files::clean;
use crate::short_mounts::RELATIVE;
use crate::{Node, Project};

/// What this machine has at a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Local {
    #[default]
    Missing,
    EmptyDirectory,
    Directory,
    File,
    /// A socket, a device or a FIFO.
    Special,
}

impl Local {
    fn at(path: &Path) -> Local {
        match fs::metadata(path) {
            Err(_) => Local::Missing,
            Ok(metadata) if metadata.is_file() => Local::File,
            Ok(metadata) if !metadata.is_dir() => Local::Special,
            Ok(_) if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none()) => {
                Local::EmptyDirectory
            }
            Ok(_) => Local::Directory,
        }
    }

    pub fn has_files(self) -> bool {
        matches!(self, Local::Directory | Local::File)
    }
}

/// A bind mount, or the mount of a volume whose `driver_opts` describe one.
pub(super) struct Bind<'a> {
    pub service: &'a str,
    pub node: &'a Node,
    pub target: &'a str,
    /// The source as the loader has left it: absolute, but not always clean.
    pub spelled: PathBuf,
    /// The source without `..`.
    pub path: PathBuf,
    /// The source without symlinks.
    pub real: PathBuf,
    pub local: Local,
    /// The source as seen from the project's directory; `None` for an absolute path outside of it.
    pub name: Option<String>,
    pub is_relative: bool,
    /// Whether it comes from `driver_opts`.
    pub is_device: bool,
    pub is_writable: bool,
    /// Whether a writable bind mount spells its source in the same way.
    pub is_written: bool,
    /// Whether its spelling alone makes it a host path.
    pub looks_like_host_path: bool,
}

impl Bind<'_> {
    /// The source as agents are asked about it.
    pub fn host_path(&self) -> String {
        self.path.to_string_lossy().into_owned()
    }
}

/// The bind mounts of all services.
pub(super) fn read(project: &Project) -> Vec<Bind<'_>> {
    let mounts = || {
        project
            .services
            .iter()
            .flat_map(|(name, service)| service.list("volumes").iter().map(move |node| (name, node)))
    };
    let written: BTreeSet<&Path> = mounts()
        .filter(|(_, node)| node.text("type") == Some("bind") && !node.flag("read_only"))
        .filter_map(|(_, node)| node.text("source").map(Path::new))
        .collect();

    let directory = &project.directory;
    let mut binds = Vec::new();
    for (service, node) in mounts() {
        let Some(spelled) = source_of(project, node) else { continue };
        let is_device = node.text("type") == Some("volume");
        let is_relative = node.flag(RELATIVE);
        let is_written = written.contains(spelled.as_path());

        // Files and read-only directories are configuration, such as ${PWD}/nginx.conf, and are copied even if an agent
        // has them. A project in `/` is excluded, since every absolute path would be inside it.
        let is_config = !is_device
            && directory.parent().is_some()
            && spelled.starts_with(directory)
            && (spelled.is_file() || (spelled.is_dir() && !is_written));

        let climbs = spelled.components().any(|part| part == Component::ParentDir);
        let path = if climbs { clean(&spelled) } else { spelled.clone() };
        let local = Local::at(&path);
        let name = if is_relative || is_config {
            Some(relative_path(&spelled, directory))
        } else if local == Local::Special || path.extension().is_some_and(|kind| kind == "sock") {
            None
        } else {
            name_in(directory, &path)
        };

        binds.push(Bind {
            service,
            node,
            target: node.text("target").unwrap_or_default(),
            real: without_links(&path),
            spelled,
            path,
            local,
            name,
            is_relative,
            is_device,
            is_writable: !node.flag("read_only"),
            is_written,
            looks_like_host_path: !is_relative && !is_config,
        });
    }
    binds
}

/// The path that an item of `volumes` binds, if it does.
fn source_of(project: &Project, mount: &Node) -> Option<PathBuf> {
    let source = mount.text("source").filter(|source| !source.is_empty())?;
    match mount.text("type")? {
        "bind" => Some(source.into()),
        "volume" => {
            let volume = project.volumes.get(source)?;
            let option = |name: &str| volume.find(&["driver_opts", name]).and_then(Node::as_str);
            let is_local =
                volume.get("driver").is_none_or(|driver| matches!(driver.as_str(), Some("" | "local")));
            let is_bind = option("o")?.split(',').any(|word| word.trim() == "bind");
            let mut device = PathBuf::from(option("device")?);
            if let Some(subpath) = mount.find(&["volume", "subpath"]).and_then(Node::as_str)
                && let Ok(Some(subpath)) = parse_subpath(subpath)
            {
                device.push(subpath);
            }
            (is_local && is_bind && device.is_absolute()).then_some(device)
        }
        _ => None,
    }
}

/// An absolute path as seen from the project's directory, if it is inside. Either may be reached through a symlink.
fn name_in(directory: &Path, path: &Path) -> Option<String> {
    if directory.parent().is_none() || !path.is_absolute() {
        return None;
    }
    if path.starts_with(directory) {
        return Some(relative_path(path, directory));
    }
    let directory = directory.canonicalize().ok().filter(|real| real.parent().is_some())?;
    let inside = path.ancestors().filter_map(|ancestor| {
        let real = ancestor.canonicalize().ok().filter(|real| real.starts_with(&directory))?;
        Some(real.join(path.strip_prefix(ancestor).ok()?))
    });
    // The outermost one, because symlinks inside the project keep their names.
    Some(relative_path(&inside.last()?, &directory))
}

/// Resolves the symlinks in the part of a path that exists.
fn without_links(path: &Path) -> PathBuf {
    let resolved = path.ancestors().find_map(|ancestor| {
        let mut real = ancestor.canonicalize().ok()?;
        real.extend(path.strip_prefix(ancestor).ok()?);
        Some(real)
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

/// Whether everything at a path is readable, and within the limits of a large directory.
pub(super) fn can_be_copied(path: &Path) -> bool {
    let measure = || -> std::io::Result<bool> {
        let mut unvisited = vec![(path.to_owned(), fs::metadata(path)?)];
        let mut bytes = 0;
        let mut entries = 0;
        while let Some((path, metadata)) = unvisited.pop() {
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    let entry = entry?;
                    unvisited.push((entry.path(), entry.metadata()?));
                    entries += 1;
                }
            } else if metadata.is_file() {
                fs::File::open(&path)?;
                bytes += metadata.len();
            }
            if bytes > MAX_LARGE_BYTES || entries > MAX_LARGE_ENTRIES {
                return Ok(false);
            }
        }
        Ok(true)
    };
    measure().unwrap_or_else(|error| error.kind() == ErrorKind::NotFound)
}

//! Converts devices to the runtime's edits of a container, with the numbers that their nodes have on the host now.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use runtime::{Device, DeviceAccess, DeviceEdits, DriverLink, DriverMount};

use super::spec::{ContainerEdits, HookAction, Spec};
use super::{CdiDevice, DeviceError};

const FILE_TYPE_BITS: u32 = 0o170_000;

/// The edits of all devices of a container. The first edit of a path counts.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    pub(crate) devices: DeviceEdits,
    pub(crate) env: BTreeMap<String, String>,
    /// The specs whose common edits were added.
    specs: Vec<PathBuf>,
}

impl Edits {
    /// Adds a CDI device. Blocks.
    pub(crate) fn add_device(
        &mut self,
        CdiDevice { spec, device }: CdiDevice<'_>,
    ) -> Result<(), DeviceError> {
        if !self.specs.contains(&spec.file) {
            self.specs.push(spec.file.clone());
            self.add(spec, &spec.container_edits)?;
        }
        self.add(spec, &device.container_edits)
    }

    /// Adds a node of the host. Docker: a directory stands for the nodes in it, at any depth. Blocks.
    pub(crate) fn add_path(
        &mut self,
        host: &Path,
        container: &Path,
        permissions: &str,
    ) -> Result<(), DeviceError> {
        let access = DeviceAccess::from_letters(permissions);
        let added = if host.is_dir() {
            self.add_directory(host, container, access)
        } else {
            self.add_node(host, container, access)
        };
        added.map_err(|error| DeviceError::Node { path: host.to_owned(), state: state(&error) })
    }

    fn add_directory(&mut self, host: &Path, container: &Path, access: DeviceAccess) -> io::Result<()> {
        for entry in fs::read_dir(host)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            let path = container.join(entry.file_name());
            if metadata.is_dir() {
                self.add_directory(&entry.path(), &path, access)?;
            } else if is_device(&metadata) {
                self.add_node(&entry.path(), &path, access)?;
            }
        }
        Ok(())
    }

    fn add_node(&mut self, host: &Path, container: &Path, access: DeviceAccess) -> io::Result<()> {
        let metadata = fs::metadata(host)?;
        if !is_device(&metadata) {
            return Err(io::Error::other("not a device node"));
        }
        // Every user gets the owner's permissions: /dev is the container's own, so no groups or id maps are needed.
        // Multiplying by 0o111 copies the owner's read and write bits to group and others.
        let mode = (metadata.mode() & FILE_TYPE_BITS) | (((metadata.mode() >> 6) & 0o6) * 0o111);
        let node = Device { path: container.to_owned(), mode, number: metadata.rdev(), access };
        push_new(&mut self.devices.nodes, node, |node| &node.path);
        Ok(())
    }

    /// Adds one set of edits: nodes, bind mounts, variables, and the built-in equivalents of its hooks.
    /// Fails if a host path that the spec names is missing or unusable.
    fn add(&mut self, spec: &Spec, edits: &ContainerEdits) -> Result<(), DeviceError> {
        for node in &edits.device_nodes {
            let letters = node.permissions.as_deref().filter(|letters| !letters.is_empty()).unwrap_or("rwm");
            let added = self.add_node(node.host_path(), &node.path, DeviceAccess::from_letters(letters));
            added.map_err(|error| stale(spec, node.host_path(), &error))?;
        }
        for mount in edits.mounts.iter().filter(|mount| mount.is_bind()) {
            let mount = DriverMount {
                source: fs::canonicalize(&mount.host_path)
                    .map_err(|error| stale(spec, &mount.host_path, &error))?,
                target: mount.container_path.clone(),
                read_only: mount.options.iter().any(|option| option == "ro" || option == "rro"),
            };
            push_new(&mut self.devices.mounts, mount, |mount| &mount.target);
        }
        let variables = edits.env.iter().filter_map(|variable| variable.split_once('='));
        self.env.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for hook in &edits.hooks {
            self.add_hook(hook.action());
        }
        Ok(())
    }

    /// Adds the built-in equivalent of a hook.
    fn add_hook(&mut self, action: HookAction<'_>) {
        match action {
            HookAction::Links(links) => {
                for (target, path) in links.into_iter().filter_map(|link| link.split_once("::")) {
                    let link = DriverLink { path: path.into(), target: target.into() };
                    push_new(&mut self.devices.links, link, |link| &link.path);
                }
            }
            HookAction::LibraryDirs(dirs) => {
                let library_dirs = self.devices.library_dirs.get_or_insert_default();
                for dir in dirs {
                    push_new(library_dirs, PathBuf::from(dir), |dir| dir);
                }
            }
            HookAction::Unnecessary | HookAction::Skipped(_) => {}
        }
    }
}

/// The error for a host path that a spec names, but that is missing or unusable.
fn stale(spec: &Spec, path: &Path, error: &io::Error) -> DeviceError {
    let remedy =
        if spec.kind.contains("nvidia.com/") { "run nvidia-ctk cdi generate" } else { "generate it again" };
    DeviceError::Stale { spec: spec.file.clone(), path: path.to_owned(), state: state(error), remedy }
}

fn is_device(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() || metadata.file_type().is_block_device()
}

/// Describes a path that failed with this error, to complete "the path is …".
fn state(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "missing".to_owned(),
        _ => format!("unusable ({error})"),
    }
}

/// Appends an item, unless the list already has one with the same path.
fn push_new<T>(list: &mut Vec<T>, item: T, path_of: fn(&T) -> &PathBuf) {
    if list.iter().all(|existing| path_of(existing) != path_of(&item)) {
        list.push(item);
    }
}

//! Finds GPUs and other devices in the specs of the Container Device Interface (CDI), without any vendor's library.

mod edits;
mod spec;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

pub(crate) use edits::Edits;
use spec::{DeviceSpec, Spec};

/// Why a device can't be given to a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeviceError {
    #[error("No CDI spec has the device {name} ({searched})")]
    Unknown { name: String, searched: String },
    #[error("The CDI spec {spec} names {path}, which is {state}; after a driver upgrade {remedy}")]
    Stale { spec: PathBuf, path: PathBuf, state: String, remedy: &'static str },
    #[error("The device {path} of the agent's host is {state}")]
    Node { path: PathBuf, state: String },
}

/// The specs of a host.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    dirs: Vec<PathBuf>,
    /// The one with the highest precedence first.
    specs: Vec<Spec>,
    /// A sentence for each file that can't be used. Such a file doesn't affect the devices of others.
    pub(crate) problems: Vec<String>,
}

/// A device with its spec.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CdiDevice<'a> {
    spec: &'a Spec,
    device: &'a DeviceSpec,
}

/// The devices of a kind `…/gpu` that have the same nodes: NVIDIA lists each GPU by index and by UUID. Sets of nodes that
/// only overlap are different GPUs, such as MIG slices.
#[derive(Debug)]
pub(crate) struct Gpu<'a> {
    pub(crate) device: CdiDevice<'a>,
    /// Its qualified names, the longest first. That is the UUID, if it has one.
    pub(crate) names: Vec<String>,
    pub(crate) nodes: BTreeSet<PathBuf>,
}

impl CdiDevice<'_> {
    /// The qualified name, `vendor/class=device`.
    fn name(&self) -> String {
        format!("{}={}", self.spec.kind, self.device.name)
    }
}

impl Gpu<'_> {
    /// Whether `name` is one of the GPU's names, with or without the `vendor/class=` prefix.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|qualified| {
            qualified == name || qualified.split_once('=').is_some_and(|(_, unqualified)| unqualified == name)
        })
    }
}

impl Registry {
    /// Reads `*.json` and `*.yaml` in these directories; a later directory takes precedence. Blocks.
    pub(crate) fn read(dirs: &[PathBuf]) -> Registry {
        let mut registry = Registry { dirs: dirs.to_vec(), ..Registry::default() };
        for dir in dirs.iter().rev() {
            let mut files: Vec<PathBuf> = match std::fs::read_dir(dir) {
                Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => {
                    registry.problems.push(format!("{} can't be read: {error}", dir.display()));
                    continue;
                }
            };

            files.retain(|file| {
                file.extension().is_some_and(|suffix| suffix == "json" || suffix == "yaml") && file.is_file()
            });
            files.sort();

            for file in files {
                match Spec::read(&file) {
                    Ok(spec) => registry.specs.push(spec),
                    Err(error) => {
                        registry
                            .problems
                            .push(format!("{} is not a valid CDI spec: {error}", file.display()));
                    }
                }
            }
        }

        registry
    }

    /// Says where specs were looked for and which were unusable, for messages about missing devices.
    pub(crate) fn searched(&self) -> String {
        let dirs: Vec<_> = self.dirs.iter().map(|dir| dir.to_string_lossy()).collect();
        let problems: Vec<&str> = self.problems.iter().flat_map(|problem| ["; ", problem.as_str()]).collect();
        format!("--cdi_spec_dirs={}{}", dirs.join(","), problems.concat())
    }

    /// All devices. If several specs define a name, only the one with the highest precedence counts.
    fn devices(&self) -> impl Iterator<Item = CdiDevice<'_>> {
        let mut seen = BTreeSet::new();
        let devices = self
            .specs
            .iter()
            .flat_map(|spec| spec.devices.iter().map(move |device| CdiDevice { spec, device }));
        devices.filter(move |device| seen.insert(device.name()))
    }

    /// The device with a qualified name.
    pub(crate) fn device(&self, name: &str) -> Result<CdiDevice<'_>, DeviceError> {
        let found = self.devices().find(|device| device.name() == name);
        found.ok_or_else(|| DeviceError::Unknown { name: name.to_owned(), searched: self.searched() })
    }

    /// The GPUs that have one of the `chosen` names, or all. Devices with the same nodes are merged into one GPU.
    pub(crate) fn gpus(&self, chosen: Option<&[String]>) -> Vec<Gpu<'_>> {
        let mut gpus: Vec<Gpu<'_>> = Vec::new();
        for device in
            self.devices().filter(|entry| entry.spec.kind.ends_with("/gpu") && entry.device.name != "all")
        {
            let nodes = device.device.container_edits.device_nodes.iter();
            let nodes: BTreeSet<PathBuf> = nodes.map(|node| node.host_path().to_owned()).collect();
            match gpus.iter_mut().find(|gpu| !nodes.is_empty() && gpu.nodes == nodes) {
                Some(gpu) => {
                    gpu.names.push(device.name());
                    gpu.names.sort_by_key(|name| std::cmp::Reverse(name.len()));
                }
                None => gpus.push(Gpu { device, names: vec![device.name()], nodes }),
            }
        }
        gpus.retain(|gpu| chosen.is_none_or(|chosen| chosen.iter().any(|name| gpu.has_name(name))));
        gpus
    }

    /// The names of the hooks and other edits that are not applied.
    pub(crate) fn skipped(&self) -> BTreeSet<&str> {
        let edits =
            self.devices().flat_map(|entry| [&entry.spec.container_edits, &entry.device.container_edits]);
        edits.flat_map(|edits| edits.skipped()).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests;

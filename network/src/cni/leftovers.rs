//! Runs DEL for the containers of a stopped agent, for `tepui uninstall`. Otherwise plugins keep their leases and rules.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::ContainerId;
use runtime::{NetworkNamespace, Runtime};

use super::CniNetworks;
use super::records::Records;
use crate::bridge::namespace_of;
use crate::error::Error;

/// What the containers of stopped agents still have in CNI networks. Its methods block.
pub struct CniLeftovers {
    plugin_dirs: Vec<PathBuf>,
    namespaces: BTreeMap<ContainerId, NetworkNamespace>,
}

impl CniLeftovers {
    /// `plugin_dirs` are searched for the plugins that the records name.
    #[must_use]
    pub fn new(plugin_dirs: Vec<PathBuf>) -> CniLeftovers {
        CniLeftovers { plugin_dirs, namespaces: BTreeMap::new() }
    }

    /// Keeps the namespaces of the running containers with records in these directories open beyond their exit.
    pub fn hold_namespaces(&mut self, runtime: &Runtime, directories: &[&Path]) {
        for container in Records::new(directories).containers() {
            if let Ok(namespace) = namespace_of(runtime, &container) {
                self.namespaces.insert(container, namespace);
            }
        }
    }

    /// Disconnects the containers with records in a runtime or work directory, which must have exited, and removes
    /// these records. Returns whether there were any.
    ///
    /// # Errors
    /// A plugin is missing or fails. The record of that interface stays.
    pub fn release(&self, directory: &Path) -> Result<bool, Error> {
        // DEL needs no configuration files: the records have the requests.
        let networks =
            CniNetworks::with_records(PathBuf::new(), self.plugin_dirs.clone(), Records::new(&[directory]));
        let mut containers = networks.containers();
        // A directory without a record may belong to another program.
        containers.retain(|container| !networks.records.read(container).is_empty());
        for container in &containers {
            let namespace = self.namespaces.get(container).map(NetworkNamespace::path).unwrap_or_default();
            networks
                .delete_all(container, &namespace.to_string_lossy())
                .map_err(|why| Error::Unavailable(format!("container {container}: {why}")))?;
        }
        Ok(!containers.is_empty())
    }
}

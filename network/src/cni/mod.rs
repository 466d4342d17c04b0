//! Networks of CNI plugins, which an operator describes in files. Mesos: the isolator `network/cni`.
//!
//! A plugin is a program that connects an interface of a container (ADD) and releases everything for it (DEL). A record
//! is written before ADD and removed after DEL, so that DEL also follows if the agent is killed in between.
//!
//! **After a restart of the host** the containers are gone, but plugins such as `host-local` still have their addresses
//! on disk. So each record has a copy in the work directory: these containers are among [`CniNetworks::containers`], and
//! the agent disconnects them like others that have exited. The runtime directory's copy is used if the work directory is
//! removed while containers run. With `--network_cni_root_dir_persist` there is only the one in the work directory.
//!
//! **Network namespaces** stay open until DEL, even if the container has exited: without its namespace `bridge` releases
//! the address, but leaves its rules of iptables.

mod cleanup;
mod config;
mod leftovers;
mod plugin;
mod process;
mod records;
mod request;
mod result;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use locking::lock;
use model::ContainerId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::v1;

use crate::config::CniSettings;
use crate::error::{Context as _, Error};
use crate::ports::PortMapping;
use config::{Configuration, NetworkConfig};
pub use leftovers::CniLeftovers;
use plugin::{Call, Plugins};
use records::{Attachment, Records};

/// Time limit for all plugins that connect or disconnect an interface.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Most network namespaces that stay open for the retry of a failed DEL.
const MAX_FAILED_NAMESPACES: usize = 256;
/// Number of ignored files that an error message names.
const MAX_WARNINGS: usize = 3;

/// An interface of a container in a network of CNI plugins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CniConnection {
    pub network: String,
    pub interface: String,
    /// IPv4 first. Some networks have no addresses.
    pub addresses: Vec<IpAddr>,
    pub gateway: Option<IpAddr>,
    /// Lines for `/etc/resolv.conf`; empty if the plugins name no servers.
    pub resolv_conf: String,
    /// Ports that no plugin maps: the agent's own table does.
    pub unmapped: Vec<PortMapping>,
}

/// The networks of this host's CNI plugins. Its methods block. Those that change a container must not overlap for the
/// same one.
pub(crate) struct CniNetworks {
    config_dir: PathBuf,
    plugins: Plugins,
    records: Records,
    /// Network namespaces of connected containers.
    namespaces: Mutex<BTreeMap<ContainerId, File>>,
    /// Containers for which DEL has failed, with the time of the last attempt.
    failed: Mutex<BTreeMap<ContainerId, Instant>>,
    /// Locked while DEL is retried.
    retrying: Mutex<()>,
    /// ADD and DEL share this lock. GC must not overlap with them, and locks it exclusively.
    commands: RwLock<()>,
    /// When GC last ran.
    collected: Mutex<Option<Instant>>,
    /// The present problems of the configuration, which were logged.
    warnings: Mutex<BTreeSet<String>>,
}

impl CniNetworks {
    /// `runtime_dir` and `work_dir` are for records of connected containers.
    ///
    /// # Errors
    /// The directory with the configuration can't be read.
    pub(crate) fn new(settings: &CniSettings, runtime_dir: &Path, work_dir: &Path) -> Result<Self, Error> {
        // With `persists`, the records are kept in the work directory only.
        let directories = [runtime_dir, work_dir];
        let records = Records::new(if settings.persists { &directories[1..] } else { &directories[..] });
        let networks =
            CniNetworks::with_records(settings.config_dir.clone(), settings.plugins.clone(), records);
        let loaded = networks.load();
        loaded.map_err(|why| {
            Error::Invalid(format!("{why}; create the directory, or correct --network_cni_config_dir"))
        })?;
        Ok(networks)
    }

    fn with_records(config_dir: PathBuf, plugin_dirs: Vec<PathBuf>, records: Records) -> Self {
        CniNetworks {
            config_dir,
            plugins: Plugins::new(plugin_dirs),
            records,
            namespaces: Mutex::default(),
            failed: Mutex::default(),
            retrying: Mutex::default(),
            commands: RwLock::default(),
            collected: Mutex::default(),
            warnings: Mutex::default(),
        }
    }

    /// Names of all networks.
    pub(crate) fn names(&self) -> Vec<String> {
        match self.load() {
            Ok(configuration) => configuration.networks.into_keys().collect(),
            Err(why) => {
                self.warn(BTreeSet::from([why]));
                Vec::new()
            }
        }
    }

    /// Connects an interface, for at most a minute. After an error the container must be disconnected.
    ///
    /// `namespace` is the path of the container's network namespace, and `info` names the network.
    ///
    /// # Errors
    /// The network doesn't exist, or a plugin fails.
    pub(crate) fn connect(
        &self,
        container: &ContainerId,
        namespace: &Path,
        interface: &str,
        info: &v1::NetworkInfo,
        ports: &[PortMapping],
    ) -> Result<CniConnection, Error> {
        let connected = self.add(container, namespace, interface, info, ports);
        connected.context(format_args!("This agent can't connect the task to the network '{}'", info.name()))
    }

    /// Runs ADD with each plugin of the network in order, passing on the previous plugin's result, and records the interface.
    fn add(
        &self,
        container: &ContainerId,
        namespace: &Path,
        interface: &str,
        info: &v1::NetworkInfo,
        ports: &[PortMapping],
    ) -> Result<CniConnection, String> {
        // A retry for an earlier container with this id would disconnect the new one.
        if self.has_failed(container) {
            self.disconnect(container)
                .map_err(|why| format!("an earlier container had the same id, and {why}"))?;
        }

        let _shared = self.commands.read().unwrap_or_else(PoisonError::into_inner);
        let deadline = Instant::now() + TIMEOUT;
        let network = self.find(info.name())?;
        self.plugins.check(&network)?;
        let version = self.plugins.choose_version(&network, deadline)?;
        let namespace = self
            .hold(container, namespace)
            .map_err(|error| format!("can't open the network namespace {}: {error}", namespace.display()))?;

        let requests = request::requests(&network, version.as_deref(), info, ports);
        let connection = CniConnection {
            interface: interface.to_owned(),
            addresses: Vec::new(),
            gateway: None,
            resolv_conf: String::new(),
            unmapped: if request::maps_ports(&network) { Vec::new() } else { ports.to_vec() },
            network: network.name,
        };

        // Record the attachment before ADD, so that DEL runs even if the agent is killed meanwhile.
        let mut attachments = self.records.read(container);
        let mut attachment = Attachment { connection, requests, result: None };
        attachments.push(attachment.clone());
        self.records.write(container, &attachments)?;

        let id = plugin_id(container);
        let call = Call { command: "ADD", container: &id, interface, namespace: &namespace, deadline };
        for request in &attachment.requests {
            attachment.result =
                Some(self.plugins.add(call, &with_result(request, attachment.result.as_ref()))?);
        }

        let assigned = result::read(attachment.result.as_ref().unwrap_or(&Value::Null))?;
        attachment.connection.addresses = assigned.addresses;
        attachment.connection.gateway = assigned.gateway;
        attachment.connection.resolv_conf = assigned.resolv_conf;
        let connection = attachment.connection.clone();

        // Replace the provisional record with the completed one.
        attachments.pop();
        attachments.push(attachment);
        self.records.write(container, &attachments)?;
        Ok(connection)
    }

    /// Disconnects all interfaces of a container, the last one first, each for at most a minute. Does nothing if it has
    /// none.
    ///
    /// # Errors
    /// A plugin fails. The interface stays in the container's record, and [`CniNetworks::clean_up`] retries.
    pub(crate) fn disconnect(&self, container: &ContainerId) -> Result<(), Error> {
        // Wait for a background retry, which may be running DEL for the same container.
        let _retrying = self.has_failed(container).then(|| lock(&self.retrying));
        self.release(container).map_err(Error::Unavailable)
    }

    /// Whether the container's last DEL failed and awaits a retry.
    fn has_failed(&self, container: &ContainerId) -> bool {
        lock(&self.failed).contains_key(container)
    }

    /// Runs DEL for a container, and notes whether it must be retried.
    fn release(&self, container: &ContainerId) -> Result<(), String> {
        let namespace = lock(&self.namespaces).remove(container);
        // Plugins get an empty path if the namespace is no longer open.
        let released = self.delete_all(container, &namespace.as_ref().map(path_of).unwrap_or_default());
        let mut failed = lock(&self.failed);
        failed.remove(container);
        if released.is_err() {
            // Keep the namespace open for the retry, up to a limit.
            if let Some(file) = namespace
                && failed.len() < MAX_FAILED_NAMESPACES
            {
                lock(&self.namespaces).insert(container.clone(), file);
            }
            failed.insert(container.clone(), Instant::now());
        }
        released
    }

    /// Runs DEL for all interfaces of a container, the last one first. Those that fail stay in its record.
    fn delete_all(&self, container: &ContainerId, namespace: &str) -> Result<(), String> {
        let _shared = self.commands.read().unwrap_or_else(PoisonError::into_inner);
        let mut undeleted = Vec::new();
        let mut problems = Vec::new();
        for attachment in self.records.read(container).into_iter().rev() {
            if let Err(why) = self.delete(container, namespace, &attachment) {
                let network = &attachment.connection.network;
                problems.push(format!("its address in the network '{network}' may stay in use: {why}"));
                undeleted.insert(0, attachment);
            }
        }
        self.records.write(container, &undeleted)?;
        if problems.is_empty() { Ok(()) } else { Err(problems.join("; ")) }
    }

    /// Runs DEL for one interface with each plugin, in the reverse order of ADD. Stops at the first failure.
    fn delete(
        &self,
        container: &ContainerId,
        namespace: &str,
        attachment: &Attachment,
    ) -> Result<(), String> {
        let id = plugin_id(container);
        let interface = attachment.connection.interface.as_str();
        let deadline = Instant::now() + TIMEOUT;
        let call = Call { command: "DEL", container: &id, interface, namespace, deadline };
        // After a failure the address must not be released: rules of the failed plugin would apply to its next owner.
        attachment.requests.iter().rev().try_for_each(|request| {
            let result =
                if plugin::is_deleted_with_result(request) { attachment.result.as_ref() } else { None };
            self.plugins.run(call, &with_result(request, result)).map(drop)
        })
    }

    /// Opens the network namespace of a container that an earlier agent process connected, for when it is disconnected.
    /// Does nothing for other containers.
    pub(crate) fn resume(&self, container: &ContainerId, namespace: &Path) -> io::Result<()> {
        if self.interfaces(container).is_empty() { Ok(()) } else { self.hold(container, namespace).map(drop) }
    }

    /// Containers with records, including those from before a reboot.
    pub(crate) fn containers(&self) -> Vec<ContainerId> {
        self.records.containers()
    }

    /// The connected interfaces of a container, in order.
    pub(crate) fn interfaces(&self, container: &ContainerId) -> Vec<CniConnection> {
        let attachments = self.records.read(container).into_iter();
        attachments
            .filter(|attachment| attachment.result.is_some())
            .map(|attachment| attachment.connection)
            .collect()
    }

    /// Reads the configuration, and logs new problems.
    fn load(&self) -> Result<Configuration, String> {
        let configuration = config::read(&self.config_dir)?;
        self.warn(configuration.warnings.clone());
        Ok(configuration)
    }

    /// Logs the warnings that are new since the last call.
    fn warn(&self, warnings: BTreeSet<String>) {
        let mut logged = lock(&self.warnings);
        warnings.difference(&logged).for_each(|warning| tracing::warn!("{warning}"));
        *logged = warnings;
    }

    /// Reads a network's configuration from disk. The error lists the available networks and some ignored files.
    fn find(&self, name: &str) -> Result<NetworkConfig, String> {
        let mut configuration = self.load()?;
        configuration.networks.remove(name).ok_or_else(|| {
            let names: Vec<String> = configuration.networks.into_keys().collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let ignored =
                configuration.warnings.iter().take(MAX_WARNINGS).map(|warning| format!("; {warning}"));
            let ignored: String = ignored.collect();
            let directory = self.config_dir.display();
            format!("no file in {directory} has its CNI configuration; available networks: {names}{ignored}")
        })
    }

    /// Keeps a namespace open. Returns its path for plugins.
    fn hold(&self, container: &ContainerId, namespace: &Path) -> io::Result<String> {
        let file = File::open(namespace)?;
        let path = path_of(&file);
        lock(&self.namespaces).insert(container.clone(), file);
        Ok(path)
    }
}

/// The path at which other processes can open a file of this one.
fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

/// A plugin's configuration with the result of an earlier plugin.
fn with_result(request: &Value, result: Option<&Value>) -> Value {
    let mut request = request.clone();
    if let Some(result) = result {
        request["prevResult"] = json!(result);
    }
    request
}

/// The id of a container for plugins, which accept fewer characters than Mesos. Other ids are hex-encoded.
fn plugin_id(container: &ContainerId) -> String {
    let id = container.as_str();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if id.starts_with(|c: char| c.is_ascii_alphanumeric()) && id.chars().all(is_allowed) {
        return id.to_owned();
    }
    format!("x{}", hex::encode(id))
}

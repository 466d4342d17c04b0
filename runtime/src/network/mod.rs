//! The runtime's part in container networking: it joins or creates the network namespace, and leaves interfaces, addresses
//! and ports to its caller.
//!
//! Normally the caller passes a ready namespace. Three things can't be done by the caller in advance, so its program
//! supplies them as a [`NetworkPlugin`]:
//!
//! * connecting a namespace that must belong to the container's user namespace, which exists only during the setup;
//! * holding the host's mapped ports, and unmapping them when the container exits while the caller is down;
//! * a daemon that outlives the caller, like the keepers.
use std::io;
use std::os::fd::OwnedFd;
use std::process::Command;

use plain_text::error_chain;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cgroups::Layout;
use crate::kernel::linux;
use crate::launch::Runtime;
use crate::outcome::{Failure, FailureKind, Stage};
use crate::spec::{AttachedNetwork, ContainerId, ContainerSpec, Network};
use crate::zygote;

mod namespace;

pub use namespace::NetworkNamespace;

/// The variable that turns `supervise` into the plugin's daemon, with a [`Daemon`] as JSON.
pub(crate) const DAEMON_VARIABLE: &str = "TEPUI_NETWORK_DAEMON";

/// Networking code that [`supervise_main`](crate::supervise_main) runs for its program.
#[derive(Clone, Copy, Debug)]
pub struct NetworkPlugin {
    /// Called in the keeper with [`AttachedNetwork::plugin`], before the container has a process. Must not start threads.
    pub open: fn(Value) -> io::Result<Box<dyn NetworkHooks>>,
    /// The main function of a process from [`Runtime::daemon_command`].
    pub run_daemon: fn(Value) -> io::Result<()>,
}

/// The plugin's state for one container. The keeper drops it when the container has exited.
pub trait NetworkHooks {
    /// Descriptors that the container must not inherit.
    fn descriptors(&self) -> &[OwnedFd];

    /// Called in the container's first process, in its network namespace, as the last step as root of the host.
    fn connect(&self, container: &ContainerId, host: &NetworkNamespace) -> io::Result<()>;
}

/// Opens the hooks of a container, if it needs any.
pub(crate) fn open_hooks(
    plugin: Option<NetworkPlugin>,
    network: &Network,
) -> Result<Option<Box<dyn NetworkHooks>>, Failure> {
    let Network::Attached(AttachedNetwork { plugin: Some(setup), .. }) = network else { return Ok(None) };
    let plugin =
        plugin.ok_or_else(|| Failure::refused(Stage::Prepare, "the keeper has no network plugin"))?;
    let opened = (plugin.open)(setup.clone());
    opened.map(Some).map_err(|error| Failure::new(Stage::Prepare, FailureKind::Host, error.to_string()))
}

/// Completes the network namespace that the container's first process is in. After an error the process may be in the
/// host's.
pub(crate) fn connect(
    spec: &ContainerSpec,
    hooks: Option<&dyn NetworkHooks>,
    host: &NetworkNamespace,
) -> io::Result<()> {
    // Only a namespace that was just created needs its sysctls and loopback interface set up.
    if let Network::None | Network::Attached(AttachedNetwork { namespace: None, .. }) = spec.isolation.network
    {
        namespace::initialize()?;
    }
    hooks.map_or(Ok(()), |hooks| hooks.connect(&spec.id, host))
}

#[derive(Serialize, Deserialize)]
struct Daemon {
    layout: Layout,
    cgroups_root: String,
    settings: Value,
}

impl Runtime {
    /// The command that runs [`NetworkPlugin::run_daemon`] with these settings, in its own session and in the keepers' cgroup.
    pub fn daemon_command(&self, settings: Value) -> io::Result<Command> {
        let cgroups_root = self.config.cgroups_root.clone();
        let daemon = Daemon { layout: self.host.layout.clone(), cgroups_root, settings };
        let mut command = zygote::command(&self.executable, &self.config.supervise_args);
        command.env(DAEMON_VARIABLE, serde_json::to_string(&daemon)?);
        Ok(command)
    }
}

/// Runs the plugin's daemon. Must be called before any thread or file exists.
pub(crate) fn run_daemon(plugin: NetworkPlugin, daemon: &str) -> io::Result<()> {
    let daemon: Daemon = serde_json::from_str(daemon)?;
    linux::close_all_but(3, &[])?;
    rustix::process::setsid()?;
    if let Err(error) = daemon.layout.join_keepers_cgroup(&daemon.cgroups_root) {
        eprintln!("the daemon stays in the agent's cgroup: {}", error_chain(&error));
    }
    (plugin.run_daemon)(daemon.settings)
}

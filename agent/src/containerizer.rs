//! The interface between the agent's logic and the container runtime; tests and simulations implement it with fakes.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, Resources, Timestamp};
use runtime::protocol::JoinRequest;
use serving::metrics::Timer;
use tokio::sync::{mpsc, oneshot, watch};
use wire::{link, v1};

use crate::joined::{InputEnd, JoinError, Joined};
use crate::logic::{ContainerState, Event, Launch, RunId};

/// The network isolation of a container at one moment.
#[derive(Clone, Debug)]
pub struct IsolatedContainer {
    /// Where its workload policy is set.
    pub(crate) policy: security::access::Path,
    pub(crate) team: String,
    pub(crate) rules: runtime::IsolationRules,
}

impl IsolatedContainer {
    /// Whether its TCP connections to a server outside of its overlay networks are rejected. It has no IPv6.
    pub(crate) fn blocks(&self, server: SocketAddr) -> bool {
        let IpAddr::V4(address) = server.ip().to_canonical() else { return true };
        let to = runtime::VirtualService { address, protocol: runtime::Protocol::Tcp, port: server.port() };
        self.rules.blocks(&self.team, to)
    }
}

/// Sends events of containers to the agent's event loop.
#[derive(Clone, Debug)]
pub struct EventSink(pub(crate) mpsc::UnboundedSender<Event>);

impl EventSink {
    /// Sends an event, without waiting.
    pub fn send(&self, event: Event) {
        // Fails when the agent ends.
        let _ = self.0.send(event);
    }
}

/// Counters of containers since the process started.
#[derive(Clone, Debug)]
pub struct ContainerTally {
    /// Duration of image pulls, successful or not. Mesos: those of the last hour.
    pub pulls: Timer,
    /// Containers of which something could not be killed or removed.
    pub destroy_errors: u64,
    /// Root filesystems that could not be removed.
    pub rootfs_errors: u64,
    /// Tasks whose files were all fetched.
    pub fetches_succeeded: u64,
    /// Tasks for which a file could not be fetched.
    pub fetches_failed: u64,
    /// Size limit and present size of the fetcher's cache, in bytes.
    pub fetch_cache: (u64, u64),
}

impl ContainerTally {
    /// Records a pull that took `took` and ended at `at` since the start.
    pub fn pulled(&mut self, at: Duration, took: Duration) {
        let micros = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
        self.pulls.add(Timestamp::from_micros(micros), took);
    }
}

impl Default for ContainerTally {
    fn default() -> ContainerTally {
        let pulls = Timer::new(Duration::from_secs(3600));
        ContainerTally {
            pulls,
            destroy_errors: 0,
            rootfs_errors: 0,
            fetches_succeeded: 0,
            fetches_failed: 0,
            fetch_cache: (0, 0),
        }
    }
}

/// An image pull in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagePull {
    /// The container that needs the image.
    pub run: Arc<RunId>,
    /// The image, as its task names it.
    pub image: String,
    /// Bytes downloaded so far.
    pub done: u64,
    /// Bytes to download: those of all layers that are not in the store.
    pub total: u64,
}

/// An interface of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectedInterface {
    /// Name of the network.
    pub network: String,
    /// Name of the interface in the container, such as `eth0`.
    pub interface: String,
    pub addresses: Vec<IpAddr>,
    pub gateway: Option<IpAddr>,
    /// Ports of the host that lead to it.
    pub ports: Vec<runtime::PortMapping>,
}

/// A socket in the network of a container. Its clients are the executor in that container.
#[derive(Debug)]
pub struct ExecutorSocket {
    pub container: ContainerId,
    pub listener: TcpListener,
    /// Ready when the container has ended.
    pub ended: oneshot::Receiver<()>,
}

/// A boxed future that is `Send`.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs containers. Methods that don't return a future don't block; results are reported to the [`EventSink`].
pub trait Containerizer: Send + Sync {
    /// Finds all containers of an earlier agent process, with their present state.
    fn recover(&self) -> Pending<'_, Result<BTreeMap<ContainerId, ContainerState>, String>>;

    /// Starts a container: that of an executor or a task, or that of an API call. Reports in this order:
    /// `ContainerConnected` (once, if its address isn't the host's), `ContainerPrepared` (at most once),
    /// `ContainerStarted` (at most once), and in the end exactly one of `ContainerExited`, `ContainerFailed`
    /// (nothing is left of it then) and `ContainerLost`.
    fn launch(&self, launch: Launch, reports: EventSink);

    /// Follows a container of an earlier agent process again. Reports the same events as [`Containerizer::launch`],
    /// without `ContainerPrepared`.
    fn reattach(&self, run: Arc<RunId>, reports: EventSink);

    /// Kills a container, also while it is starting. Unknown ones are ignored.
    fn kill(&self, container: &ContainerId, grace: Duration);

    /// Kills a container at once because it exceeds its disk quota. Its exit event names this cause.
    fn evict(&self, container: &ContainerId) {
        self.kill(container, Duration::ZERO);
    }

    /// Changes the resources and limits of a running container. Ignored if it has ended.
    fn resize(
        &self,
        _container: &ContainerId,
        _resources: &Resources,
        _limits: &BTreeMap<String, v1::value::Scalar>,
    ) {
    }

    /// Removes all remains of a container but its sandbox, running or not. A later launch with the same id waits for
    /// this, as for the next two.
    fn destroy(&self, container: &ContainerId);

    /// Removes the remains of a container that has ended, but keeps its exit record and its sandbox.
    fn release(&self, _container: &ContainerId) {}

    /// Deletes the sandbox of a container that an API call launched.
    fn delete_sandbox(&self, _container: &ContainerId) {}

    /// The writable layer of a container's root filesystem on the host, if it has an image.
    fn writable(&self, _container: &ContainerId) -> Option<PathBuf> {
        None
    }

    /// Resource usage of a container; none if it is unavailable.
    fn statistics(&self, _container: &ContainerId) -> Pending<'_, Option<runtime::Statistics>> {
        Box::pin(async { None })
    }

    /// Runs a command in a container, beside the container's own command.
    fn join(
        &self,
        _container: &ContainerId,
        _command: JoinRequest,
    ) -> Pending<'_, Result<Joined, JoinError>> {
        Box::pin(async { Err(JoinError::nowhere()) })
    }

    /// Opens the standard input of a container's own command. It stays open when the descriptor is closed.
    fn input(&self, _container: &ContainerId) -> Pending<'_, Result<InputEnd, JoinError>> {
        Box::pin(async { Err(JoinError::nowhere()) })
    }

    /// Closes the standard input of a container's own command.
    fn end_input(&self, _container: &ContainerId) -> Pending<'_, ()> {
        Box::pin(async {})
    }

    /// Sends a signal to a container's own command.
    fn signal(&self, _container: &ContainerId, _signal: i32) -> Pending<'_, Result<(), JoinError>> {
        Box::pin(async { Err(JoinError::nowhere()) })
    }

    /// The container that has this address. Those in the host's network have none of their own.
    fn container_at(&self, _address: IpAddr) -> Pending<'_, Option<ContainerId>> {
        Box::pin(async { None })
    }

    /// This host's address in the network of containers with addresses of their own, as long as there are any.
    fn gateway(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        watch::channel(None).1
    }

    /// Begins to report what this agent needs in named networks ([`Event::NetworksNeeded`]), now and whenever that
    /// changes. Called once, after the recovery.
    fn report_networks(&self, _reports: EventSink) {}

    /// Applies what the master has assigned to this agent in named networks.
    fn assign_networks(&self, _assignments: link::NetworkAssignments) {}

    /// Applies changes of the cluster's virtual addresses.
    fn set_virtual_addresses(&self, _addresses: link::VirtualAddresses) {}

    /// Applies changes of what isolated containers may reach.
    fn isolate(&self, _message: link::Isolation) {}

    /// What a container may reach, if its workload policy isolates it.
    fn isolation(&self, _container: &ContainerId) -> Pending<'_, Option<IsolatedContainer>> {
        Box::pin(async { None })
    }

    /// The interfaces of a container; none if it uses the network of the host or of another container.
    fn interfaces(&self, _container: &ContainerId) -> Pending<'_, Vec<ConnectedInterface>> {
        Box::pin(async { Vec::new() })
    }

    /// The network namespace of a running container.
    fn network_namespace(&self, _container: &ContainerId) -> Pending<'_, Option<runtime::NetworkNamespace>> {
        Box::pin(async { None })
    }

    /// Sockets in the networks of containers with custom executors, which have no other way to the agent by which it
    /// could tell them apart. Called once, before the recovery.
    fn executor_sockets(&self) -> mpsc::UnboundedReceiver<ExecutorSocket> {
        mpsc::unbounded_channel().1
    }

    /// Removes unused images, except those named.
    fn prune_images(&self, _excluded: Vec<String>) -> Pending<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Image pulls in progress.
    fn pulls(&self) -> Vec<ImagePull> {
        Vec::new()
    }

    /// Counters since the start.
    fn tally(&self) -> ContainerTally {
        ContainerTally::default()
    }

    /// Waits until all removals in progress are done, and leaves networks that have no containers. Without containers
    /// nothing stays on the host. Called when the agent ends.
    fn wait_for_removals(&self) -> Pending<'_, ()>;
}

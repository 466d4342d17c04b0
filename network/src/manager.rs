//! The agent's handle of its networks: recovery, updates from the master, and the repairs in the background.
//! [`crate::attach`] and [`crate::diagnostics`] add the methods for single containers.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};
use model::services::PortReport;
use model::{ContainerId, error_chain};
use runtime::Runtime;
use security::access::{AccessPolicy, Path};
use serving::logging::warn_once;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::sleep;
use wire::link;

use crate::attach::ExecutorSocket;
use crate::bridge::{Bridge, forwarding};
use crate::cni::CniNetworks;
use crate::config::Config;
use crate::connections::Connections;
use crate::error::{Context as _, Error};
use crate::firewall;
use crate::isolation::egress::{EgressRules, EgressTable};
use crate::isolation::{EgressFilter, Isolation};
use crate::overlay::{Overlay, PROBE_INTERVAL, is_overlay_container};
use crate::port_filter::PortFilter;
use crate::request::{Mode, Request};
use crate::services::Services;
use crate::stale_tables::remove_stale_tables;
use crate::vip::Vips;

/// Time between two repairs of the host's networks.
const REPAIR_INTERVAL: Duration = Duration::from_secs(3);
/// Pause between two changes of VIPs, since many instances may start and stop at once.
const VIP_BATCH_PAUSE: Duration = Duration::from_millis(20);
/// Most containers that are diagnosed at the same time. Each takes several threads for seconds.
const MAX_DIAGNOSES: usize = 4;

/// The networks of one agent. Clones share them. Methods block only where they say so.
///
/// A container's start calls [`check`](Self::check), [`register`](Self::register) and [`attach`](Self::attach); its
/// cleanup calls [`detach`](Self::detach) and [`unregister`](Self::unregister).
#[derive(Clone)]
pub struct NetworkManager(pub(crate) Arc<Networks>);

pub(crate) struct Networks {
    pub config: Arc<Config>,
    pub runtime: Arc<Runtime>,
    pub bridge: Arc<Bridge>,
    pub overlay: Overlay,
    pub cni: Option<CniNetworks>,
    pub connections: Arc<Connections>,
    pub isolation: Arc<Isolation>,
    pub vips: Vips,
    pub services: Services,
    pub ports: PortFilter,
    fence: crate::FenceTable,
    egress: EgressTable,
    /// Locked during a trial of the host check, which must leave nothing behind.
    pub is_shut_down: Mutex<bool>,
    /// Receives the sockets of custom executors.
    pub sockets: OnceLock<mpsc::UnboundedSender<ExecutorSocket>>,
    pub diagnoses: Arc<Semaphore>,
}

impl NetworkManager {
    /// Reads the records of an earlier agent process, and warns of firewalls that are in the way of containers. `policy`
    /// has the workload policies. Blocks.
    ///
    /// # Errors
    /// The CNI configuration can't be read, or the egress of containers must be blocked and can't be.
    pub fn new(
        config: Config,
        runtime: Arc<Runtime>,
        policy: watch::Receiver<AccessPolicy>,
    ) -> Result<Self, Error> {
        let config = Arc::new(config);
        firewall::advice(&config).iter().for_each(|line| warn_once(line));

        let cni = config.settings.cni.as_ref();
        let cni = cni.map(|cni| CniNetworks::new(cni, &config.runtime_dir, &config.work_dir)).transpose()?;
        let connections = Arc::new(Connections::load(&config.runtime_dir));
        let bridge = Arc::new(Bridge::new(config.clone(), runtime.clone(), connections.published()));
        let isolation =
            Arc::new(Isolation::new(config.clone(), policy, connections.clone(), bridge.gateway()));
        let overlay = Overlay::new(
            config.clone(),
            runtime.clone(),
            bridge.clone(),
            isolation.clone(),
            connections.clone(),
        );
        let vips = Vips::new(&config);
        let services = Services::new(&config);
        let ports = PortFilter::new(config.clone());
        let sockets = OnceLock::new();
        let diagnoses = Arc::new(Semaphore::new(MAX_DIAGNOSES));
        let egress = EgressTable::new(&config.runtime_dir);

        let networks = Networks {
            config,
            runtime,
            bridge,
            overlay,
            cni,
            connections,
            isolation,
            vips,
            services,
            ports,
            fence: Default::default(),
            egress,
            is_shut_down: Mutex::new(false),
            sockets,
            diagnoses,
        };
        networks.block_egress()?;
        Ok(Self(Arc::new(networks)))
    }

    /// Refuses a request that is invalid, or that the container's workload policy forbids.
    pub fn check(&self, request: &Request<'_>) -> Result<(), Error> {
        if self.0.config.settings.blocks_egress
            && let Mode::Named(wanted) = request.mode()
            && wanted.iter().any(|interface| self.0.overlay.is_cni_network(&interface.network))
        {
            let why = "The container joins a CNI network, where a rehearsal can't keep it from reaching other hosts; \
                rehearse with --allow_egress";
            return Err(Error::Invalid(why.to_owned()));
        }
        request.check(|name| self.0.overlay.is_cni_network(name))
    }

    /// Subjects a container to network isolation, now or when a policy is set later. For an isolated one it waits for the
    /// addresses of the cluster, until `cancelled` is ready. So it must precede any download for the container.
    pub async fn register(&self, request: &Request<'_>, cancelled: impl Future) -> Result<(), Error> {
        if self.0.config.settings.blocks_egress {
            self.blocking(Networks::block_egress).await??;
        }

        let is_isolated = self.0.isolation.applies_at(request.path);
        // A nested container is covered by its parent. Others are recorded if they are isolated, or could be later.
        if request.parent.is_some() || !(request.mode().has_addresses() || is_isolated) {
            return Ok(());
        }

        let container = request.container.clone();
        let path = request.path.clone();
        let recorded = self.blocking(move |networks| {
            networks.isolation.add(container, path)?;
            if is_isolated {
                networks.report_isolation_needs();
            }
            Ok::<(), Error>(())
        });
        recorded.await??;

        if !is_isolated {
            return Ok(());
        }
        tokio::select! {
            received = self.0.isolation.wait_for_snapshot(request.path) => received,
            _ = cancelled => Err(Error::Cancelled),
        }
    }

    /// Undoes [`register`](Self::register). Blocks.
    pub fn unregister(&self, container: &ContainerId) -> Result<(), Error> {
        self.0.isolation.remove(container)
    }

    /// The containers that may have to be detached or unregistered, also those from before a reboot. Blocks.
    #[must_use]
    pub fn containers(&self) -> Vec<ContainerId> {
        let mut containers = self.0.bridge.containers();
        containers.extend(self.0.connections.all().keys().cloned());
        containers.extend(self.0.cni.iter().flat_map(CniNetworks::containers));
        containers.extend(self.0.isolation.containers());
        containers.extend(self.0.ports.containers());
        containers
    }

    /// Takes over the devices and rules of an earlier agent process, and repairs them. Containers that are gone must have
    /// been detached before. Blocks.
    pub fn recover(&self) {
        self.0.overlay.recover();
        // The table of an earlier rehearsal stays as long as its containers may run.
        if !self.0.config.settings.blocks_egress && !self.0.has_containers() {
            self.0.egress.remove();
        }
        if let Err(error) = remove_stale_tables(&self.0.vips.table_name()) {
            tracing::warn!("ports and VIPs may still route to removed containers: {}", error_chain(&error));
        }
        // The filter of mapped ports is rewritten next, and has to know the published ones.
        self.0.services.recover(&self.0);
        self.0.repair();
    }

    /// Applies the master's updates, and repairs the host's networks, until the agent exits: a firewall removes the rules
    /// of other programs when it is restarted.
    pub async fn run(self) -> Infallible {
        // Each loop runs by itself, so that a slow one doesn't delay the others.
        tokio::select! {
            never = self.repair_networks() => never,
            never = self.probe_peers() => never,
            never = self.apply_vips() => never,
            never = self.apply_services() => never,
            never = self.0.isolation.follow(|| self.step(Networks::update_filters)) => never,
            never = self.clean_up_cni(), if self.0.cni.is_some() => never,
        }
    }

    async fn repair_networks(&self) -> Infallible {
        loop {
            tokio::select! {
                () = sleep(REPAIR_INTERVAL) => {}
                () = self.0.overlay.wait_for_repairs() => {}
            }
            self.step(Networks::repair).await;
            self.0.vips.request_repair();
            self.0.services.changes.notify_one();
        }
    }

    async fn probe_peers(&self) -> Infallible {
        let mut round = None;
        loop {
            sleep(PROBE_INTERVAL).await;
            round = self.step(move |networks| networks.overlay.probe(round)).await;
        }
    }

    async fn apply_vips(&self) -> Infallible {
        loop {
            self.0.vips.wait_for_changes().await;
            self.step(|networks| networks.vips.maintain(&networks.connections.cni_ports())).await;
            sleep(VIP_BATCH_PAUSE).await;
        }
    }

    /// Maintains the services on each change, and whenever the deadline that the last run returned has passed.
    async fn apply_services(&self) -> Infallible {
        loop {
            let due = self.step(|networks| networks.services.maintain(networks)).await;
            let changed = self.0.services.changes.notified();
            match due {
                Some(due) => _ = tokio::time::timeout_at(due.into(), changed).await,
                None => changed.await,
            }
        }
    }

    async fn clean_up_cni(&self) -> Infallible {
        loop {
            sleep(REPAIR_INTERVAL).await;
            self.step(|networks| networks.cni.iter().for_each(CniNetworks::clean_up)).await;
        }
    }

    /// Runs a step of one of the loops on a thread that may block.
    async fn step<T: Send + 'static>(&self, work: impl FnOnce(&Networks) -> T + Send + 'static) -> T {
        let networks = self.0.clone();
        background::run_blocking(move || work(&networks)).await
    }

    /// Removes from the host what no container needs, because the agent exits. Blocks.
    pub fn shut_down(&self) {
        let Networks { runtime, bridge, overlay, isolation, vips, .. } = &*self.0;
        *locking::lock(&self.0.is_shut_down) = true;
        let is_task = |id: &runtime::ContainerId| {
            runtime.has_keeper(id) && !is_overlay_container(&ContainerId::new(id.as_str()))
        };
        self.0.services.shut_down(&self.0, runtime.containers().iter().any(is_task));
        overlay.shut_down();
        bridge.shut_down();
        self.0.isolate();
        isolation.remove_empty();
        // VIPs keep working without the agent, so their rules stay as long as any container runs.
        if !self.0.has_containers() {
            vips.shut_down();
            self.0.egress.remove();
        }
    }

    /// Reports what the agent needs from the master, now and whenever that changes. Called once, after the recovery.
    pub fn report_needs(&self, report: impl Fn(link::NetworkNeeds) + Send + Sync + 'static) {
        self.0.overlay.report_to(Box::new(report));
    }

    /// Applies the master's answer to those needs: the agent's addresses in overlay networks.
    pub fn update_assignments(&self, message: link::NetworkAssignments) {
        self.0.overlay.assign(message);
    }

    /// Applies changes of the cluster's VIPs.
    pub fn update_vips(&self, message: link::VirtualAddresses) {
        self.0.vips.receive(message);
    }

    /// Applies changes of the instances of services.
    pub fn update_services(&self, message: link::Services) {
        self.0.services.receive(message);
    }

    /// Tries whether ports such as `3000/tcp,53/udp` can be published on this host.
    pub async fn check_ports(&self, list: &str) -> Result<PortReport, Error> {
        let list = list.to_owned();
        let checked = self.blocking(move |networks| {
            let mut report = networks.services.check_ports(networks, &list)?;
            let problem = crate::services::separation_problem();
            report.separates_networks = problem.is_none();
            problem.unwrap_or_default().clone_into(&mut report.separation_problem);
            report.has_ipv6 = !forwarding::ipv6_devices().is_empty();
            Ok(report)
        });
        checked.await?
    }

    /// Applies changes of what isolated containers may reach, and of the cluster's hosts.
    pub fn update_isolation(&self, message: link::Isolation) {
        if let Some(hosts) = &message.hosts {
            self.0.ports.receive(hosts);
        }
        if let Some(fence) = &message.fence {
            self.0.fence.receive(fence);
        }
        self.0.isolation.receive(message);
    }

    /// What the isolated containers at a path may reach.
    pub async fn egress_filter(&self, path: Path) -> Result<EgressFilter, Error> {
        self.blocking(move |networks| networks.isolation.filter_at(&path)).await?
    }

    /// This host's address in the bridge network, as long as that has containers.
    #[must_use]
    pub fn gateway(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        self.0.bridge.gateway()
    }

    /// The container in the bridge network that has an address. Those in an overlay network share one, so none is found.
    pub async fn container_at(&self, address: IpAddr) -> Option<ContainerId> {
        self.0.bridge.container_at(address).await.filter(|id| !is_overlay_container(id))
    }

    /// The sockets of custom executors in overlay and CNI networks. Called once, before the recovery.
    #[must_use]
    pub fn executor_sockets(&self) -> mpsc::UnboundedReceiver<ExecutorSocket> {
        let (sender, sockets) = mpsc::unbounded_channel();
        let _ = self.0.sockets.set(sender);
        sockets
    }

    /// Runs blocking work on another thread.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Networks) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let networks = self.0.clone();
        background::spawn_blocking(move || work(&networks)).await.context("The agent is shutting down")
    }
}

impl Networks {
    /// Whether any container runs. Blocks.
    fn has_containers(&self) -> bool {
        self.runtime.containers().iter().any(|id| self.runtime.has_keeper(id))
    }

    /// In a rehearsal, confines all containers to the cluster's hosts. Blocks.
    fn block_egress(&self) -> Result<(), Error> {
        let settings = &self.config.settings;
        if !settings.blocks_egress {
            return Ok(());
        }
        let cgroup =
            self.runtime.root_cgroup_id().context("can't confine the containers of this rehearsal")?;
        let mut hosts = self.ports.hosts();
        hosts.extend(settings.servers.ipv4().iter().map(|server| *server.ip()));
        self.egress.maintain(EgressRules {
            cgroup,
            hosts,
            ranges: settings.ranges.clone(),
            name_servers: settings.dns.ipv4(),
        })
    }

    /// Repairs the rules of a rehearsal, and lists a failure as a problem. Blocks.
    fn maintain_egress(&self) {
        let problem = self.block_egress().err().map(|error| {
            let remedy =
                "stop the rehearsal's apps, since they may reach production; new tasks fail meanwhile";
            Problem::critical(
                ProblemKind::ContainerNetworkFailed,
                Subject::this_host(),
                error_chain(&error),
                remedy,
            )
        });
        serving::problems::set("egress of a rehearsal", problem);
    }

    /// Restores what other programs have removed, and looks for changes of the CNI configuration. Blocks.
    fn repair(&self) {
        // After a flush, egress and ports are filtered before addresses are translated again.
        self.maintain_egress();
        self.maintain_port_filter();
        self.bridge.maintain();
        if let Some(cni) = &self.cni {
            self.overlay.set_cni_networks(cni.names());
        }
        self.overlay.maintain();
        self.isolate();
        if self.bridge.gateway().borrow().is_some() {
            firewall::advice(&self.config).iter().for_each(|line| warn_once(line));
        }
    }

    /// Brings the filter of mapped ports in line with containers, the cluster's hosts and other firewalls. Blocks.
    pub(crate) fn filter_ports(&self) -> Result<(), Error> {
        let cni_addresses = self.connections.cni_ports().iter().map(|container| container.address).collect();
        self.ports.maintain(self.bridge.mapped_ports(), cni_addresses)
    }

    /// Updates the filter of mapped ports and the fence against removed hosts. Errors are only logged. Blocks.
    pub(crate) fn maintain_port_filter(&self) {
        if let Err(error) = self.filter_ports() {
            warn_once(&format!("other hosts may reach internal or denied ports: {}", error_chain(&error)));
        }
        if let Err(error) = self.fence.maintain() {
            warn_once(&format!("tasks may still reach removed hosts: {}", error_chain(&error)));
        }
    }

    /// Applies a change of a policy or a message of the master. Blocks.
    fn update_filters(&self) {
        self.maintain_egress();
        self.isolate();
        self.maintain_port_filter();
    }

    /// Brings the isolation rules in line with policies, the master's messages and this host's addresses. Blocks.
    fn isolate(&self) {
        self.report_isolation_needs();
        let results = [self.bridge.isolate(&self.isolation), self.overlay.isolate(), self.isolation.save()];
        for error in results.into_iter().filter_map(Result::err) {
            warn_once(&format!(
                "containers may reach more than their workload policy allows: {}",
                error_chain(&error)
            ));
        }
    }

    fn report_isolation_needs(&self) {
        self.isolation.report_needs(|needs| self.overlay.set_isolation_needs(needs));
    }
}

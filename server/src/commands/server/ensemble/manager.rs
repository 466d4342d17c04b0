//! The background task that runs this server's member, and changes the ensemble as the [`plan`] says.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::ensemble::{Config, Ensemble, status_of};
use background::Loops;
use cluster::{ClusterView, EnsembleMember, Handle, Storage};
use model::limits::Usage;
use model::problems::{Problem, Subject};
use model::size::parse_bytes;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::access::Shared;
use super::{Access, EnsembleError, Options, RetryLog, membership, plan};

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const SIZE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A member whose server has been unreachable for this long is replaced by a spare server.
const DEAD_AFTER: Duration = Duration::from_secs(30);

/// Keeps this server's part of the ensemble in line with the view. Dropping it kills the member.
pub struct Manager {
    stop: oneshot::Sender<()>,
    task: Loops,
    has_ended: oneshot::Receiver<()>,
}

impl Manager {
    /// Starts the task, and connects `access` to it.
    pub fn start_with(access: &Access, handle: Handle, options: Options) -> Result<Manager, EnsembleError> {
        let shared = access.connect(handle, options)?;
        let (stop, stopped) = oneshot::channel();
        let (running, has_ended) = oneshot::channel();
        let mut task = Loops::default();
        task.start_finite("ZooKeeper supervision", async move {
            let _running = running;
            let mut runner = Runner { shared, member: None, silent_since: BTreeMap::new() };
            tokio::select! {
                _ = stopped => {}
                () = Box::pin(runner.run()) => {}
            }
            runner.stop_member().await;
        });
        Ok(Manager { stop, task, has_ended })
    }

    /// Stops the member gracefully.
    pub async fn stop(mut self) {
        drop(self.stop);
        // The sender is dropped when the task ends in any way.
        let _ = self.has_ended.await;
        self.task.shutdown().await;
    }
}

struct Runner {
    shared: Arc<Shared>,
    member: Option<Member>,
    /// The first failed probe of each unreachable server. Only ZooKeeper's leader probes.
    silent_since: BTreeMap<IpAddr, Instant>,
}

struct Member {
    id: u8,
    process: Ensemble,
}

impl Runner {
    async fn run(&mut self) {
        let mut views = self.shared.handle.view();
        let mut member_log = RetryLog::default();
        let mut change_log = RetryLog::default();
        let mut size_checked = Instant::now();
        loop {
            let view = views.borrow_and_update().clone();
            if size_checked.elapsed() >= SIZE_CHECK_INTERVAL {
                serving::problems::set("size of ZooKeeper's data", self.check_size(&view).await);
                size_checked = Instant::now();
            }
            member_log.record("start ZooKeeper", &self.run_member(&view).await);
            change_log.record("change the ZooKeeper ensemble", &self.change_ensemble(&view).await);
            if let Ok(Err(_closed)) = timeout(CHECK_INTERVAL, views.changed()).await {
                return;
            }
        }
    }

    /// Reports if the data nearly fills the heap of this server's member.
    async fn check_size(&self, view: &ClusterView) -> Option<Problem> {
        let id = self.member.as_ref()?.id;
        let Shared { handle, options, tls, .. } = &*self.shared;
        let status = status_of(&membership(plan::members(&view.storage), handle.ports()), tls).await;
        let data_bytes = status.servers.iter().find(|server| server.id == id)?.data_bytes?;
        let heap_bytes = parse_bytes(::ensemble::Flags::from(&options.member).heap_size.text())?;
        // ZooKeeper needs the other half for the nodes' metadata, and for requests.
        let usage = Usage::bytes("the records in ZooKeeper", data_bytes, heap_bytes / 2);
        usage.problem(Subject::this_host(), "raise --heap_size, which must be twice as large as they are")
    }

    async fn stop_member(&mut self) {
        if let Some(member) = self.member.take() {
            member.process.stop().await;
        }
    }

    /// Starts or stops this server's member.
    async fn run_member(&mut self, view: &ClusterView) -> Result<(), EnsembleError> {
        let members = plan::members(&view.storage);
        let local_member = members.iter().find(|member| member.address == self.shared.handle.address());
        let id = local_member.map(|member| member.id);
        if id == self.member.as_ref().map(|member| member.id) {
            return Ok(());
        }
        self.stop_member().await;
        if let Some(id) = id {
            self.member = Some(Member { id, process: Ensemble::start(self.config(id, members)?)? });
        }
        Ok(())
    }

    fn config(&self, id: u8, members: &[EnsembleMember]) -> Result<Config, EnsembleError> {
        let Shared { handle, options, tls, .. } = &*self.shared;
        let list: Vec<_> = members.iter().map(|member| format!("{}={}", member.id, member.address)).collect();
        let mut flags = ::ensemble::Flags::from(&options.member);
        flags.servers.set(list.join(","));
        flags.id.set(id);
        flags.client_port.set(handle.ports().zookeeper);
        flags.quorum_port.set(handle.ports().zookeeper_quorum);
        flags.election_port.set(handle.ports().zookeeper_election);
        let mut config = Config::from_flags(&flags)?.into_managed(tls.clone());
        config.data_dir = handle.layout().ensemble().join(id.to_string());
        Ok(config)
    }

    /// Makes the next change, if this server is responsible for it.
    async fn change_ensemble(&mut self, view: &ClusterView) -> Result<(), EnsembleError> {
        let next_storage = match view.storage.embedded_server() {
            None => self.lead(view).await?,
            Some(first_server) if first_server == self.shared.handle.address() => {
                plan::growth(view, self.shared.options.public_url())
            }
            Some(_) => None,
        };
        if let Some(next_storage) = next_storage {
            self.shared.handle.set_storage(&view.storage, next_storage.clone()).await?;
            tracing::info!(storage = ?next_storage, "changed the cluster's storage");
        }
        Ok(())
    }

    /// On ZooKeeper's leader: completes the last replacement, or plans the next one.
    async fn lead(&mut self, view: &ClusterView) -> Result<Option<Storage>, EnsembleError> {
        let process = self.member.as_ref().map(|member| &member.process);
        let committed = process.and_then(Ensemble::members_as_leader);
        let (Some(process), Some(committed)) = (process, committed) else {
            self.silent_since.clear();
            return Ok(None);
        };

        let planned = membership(plan::members(&view.storage), view.settings.ports);
        // A member on a spare server gets a new highest ID, so a difference means an unfinished replacement.
        if committed.last_id() != planned.last_id() {
            process.reconfigure(&planned).await?;
            return Ok(None);
        }

        let servers = self.shared.handle.servers().await;
        let now = Instant::now();
        let live: Vec<_> =
            servers.iter().filter(|server| server.is_reachable).map(|server| server.address).collect();
        let was_silent_since = std::mem::take(&mut self.silent_since);
        for address in servers.iter().map(|server| server.address).filter(|address| !live.contains(address)) {
            self.silent_since.insert(address, was_silent_since.get(&address).copied().unwrap_or(now));
        }

        let mut dead = Vec::new();
        for (address, since) in &self.silent_since {
            if now - *since >= DEAD_AFTER {
                dead.push(*address);
            }
        }

        let Some(next_storage) = plan::replacement(view, &live, &dead) else { return Ok(None) };
        // The replaced member stops if it is still running, so the others must be a quorum without it.
        let mut kept_members = plan::members(&next_storage).to_vec();
        kept_members.retain(|member| plan::members(&view.storage).contains(member));
        Ok(self.shared.are_serving(&kept_members).await.then_some(next_storage))
    }
}

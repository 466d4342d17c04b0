//! Keeps an agent's view and its leading master up to date, by long polling one server at a time.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authority::HostKey;
use background::JoinSet;
use coordination::{HostPort, LeaderDetector};
use model::error_chain;
use sdk::http::{HttpClient, HttpRequest};
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::sync::watch;

use super::agent::store_certificate;
use super::{CachedView, check_in, exchange};
use crate::master_watch::MasterWatch;
use crate::messages::{Announcement, LONG_POLL, VIEW_PATH};
use crate::{ClusterError, ClusterView, Membership, Reason, ServerAddress, host_port};

/// Time for a response, beyond the time for which the server waits for a change.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before the next server is asked.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Pause after no server has answered.
const OUTAGE_PAUSE: Duration = Duration::from_secs(2);
const PROBLEM_SOURCE: &str = "link to the cluster service";

/// Follows the cluster until it is dropped.
#[derive(Debug)]
pub struct Follower {
    view: watch::Receiver<ClusterView>,
    master: MasterWatch,
    tasks: JoinSet<ClusterError>,
}

impl Follower {
    /// Must be called within a tokio runtime.
    pub fn start(member: &Membership) -> Result<Follower, ClusterError> {
        // Until a server answers, any master will do: a standby redirects the agent to the leader.
        let initial_master =
            member.view.storage.embedded_server().or(member.view.addresses().first().copied());
        let poller = Poller {
            member: member.clone(),
            client: member.client()?,
            key: HostKey::read(&member.layout.tls())?.public().hash(),
            view: CachedView::new(member.clone()),
            master: MasterWatch::new(initial_master, member.view.settings.ports.master),
            has_warned: AtomicBool::new(false),
            is_connected: AtomicBool::new(false),
        };
        if let Some(server) = member.external.first() {
            let port = member.view.settings.ports.master;
            poller.master.set_address(Some(HostPort { host: server.host.clone(), port }));
        }

        let mut follower =
            Follower { view: poller.view.subscribe(), master: poller.master.clone(), tasks: JoinSet::new() };
        let reload_files = poller.client.follow_files();
        // This task must never finish, since `ended` takes any finished task for the end of the follower.
        follower.tasks.spawn(async {
            reload_files.await;
            std::future::pending().await
        });
        follower.tasks.spawn(super::new_authority::follow(member.clone(), poller.view.subscribe()));
        follower.tasks.spawn(poller.run());
        Ok(follower)
    }

    pub fn view(&self) -> watch::Receiver<ClusterView> {
        self.view.clone()
    }

    pub fn detector(&self) -> Arc<dyn LeaderDetector> {
        Arc::new(self.master.clone())
    }

    /// Waits until this host is no longer a member. Cancel-safe.
    pub async fn ended(&mut self) -> ClusterError {
        self.tasks.join_next().await.and_then(Result::ok).unwrap_or(ClusterError::Ended)
    }
}

struct Poller {
    member: Membership,
    client: HttpClient,
    /// Hash of this host's key.
    key: String,
    view: CachedView,
    master: MasterWatch,
    /// Whether it was logged that an external address doesn't lead to the master.
    has_warned: AtomicBool,
    /// Whether a server has answered since the start or the last outage.
    is_connected: AtomicBool,
}

impl Poller {
    /// Polls the servers in turn. Returns only when this host is no longer a member.
    async fn run(self) -> ClusterError {
        let mut generation = self.member.view.generation;
        loop {
            let mut has_answered = false;
            for server in self.endpoints() {
                has_answered |= self.follow(&server, generation).await;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            // Check in only after an outage or a restore. A restored cluster may not know this agent, and then adopts it.
            if has_answered && self.view.current().generation == generation {
                continue;
            }

            match self.check_in().await {
                Ok(()) => generation = self.view.current().generation,
                Err(error) if error.reason() == Some(Reason::NotMember) => return error,
                Err(error) => {
                    self.is_connected.store(false, Ordering::Relaxed);
                    let cause = format!(
                        "failed to follow the cluster, so it can't find a new leader or renew its certificate: {}",
                        error_chain(&error)
                    );
                    let remedy = "if the server's address or --cluster_port has changed, restart this agent with a new token";
                    let problem =
                        Problem::critical(ProblemKind::HostCutOff, Subject::this_host(), cause, remedy);
                    problems::set(PROBLEM_SOURCE, [problem]);
                }
            }
            tokio::time::sleep(OUTAGE_PAUSE).await;
        }
    }

    /// The servers in the order in which to poll them: external addresses first.
    fn endpoints(&self) -> Vec<HostPort> {
        let view = self.view.current();
        let mut servers = view.endpoints(view.settings.ports.cluster);
        // Spreads the agents over the servers.
        let offset = self.key.bytes().map(usize::from).sum::<usize>() % servers.len().max(1);
        servers.rotate_left(offset);
        [ServerAddress::endpoints(&self.member.external, view.settings.ports.cluster), servers].concat()
    }

    /// Where this host reaches the leading master. An external address leads only to the master of its own server.
    fn master_address(&self, polled: &HostPort, announcement: &Announcement) -> Option<HostPort> {
        let master = announcement.master?;
        let port = announcement.view.settings.ports.master;
        let is_polled_externally = self.member.external.contains(&polled.clone().into());
        if !is_polled_externally {
            return Some(host_port(master, port));
        }
        if announcement.server == master {
            return Some(HostPort { host: polled.host.clone(), port });
        }
        self.warn_of_missing_addresses(polled, master, announcement.view.servers.len());
        None
    }

    /// Warns once if the leader may be out of reach, because some servers have no external address.
    fn warn_of_missing_addresses(&self, polled: &HostPort, master: IpAddr, server_count: usize) {
        let lacks_addresses = self.member.external.len() < server_count;
        if lacks_addresses && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the leading master is on {master}, not at {polled}; give --join a token with an address for each server"
            );
        }
    }

    /// Polls a server for as long as it knows a leading master. Returns whether it has answered at all.
    async fn follow(&self, server: &HostPort, generation: u64) -> bool {
        // The tag of the last response, after which the server waits for a change. `None` until it has answered.
        let mut tag: Option<String> = None;
        loop {
            let path = format!("{VIEW_PATH}?key={}&after={}", self.key, tag.as_deref().unwrap_or_default());
            let timeout = RESPONSE_TIMEOUT + if tag.is_some() { LONG_POLL } else { Duration::ZERO };
            let request = HttpRequest { timeout, ..HttpRequest::get(path) };
            let polled = exchange::<Announcement>(&self.client, server, &request).await;
            let Ok(announcement) = polled else { return tag.is_some() };

            problems::clear(PROBLEM_SOURCE);
            self.renew_after_outage().await;
            tag = Some(announcement.tag());
            // A server that is cut off, or was removed, may still name a former leader.
            if self.view.current().is_newer_than(&announcement.view) {
                return true;
            }

            let is_restored = announcement.view.generation != generation;
            let master = self.master_address(server, &announcement);
            if self.view.accept(announcement.view).await.is_err() || master.is_none() {
                return true;
            }
            self.master.set_address(master);
            if is_restored {
                return true;
            }
        }
    }

    /// Renews a due certificate when a server first answers. The periodic renewal waits minutes after a failure.
    async fn renew_after_outage(&self) {
        if self.is_connected.swap(true, Ordering::Relaxed) || !authority::is_due(&self.member.layout.tls()) {
            return;
        }
        if let Err(error) = self.check_in().await {
            tracing::warn!("failed to renew the certificate, will retry: {}", error_chain(&error));
        }
    }

    async fn check_in(&self) -> Result<(), ClusterError> {
        let admission = check_in(&self.member, self.endpoints()).await?;
        store_certificate(&self.member.layout, &admission)?;
        self.view.accept(admission.view).await
    }
}

//! The operations of the cluster service, on any server. Decisions go to the leader, in this process or by HTTPS.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authority::acme::{AcmeCall, AcmeReply};
use background::JoinSet;
use coordination::{LeaderDetector, Lease};
use http::StatusCode;
use sdk::grants::GrantsCopy;
use sdk::http::{HttpClient, HttpRequest};
use security::Caller;
use security::access::{AccessPolicy, Action, Maker, Object, Origin, Path, SERVER_PRINCIPAL};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serving::ErrorResponse;
use tokio::sync::{mpsc, oneshot, watch};

use super::downtimes::Downtimes;
use super::holder_probe::AwaitedPoll;
use crate::host::{CachedView, exchange, json_request};
use crate::logic::Call;
use crate::master_watch::MasterWatch;
use crate::messages::{Announcement, CALL_PATH, VIEW_PATH};
use crate::{
    Backup, ClusterError, ClusterView, Defaults, HostInfo, HostKind, JoinToken, Layout, Membership, NewToken,
    Ports, Reason, Refusal, ServerInfo, Storage, host_port, token,
};

/// How long a call waits for a leader and its response.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Time in which a server must answer to count as reachable.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct PendingCall {
    pub(super) call: Call,
    pub(super) reply: oneshot::Sender<Result<Value, Refusal>>,
}

/// The term of this server.
#[derive(Clone, Debug)]
pub(super) struct Leading {
    pub(super) calls: mpsc::Sender<PendingCall>,
    pub(super) lease: Lease,
}

#[derive(Debug)]
pub(super) struct Shared {
    /// The membership at this server's start. The current view is in `view`.
    pub(super) member: Membership,
    pub(super) view: CachedView,
    pub(super) master: MasterWatch,
    pub(super) grants: GrantsCopy,
    pub(super) leading: watch::Sender<Option<Leading>>,
    /// Another server that has announced that it leads.
    pub(super) other_leader: watch::Sender<Option<IpAddr>>,
    /// The revoked keys; none until the leader has sent them.
    pub(super) revoked: watch::Sender<Option<Arc<Vec<String>>>>,
    pub(super) downtimes: Downtimes,
    /// The servers of restored copies of this cluster that run beside it, and when each has last called.
    pub(super) restored_servers: watch::Sender<BTreeMap<IpAddr, Instant>>,
    /// Notified when a restored cluster has replaced this server.
    pub(super) fenced: tokio::sync::Notify,
    /// A change ends all long polls for the view.
    pub(super) awaited_polls: watch::Sender<Vec<AwaitedPoll>>,
    client: HttpClient,
}

impl Shared {
    pub(super) fn new(member: Membership) -> Result<Shared, ClusterError> {
        let embedded = member.view.storage.embedded_server();
        Ok(Shared {
            view: CachedView::new(member.clone()),
            master: MasterWatch::new(embedded, member.view.settings.ports.master),
            grants: GrantsCopy::default(),
            leading: watch::Sender::new(None),
            other_leader: watch::Sender::new(embedded.filter(|server| *server != member.address)),
            revoked: watch::Sender::new(None),
            downtimes: Downtimes::record_start(member.layout.root(), authority::now()),
            restored_servers: watch::Sender::default(),
            fenced: tokio::sync::Notify::new(),
            awaited_polls: watch::Sender::new(Vec::new()),
            client: member.client()?,
            member,
        })
    }
}

/// Access to a running [`Service`](crate::Service). Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle(pub(super) Arc<Shared>);

impl Handle {
    pub fn address(&self) -> IpAddr {
        self.0.member.address
    }

    /// The ports of all servers. They don't change while a server runs.
    pub fn ports(&self) -> Ports {
        self.0.member.view.settings.ports
    }

    pub fn layout(&self) -> &Layout {
        &self.0.member.layout
    }

    /// The view and each change of it. A view is on disk before it is published, and is never older than the last.
    pub fn view(&self) -> watch::Receiver<ClusterView> {
        self.0.view.subscribe()
    }

    /// The server that leads the cluster service.
    pub fn leader(&self) -> Option<IpAddr> {
        self.own_term().map(|_| self.address()).or(*self.0.other_leader.borrow())
    }

    /// Detects the leading master, in all phases of the storage.
    pub fn detector(&self) -> Arc<dyn LeaderDetector> {
        Arc::new(self.0.master.clone())
    }

    /// A client that authenticates as this server.
    pub fn client(&self) -> &HttpClient {
        &self.0.client
    }

    /// Requires that the grants allow the caller an action for the whole cluster.
    pub async fn require(&self, caller: &Caller, action: Action) -> Result<(), ErrorResponse> {
        self.check(caller, action, None).await
    }

    /// Requires an admin of the cluster. A refusal names `attempt`, such as "rotate keys".
    pub async fn require_admin(&self, caller: &Caller, attempt: &'static str) -> Result<(), ErrorResponse> {
        self.check(caller, Action::ManageServers, Some(attempt)).await
    }

    /// Requires that the caller may do `action` on the whole cluster. A refusal names `attempt`, if given.
    async fn check(
        &self,
        caller: &Caller,
        action: Action,
        attempt: Option<&'static str>,
    ) -> Result<(), ErrorResponse> {
        // Servers need no grants, so that they can repair a cluster without a master.
        if caller.principal.as_deref() == Some(SERVER_PRINCIPAL) {
            return Ok(());
        }
        let policy = self.policy().await;
        let policy =
            policy.map_err(|why| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &why.message))?;
        let Err(mut denied) = policy.require(&caller.subject(), action, &Object::cluster()) else {
            return Ok(());
        };
        if let Some(attempt) = attempt {
            denied = denied.attempting(attempt);
        }
        Err(ErrorResponse::new(StatusCode::FORBIDDEN, &denied.to_string()))
    }

    /// The caller's rights; none until a master has sent the grants.
    /// Waits up to `PROBE_TIMEOUT` for them.
    pub async fn rights(&self, caller: &Caller) -> Option<security::access::Rights> {
        let _ = tokio::time::timeout(PROBE_TIMEOUT, self.0.grants.record_changed_from(None)).await;
        Some(self.0.grants.current_access_policy().ok()?.rights(caller.subject()))
    }

    /// The grants, without waiting for a master to send them.
    pub fn current_policy(&self) -> Option<AccessPolicy> {
        self.0.grants.current_access_policy().ok()
    }

    /// The grants. Waits up to `PROBE_TIMEOUT` if no master has sent them yet.
    pub(super) async fn policy(&self) -> Result<AccessPolicy, Refusal> {
        // This service starts before its master, so its first request for the grants usually fails.
        let _ = tokio::time::timeout(PROBE_TIMEOUT, self.0.grants.record_changed_from(None)).await;
        self.0.grants.current_access_policy().map_err(|why| Reason::Unavailable.because(why.to_string()))
    }

    /// Creates a token that depends on no user.
    pub async fn create_token(&self, new: NewToken) -> Result<JoinToken, ClusterError> {
        self.create_token_of(None, new).await
    }

    /// Creates a token that depends on the rights of `maker`, if there is one. The leader stores only the secret's hash.
    pub(super) async fn create_token_of(
        &self,
        maker: Option<Maker>,
        new: NewToken,
    ) -> Result<JoinToken, ClusterError> {
        let created = authority::now();
        let path = new.user.as_ref().map_or_else(Path::root, |user| user.path.clone());
        let origin = match self.0.grants.current_access_policy() {
            Ok(policy) => policy.grants.origin(maker, &path, created),
            // Without a master the version is unknown. Use the maximum, so that no earlier removal voids root's token.
            Err(_) => Origin { maker, team: None, created, version: u64::MAX },
        };
        let kind = new.kind;
        let secret = authority::random_secret()?;
        let view: ClusterView =
            self.call(Call::CreateToken { hash: token::hash(&secret), token: new, origin }).await?;
        Ok(JoinToken {
            kind,
            servers: kind.addresses(&view),
            fingerprint: self.0.member.fingerprint()?,
            secret,
        })
    }

    /// Changes the storage if it is still `from`. Succeeds as well if it is `to` already.
    pub async fn set_storage(&self, from: &Storage, to: Storage) -> Result<(), ClusterError> {
        let view = self.call(Call::SetStorage { from: from.clone(), to }).await?;
        self.0.view.accept(view).await
    }

    pub async fn set_defaults(&self, defaults: Defaults) -> Result<(), ClusterError> {
        let view = self.call(Call::SetDefaults(defaults)).await?;
        self.0.view.accept(view).await
    }

    pub async fn record_backup(&self, backup: Backup) -> Result<(), ClusterError> {
        let view = self.call(Call::RecordBackup(backup)).await?;
        self.0.view.accept(view).await
    }

    /// Makes one attempt, since gateways poll.
    pub async fn acme(&self, call: AcmeCall) -> Result<AcmeReply, Refusal> {
        let reply = tokio::time::timeout(CALL_TIMEOUT, self.try_call(&Call::Acme(call))).await.ok().flatten();
        let reply = reply.transpose()?.and_then(|reply| serde_json::from_value(reply).ok());
        reply.ok_or_else(|| Reason::Unavailable.because("the cluster service has no leader"))
    }

    pub async fn hosts(&self) -> Result<Vec<HostInfo>, ClusterError> {
        self.call(Call::Hosts).await
    }

    /// Probes all servers in parallel. This needs no leader.
    pub async fn servers(&self) -> Vec<ServerInfo> {
        let answered = self.poll_peers().await;
        let view = self.0.view.current();
        let is_reachable =
            |address| address == self.address() || answered.iter().any(|(peer, _)| *peer == address);
        let infos = view.servers.iter().map(|server| ServerInfo {
            address: server.address,
            name: server.name.clone(),
            is_reachable: is_reachable(server.address),
            is_leader: self.0.master.get() == Some(server.address) && is_reachable(server.address),
            storage: view.storage.role_of(server).to_owned(),
        });
        infos.collect()
    }

    pub async fn is_reachable(&self, server: IpAddr) -> bool {
        server == self.address() || self.poll(server).await.is_some()
    }

    /// Removes a host and revokes its key. A running server is refused, since it may be needed for the quorum.
    pub async fn remove_host(&self, address: IpAddr) -> Result<HostInfo, ClusterError> {
        self.remove_host_of_kind(address, None).await
    }

    pub(super) async fn remove_host_of_kind(
        &self,
        address: IpAddr,
        kind: Option<HostKind>,
    ) -> Result<HostInfo, ClusterError> {
        let view = self.0.view.current();
        // The server with the embedded stores is left to the leader, whose refusal says that it has the only copy.
        let is_removable_server =
            view.server(address).is_some() && view.storage.embedded_server() != Some(address);
        if is_removable_server && kind != Some(HostKind::Agent) && self.is_reachable(address).await {
            let why = format!("the server {address} is running; stop `tepui server` there first");
            return Err(Reason::Conflict.because(why).into());
        }
        self.call(Call::RemoveHost { address, kind, seen: Some(view.version) }).await
    }

    pub(super) fn announcement(&self) -> Announcement {
        Announcement {
            view: self.0.view.current(),
            master: self.0.master.get(),
            server: self.address(),
            is_leader: self.own_term().is_some(),
        }
    }

    /// Fetches another server's announcement; `None` if it doesn't answer in time.
    pub(super) async fn poll(&self, server: IpAddr) -> Option<Announcement> {
        let request = HttpRequest { timeout: PROBE_TIMEOUT, ..HttpRequest::get(VIEW_PATH) };
        exchange(self.client(), &host_port(server, self.ports().cluster), &request).await.ok()
    }

    /// The other servers.
    pub fn peers(&self) -> Vec<IpAddr> {
        let mut servers = self.0.view.current().addresses();
        servers.retain(|server| *server != self.address());
        servers
    }

    /// The announcements of the other servers that answer.
    pub(super) async fn poll_peers(&self) -> Vec<(IpAddr, Announcement)> {
        let mut polls = JoinSet::new();
        for peer in self.peers() {
            let handle = self.clone();
            polls.spawn(async move { Some((peer, handle.poll(peer).await?)) });
        }
        polls.join_all().await.into_iter().flatten().collect()
    }

    /// This server's term as leader, while its lease holds.
    fn own_term(&self) -> Option<Leading> {
        self.0.leading.borrow().clone().filter(|term| term.lease.holds())
    }

    /// Applies a call in this server's term; none if it doesn't lead.
    pub(super) async fn call_locally(&self, call: Call) -> Option<Result<Value, Refusal>> {
        let (reply, result) = oneshot::channel();
        self.own_term()?.calls.send(PendingCall { call, reply }).await.ok()?;
        result.await.ok()
    }

    /// Sends a call to the leader. It is repeated if the response is lost, which every call tolerates.
    pub(super) async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T, ClusterError> {
        let attempts = async {
            loop {
                if let Some(result) = self.try_call(&call).await {
                    return result;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let value =
            tokio::time::timeout(CALL_TIMEOUT, attempts).await.unwrap_or_else(|_| Err(self.no_leader()))?;
        let why = "the leader's response is invalid; run the same version of tepui on all servers";
        serde_json::from_value(value).map_err(|_| Reason::Unavailable.because(why).into())
    }

    /// Makes one attempt to reach the leader. `None` if there is none, it doesn't answer, or it changes meanwhile.
    async fn try_call(&self, call: &Call) -> Option<Result<Value, Refusal>> {
        if let Some(result) = self.call_locally(call.clone()).await {
            return Some(result);
        }
        let mut leader = self.0.other_leader.subscribe();
        let address = (*leader.borrow_and_update())?;
        let endpoint = host_port(address, self.ports().cluster);
        let request = json_request(CALL_PATH, call);
        tokio::select! {
            result = exchange(self.client(), &endpoint, &request) => result.ok(),
            _ = leader.changed() => None,
        }
    }

    fn no_leader(&self) -> Refusal {
        Reason::Unavailable.because(match self.0.view.current().storage {
            Storage::Embedded { server } => format!(
                "the server {server}, which has the cluster's state, doesn't answer; start it, or run `tepui restore` if \
                 it is lost"
            ),
            Storage::Moving { .. } => "the cluster is moving its state into ZooKeeper; try again in a minute".to_owned(),
            Storage::ZooKeeper { .. } => {
                "the cluster has no leader; check with `tepui status` that a majority of its servers is running. If \
                 they are lost, stop this server and run `tepui recover`".to_owned()
            }
        })
    }
}

//! The upstreams of a gateway that runs inside `tepui server`.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coordination::LeaderDetector;
use http::StatusCode;
use serving::ErrorResponse;

use super::Operators;
use super::routes::ServerName;
use crate::proxy::{Failover, Upstream};

/// How long a request waits for the result of an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// The server that a gateway is a part of. It replaces the flags that name master, Marathon and Chronos.
#[derive(Clone)]
pub struct ClusterServer {
    /// Detects the leading master. Its host runs Marathon and Chronos as well, which forward to their own leaders.
    pub masters: Arc<dyn LeaderDetector>,
    /// Has the revocations until a master answers.
    pub stored_grants: Option<Arc<security::access::AccessRecord>>,
    /// The cluster service behind `/cluster/`.
    pub service: SocketAddr,
    pub marathon_port: u16,
    pub chronos_port: u16,
}

impl fmt::Debug for ClusterServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterServer({})", self.service)
    }
}

impl ClusterServer {
    /// The leading master; 503 if none is elected in time.
    async fn master(&self) -> Result<SocketAddr, ErrorResponse> {
        let mut leader = self.masters.leader();
        let elected =
            async { leader.wait_for(Option::is_some).await.ok()?.as_ref()?.address.to_string().parse().ok() };
        tokio::time::timeout(LEADER_TIMEOUT, elected).await.ok().flatten().ok_or_else(|| {
            let why = "The cluster has no leader; check with `tepui status` that a majority of its servers is running";
            ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why)
        })
    }
}

impl Operators {
    /// Makes a request for the master or a scheduler follow the leader; none outside of `tepui server`.
    pub(super) fn failover(&self, server: ServerName, path: &str) -> Option<Failover> {
        let leader = self.cluster_server.as_ref()?.masters.leader();
        // An unavailable agent is not the result of an election.
        let retries_unavailable = !path.starts_with("/agent/");
        matches!(server, ServerName::Master | ServerName::Marathon | ServerName::Chronos)
            .then_some(Failover { leader, retries_unavailable })
    }

    /// The upstream for a server; none outside of `tepui server`, and for servers that flags name.
    pub(super) async fn cluster_upstream(
        &self,
        server: ServerName,
    ) -> Result<Option<Upstream>, ErrorResponse> {
        let Some(cluster) = &self.cluster_server else { return Ok(None) };
        let address = match server {
            ServerName::Dns | ServerName::Ensemble => return Ok(None),
            ServerName::Cluster => cluster.service,
            ServerName::Master => cluster.master().await?,
            ServerName::Marathon => SocketAddr::new(cluster.master().await?.ip(), cluster.marathon_port),
            ServerName::Chronos => SocketAddr::new(cluster.master().await?.ip(), cluster.chronos_port),
        };
        let tls = self.logins.is_encrypted.then(|| address.ip().to_string());
        Ok(Some(Upstream { address, tls, load: None, options: Default::default(), origin: None }))
    }
}

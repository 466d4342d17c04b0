//! Idle tunnels, which serve the next request of the same client: one that follows a log sends many.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::client::conn::http1::SendRequest;
use locking::lock;
use model::AgentId;
use security::ClientRights;
use serving::server::{ConnectionHandle, RequestBody};
use tokio::time::Instant;

/// Time after which an idle tunnel is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of idle tunnels of an agent. They count towards the agent's limit of tunnels, which other clients may
/// need.
const MAX_IDLE: usize = 16;

/// Sends requests through a tunnel, one after another.
pub type TunnelSender = SendRequest<RequestBody>;

/// Idle tunnels by agent, the most recently used last. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct IdleTunnels(Arc<Mutex<BTreeMap<AgentId, Vec<IdleTunnel>>>>);

#[derive(Debug)]
struct IdleTunnel {
    /// The rights that the agent received when the tunnel was opened.
    rights: ClientRights,
    since: Instant,
    sender: TunnelSender,
}

impl IdleTunnels {
    /// Takes a tunnel for a request with these rights, if there is one.
    pub fn take(&self, agent: &AgentId, rights: &ClientRights) -> Option<TunnelSender> {
        let mut by_agent = lock(&self.0);
        let tunnels = by_agent.get_mut(agent)?;
        let index = tunnels.iter().rposition(|tunnel| tunnel.rights == *rights)?;
        Some(tunnels.remove(index).sender)
    }

    /// Keeps a tunnel for some seconds after its response has been received, or until the server of `client` shuts
    /// down.
    pub fn keep(
        &self,
        agent: AgentId,
        rights: ClientRights,
        mut sender: TunnelSender,
        client: ConnectionHandle,
    ) {
        let idle = self.clone();
        background::spawn(async move {
            if sender.ready().await.is_err() {
                // The tunnel was closed with the response.
                return;
            }
            let since = Instant::now();
            idle.add(agent.clone(), IdleTunnel { rights, since, sender });
            let _ = tokio::time::timeout(IDLE_TIMEOUT, client.server_ends()).await;
            idle.close(&agent, since);
        });
    }

    fn add(&self, agent: AgentId, tunnel: IdleTunnel) {
        let mut by_agent = lock(&self.0);
        let tunnels = by_agent.entry(agent).or_default();
        tunnels.push(tunnel);
        if tunnels.len() > MAX_IDLE {
            tunnels.remove(0);
        }
    }

    /// Closes the tunnel that has been idle since then, unless it was taken.
    fn close(&self, agent: &AgentId, since: Instant) {
        let mut by_agent = lock(&self.0);
        if let Some(tunnels) = by_agent.get_mut(agent) {
            tunnels.retain(|tunnel| tunnel.since != since);
            if tunnels.is_empty() {
                by_agent.remove(agent);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::client::conn::http1;
    use hyper_util::rt::TokioIo;
    use security::Caller;

    use super::*;

    #[tokio::test]
    async fn a_tunnel_serves_only_requests_with_the_same_rights() {
        let (idle, agent) = (IdleTunnels::default(), AgentId::new("S0"));
        let caller = |name: &str| Caller { name: name.to_owned(), ..Caller::default() };
        let rights = ClientRights { authenticated: true, may_write: true, caller: caller("ops") };
        let (near, _far) = tokio::io::duplex(64);
        let (sender, _connection) = http1::handshake(TokioIo::new(near)).await.unwrap();
        let since = Instant::now();
        idle.add(agent.clone(), IdleTunnel { rights: rights.clone(), since, sender });
        for other in [
            ClientRights { authenticated: false, ..rights.clone() },
            ClientRights { may_write: false, ..rights.clone() },
            ClientRights { caller: caller("dev"), ..rights.clone() },
        ] {
            assert!(idle.take(&agent, &other).is_none(), "{other:?}");
        }
        assert!(idle.take(&AgentId::new("S1"), &rights).is_none());
        assert!(idle.take(&agent, &rights).is_some());
        assert!(idle.take(&agent, &rights).is_none(), "it is in use");
        idle.close(&agent, since);
        assert!(lock(&idle.0).is_empty());
    }
}

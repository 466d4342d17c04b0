//! Decides which clients may call `/api/v1/executor`.
//!
//! With `--authenticate_http_executors` a client needs the token of its executor, wherever it is.
//!
//! Without that flag executors have no credentials. In Mesos any client that reaches the agent can then impersonate an
//! executor: read its tasks, and report them as terminated. Here an agent may listen beyond its host because all other
//! routes need credentials or a certificate, so this one must not be open there. An executor always runs on the agent's
//! own host. So a client without a token must be
//!
//! - a process in the host's network. The kernel drops packets from outside that have an address of the host as source;
//! - or a container with an address of its own, which only speaks for the executor in it. Containers in overlay networks
//!   have none that the agent sees. They connect to a socket in their own network, see `sockets`.
//!
//! Requests through the master are refused in any case. Processes on the host can still pose as an executor whose
//! framework and id they know; only tokens keep them apart.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue};
use model::{ContainerId, ExecutorId, FrameworkId};
use network::NetworkManager;
use security::AccessError;
use security::jwt::Key;
use serde_json::Value;
use serving::address::is_own;

use super::tokens::{ExecutorClaims, ExecutorTokens};
use crate::service::random::random;

/// Checks clients of the executor API.
#[derive(Clone)]
pub(crate) struct ExecutorAccess {
    /// Verifies tokens, if clients need one.
    tokens: Option<ExecutorTokens>,
    network: Option<NetworkManager>,
    /// Signs the header [`CONTAINER`]. Each process has another key.
    signer: Option<Key>,
}

/// Header that the agent itself adds to a request whose container it knows.
const CONTAINER: &str = "tepui-container";
/// Name of the container in that header's token.
const CLAIM: &str = "container";

/// The identity of an admitted client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ExecutorIdentity {
    /// Any executor of this host.
    Unknown,
    /// The executor in this container.
    Container(ContainerId),
    /// The executor that the token names.
    Token(ExecutorClaims),
}

impl ExecutorAccess {
    /// `tokens` are given if clients need one.
    pub(crate) fn new(tokens: Option<ExecutorTokens>, network: Option<NetworkManager>) -> ExecutorAccess {
        ExecutorAccess { tokens, network, signer: Key::new(&random::<32>()) }
    }

    /// Adds a signed header that names the container from which a request comes. It replaces any that the client has sent.
    pub(crate) fn identify(&self, headers: &mut HeaderMap, container: &ContainerId) {
        let claims = [(CLAIM.to_owned(), Value::from(container.as_str()))].into_iter().collect();
        let token = self.signer.as_ref().and_then(|key| HeaderValue::from_str(&key.sign(&claims)).ok());
        // Without a valid token the request is refused.
        headers.insert(CONTAINER, token.unwrap_or(HeaderValue::from_static("")));
    }

    /// Reads the name that [`ExecutorAccess::identify`] has added.
    fn identified(&self, token: &HeaderValue) -> Result<ExecutorIdentity, AccessError> {
        let claims = self.signer.as_ref().and_then(|key| key.claims(token.to_str().ok()?).ok());
        let container = claims.and_then(|claims| Some(ContainerId::new(claims.get(CLAIM)?.as_str()?)));
        let refused =
            || AccessError::Forbidden(format!("Only the agent itself may set the header {CONTAINER}"));
        container.map(ExecutorIdentity::Container).ok_or_else(refused)
    }

    /// Identifies a client by its request and address.
    ///
    /// # Errors
    /// 401: it needs a token. 403: it can't be an executor of this agent.
    pub(crate) async fn admit(
        &self,
        headers: &HeaderMap,
        peer: IpAddr,
    ) -> Result<ExecutorIdentity, AccessError> {
        if let Some(tokens) = &self.tokens {
            return tokens.authenticate(headers).map(ExecutorIdentity::Token);
        }
        if let Some(token) = headers.get(CONTAINER) {
            return self.identified(token);
        }
        identify_peer(peer, |address| async move { self.network.as_ref()?.container_at(address).await }).await
    }
}

/// Identifies a client without a token by its address.
async fn identify_peer<F: Future<Output = Option<ContainerId>>>(
    peer: IpAddr,
    container_at: impl FnOnce(IpAddr) -> F,
) -> Result<ExecutorIdentity, AccessError> {
    let peer = peer.to_canonical();
    if is_own(peer) {
        return Ok(ExecutorIdentity::Unknown);
    }
    container_at(peer).await.map(ExecutorIdentity::Container).ok_or_else(|| {
        AccessError::Forbidden(format!(
            "{peer} is neither this agent's host nor one of its containers, so it can't be an executor. \
             Start the agent with --authenticate_http_executors if its executors come through a proxy"
        ))
    })
}

impl ExecutorIdentity {
    /// The container to which the executor in a call must belong, if restricted. An empty id matches no container.
    pub(crate) fn container(&self, framework: &FrameworkId, executor: &ExecutorId) -> Option<ContainerId> {
        match self {
            ExecutorIdentity::Unknown => None,
            ExecutorIdentity::Container(container) => Some(container.clone()),
            ExecutorIdentity::Token(claims) => {
                Some(match claims.refuse(framework.as_str(), executor.as_str()) {
                    None => claims.container(),
                    Some(_) => ContainerId::new(""),
                })
            }
        }
    }

    /// The reason to refuse a call in the name of another executor.
    pub(crate) fn refusal(&self, framework: &FrameworkId, executor: &ExecutorId) -> String {
        match self {
            ExecutorIdentity::Token(claims) => claims
                .refuse(framework.as_str(), executor.as_str())
                .unwrap_or_else(|| claims.refuse_container()),
            _ => format!("This is not the container of the executor {executor} of the framework {framework}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    /// Identifies a client on a host with one container, `c` at 203.0.113.7.
    async fn admit(address: &str) -> Result<ExecutorIdentity, AccessError> {
        let container_at =
            |address| async move { (address == IpAddr::from([203, 0, 113, 7])).then(|| "c".into()) };
        identify_peer(address.parse().unwrap(), container_at).await
    }

    #[tokio::test]
    async fn executor_socket_identity_cannot_be_forged() {
        let access = ExecutorAccess::new(None, None);
        let admit = async |headers: &HeaderMap| access.admit(headers, [127, 0, 0, 1].into()).await;
        // A client can't name another one.
        let mut headers =
            HeaderMap::from_iter([(HeaderName::from_static(CONTAINER), HeaderValue::from_static("other"))]);
        assert!(matches!(admit(&headers).await, Err(AccessError::Forbidden(_))));
        access.identify(&mut headers, &"own".into());
        assert_eq!(admit(&headers).await, Ok(ExecutorIdentity::Container("own".into())));
        let another_process = ExecutorAccess::new(None, None);
        assert!(another_process.admit(&headers, [127, 0, 0, 1].into()).await.is_err());
    }

    #[tokio::test]
    async fn without_tokens_only_local_callers_are_accepted() {
        for local_address in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            assert_eq!(admit(local_address).await, Ok(ExecutorIdentity::Unknown), "{local_address}");
        }
        for inside in ["203.0.113.7", "::ffff:203.0.113.7"] {
            assert_eq!(admit(inside).await, Ok(ExecutorIdentity::Container("c".into())), "{inside}");
        }
        // The client of a tunnel has the address 0.0.0.0.
        for other in ["203.0.113.8", "2001:db8::1", "0.0.0.0"] {
            let refused = admit(other).await;
            assert!(
                matches!(&refused, Err(AccessError::Forbidden(why)) if why.contains(other)),
                "{refused:?}"
            );
        }
    }
}

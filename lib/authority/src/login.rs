//! The side of users: redeems a token for a JWT, and finds a gateway with it.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use coordination::HostPort;
use http_client::HttpClient;
use serde::{Deserialize, Serialize};

use crate::client::Servers;
use crate::messages::{LOGIN_PATH, LoginRequest};
use crate::{ClusterError, ClusterView, GATEWAY_PORT, JoinToken, TokenKind, files, random_secret};

/// Time for finding out why no gateway has answered.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const PUBLIC_GATEWAY_HINT: &str =
    "A server listens only on its --ip, unless it has --public_gateway";

#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    pub name: String,
    pub jwt: String,
    /// Expiry of the JWT as Unix time in seconds.
    pub until: u64,
    pub view: ClusterView,
}

/// Hides the JWT.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({}, …)", self.name)
    }
}

/// Logs in at one of the token's addresses. The CA certificate is written to `ca_file` once it matches the token's
/// fingerprint.
pub async fn login(token: &JoinToken, ca_file: &Path) -> Result<Login, ClusterError> {
    token.require_kind(TokenKind::User)?;
    let mut servers = Servers::of_cluster(token.endpoints());
    let ca = servers.fetch_ca(&token.fingerprint).await;
    let remedy = format!(
        "add --server=HOST[:PORT]; it must lead to the gateway, by default port {GATEWAY_PORT} plus any --port_offset. \
         {PUBLIC_GATEWAY_HINT}"
    );
    let ca = ca.map_err(|error| error.suggest_address(&remedy))?;
    files::replace(ca_file, &ca, files::PUBLIC)?;
    let request = LoginRequest { secret: token.secret.clone(), attempt: random_secret()? };
    servers.post(ca_file, LOGIN_PATH, &request).await
}

/// Returns a gateway that answers, preferably one that knows a leader, and its view. `client` trusts the CA in `ca_file`.
pub async fn find_gateway(
    addresses: Vec<HostPort>,
    client: &HttpClient,
    ca_file: &Path,
) -> Result<(HostPort, ClusterView), ClusterError> {
    let mut servers = Servers::of_cluster(addresses);
    let outcome = servers.fetch_view(client).await;
    // A failed handshake doesn't say whether the CA or a clock is wrong.
    if matches!(outcome, Err(ClusterError::Unreachable { .. }))
        && let Some(fingerprint) = crate::fingerprints(&files::read(ca_file)?).into_iter().next()
        && let Ok(Err(cause)) = tokio::time::timeout(DIAGNOSIS_TIMEOUT, servers.fetch_ca(&fingerprint)).await
    {
        return Err(cause);
    }
    outcome
}

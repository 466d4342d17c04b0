//! The side of users: redeems a token for a JWT, and finds a gateway with it.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use authority::{files, random_secret};
use sdk::http::{HttpClient, HttpRequest};
use serde::{Deserialize, Serialize};

use super::client::{CONTACT_TIMEOUT, Servers, exchange};
use crate::messages::{LOGIN_PATH, LoginRequest, USER_VIEW_PATH};
use crate::{ClusterError, ClusterView, GATEWAY_PORT, JoinToken, TokenKind, host_port};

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

/// Logs in at `port` of the token's servers: that of the gateway or of the cluster service. The CA certificate is
/// written to `ca_file` once it matches the token's fingerprint.
pub async fn login(token: &JoinToken, port: u16, ca_file: &Path) -> Result<Login, ClusterError> {
    token.require_kind(TokenKind::User)?;
    let mut servers = Servers { addresses: token.servers.clone(), port };
    files::replace(ca_file, &servers.fetch_ca(&token.fingerprint).await?, files::PUBLIC)?;
    let request = LoginRequest { secret: token.secret.clone(), attempt: random_secret()? };
    servers.post(ca_file, LOGIN_PATH, &request).await
}

/// Returns the first of these servers whose gateway answers, and its view. `client` trusts the CA in `ca_file`.
pub async fn find_gateway(
    addresses: Vec<IpAddr>,
    client: &HttpClient,
    ca_file: &Path,
) -> Result<(IpAddr, ClusterView), ClusterError> {
    let mut servers = Servers { addresses, port: GATEWAY_PORT };
    let fetch = |server| {
        let client = client.clone();
        let request = HttpRequest { timeout: CONTACT_TIMEOUT, ..HttpRequest::get(USER_VIEW_PATH) };
        async move { Ok((server, exchange(&client, &host_port(server, GATEWAY_PORT), &request).await?)) }
    };
    let found = servers.race(fetch).await;
    // A failed handshake doesn't say whether the CA or a clock is wrong.
    if matches!(&found, Err(ClusterError::Unreachable { causes, .. }) if causes.contains("certificate"))
        && let Some(fingerprint) = authority::fingerprint(&files::read(ca_file)?)
    {
        servers.fetch_ca(&fingerprint).await?;
    }
    found
}

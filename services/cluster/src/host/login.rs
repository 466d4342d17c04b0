//! Redeems a user token for a JWT.

use std::fmt;
use std::path::Path;

use authority::{files, random_secret};
use serde::{Deserialize, Serialize};

use super::client::Servers;
use crate::messages::{LOGIN_PATH, LoginRequest};
use crate::{ClusterError, ClusterView, JoinToken, TokenKind};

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

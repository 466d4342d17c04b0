//! CI tokens: `tepui-ci@HOST[:PORT],…/FINGERPRINT.JWT`. One has everything that a command needs to reach a cluster.

use std::fmt;
use std::str::FromStr;

use coordination::HostPort;
use http_client::HttpClient;
use security::expiry::Expiry;
use security::{AuthHeader, ClientTls, jwt};

use crate::client::Servers;
use crate::login::PUBLIC_GATEWAY_HINT;
use crate::token::{PART_LENGTH, without_noise};
use crate::{ClusterError, GATEWAY_PORT, Login, ServerAddress};

const PREFIX: &str = "tepui-ci@";

#[derive(Clone, PartialEq, Eq)]
pub struct CiToken {
    /// The gateways; at least one.
    pub servers: Vec<ServerAddress>,
    /// Hash of the CA's certificate.
    pub fingerprint: String,
    pub jwt: String,
}

/// A cluster that has accepted a [`CiToken`].
#[derive(Debug)]
pub struct CiSession {
    /// The CA certificate in PEM.
    pub ca: String,
    /// The gateway that has answered.
    pub gateway: HostPort,
    pub login: Login,
}

impl CiToken {
    /// The whole token, with its secret.
    pub fn reveal(&self) -> String {
        let servers: Vec<String> = self.servers.iter().map(ServerAddress::to_string).collect();
        format!("{PREFIX}{}/{}.{}", servers.join(","), self.fingerprint, self.jwt)
    }

    pub fn endpoints(&self) -> Vec<HostPort> {
        ServerAddress::endpoints(&self.servers, GATEWAY_PORT)
    }

    /// Fetches the CA certificate, and sends the JWT only to a server of that CA.
    pub async fn connect(&self) -> Result<CiSession, ClusterError> {
        let claims = jwt::unverified_claims(&self.jwt).ok_or(ClusterError::InvalidCiToken)?;
        let header = AuthHeader::bearer(&self.jwt).ok_or(ClusterError::InvalidCiToken)?;
        let mut servers = Servers::of_cluster(self.endpoints());
        let remedy =
            format!("write it into the token as HOST[:PORT], between @ and /. {PUBLIC_GATEWAY_HINT}");
        let ca = servers.fetch_ca(&self.fingerprint).await.map_err(|error| error.suggest_address(&remedy))?;
        let client = HttpClient::secured(Some(ClientTls::for_any_server_of(&ca)?), Some(header));
        let expiry = Expiry::of(&self.jwt, false);
        let fetched = servers.fetch_view(&client).await;
        let (gateway, view) = fetched.map_err(|error| match error.explain_expiry(expiry.as_ref()) {
            ClusterError::Unauthenticated => ClusterError::CiTokenRefused,
            other => other,
        })?;
        let login = Login {
            name: claims.get("sub").and_then(|name| name.as_str()).unwrap_or_default().to_owned(),
            until: claims.get("exp").and_then(serde_json::Value::as_u64).unwrap_or_default(),
            jwt: self.jwt.clone(),
            view,
        };
        Ok(CiSession { ca, gateway, login })
    }
}

/// Hides the JWT.
impl fmt::Debug for CiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CiToken(…)")
    }
}

impl FromStr for CiToken {
    type Err = ClusterError;

    fn from_str(text: &str) -> Result<CiToken, ClusterError> {
        let text = without_noise(text);
        let parse = || {
            let (servers, rest) = text.strip_prefix(PREFIX)?.split_once('/')?;
            let (fingerprint, jwt) = rest.split_once('.').filter(|(hash, _)| hash.len() == PART_LENGTH)?;
            // Only the form of the JWT is checked here: readable claims, and a signature of full length.
            jwt::unverified_claims(jwt)?;
            jwt.rsplit('.').next().filter(|signature| signature.len() == PART_LENGTH)?;
            let servers = ServerAddress::parse_list(servers).ok()?;
            Some(CiToken { servers, fingerprint: fingerprint.to_owned(), jwt: jwt.to_owned() })
        };
        parse().ok_or(ClusterError::InvalidCiToken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_tokens_are_parsed_and_truncated_ones_refused() {
        let jwt = jwt::Key::new(&[7; 32]).unwrap().issue("ci", &Default::default(), 1);
        let servers = ServerAddress::parse_list("cluster.example:443,[::1]:8001,10.0.0.1").unwrap();
        let token = CiToken { servers, fingerprint: "f".repeat(PART_LENGTH), jwt };
        let text = token.reveal();
        assert_eq!(
            format!("\u{feff}\"{}\n {}\"\r\n", &text[..70], &text[70..]).parse::<CiToken>().unwrap(),
            token
        );
        for wrong in ["", &token.jwt, &text[..text.len() - 3], &text.replace("-ci@", "-user@")] {
            assert!(wrong.parse::<CiToken>().is_err(), "{wrong}");
        }
    }
}

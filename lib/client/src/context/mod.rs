//! Contexts: the clusters that a user has logged in to. With one, a command sends all its requests through the
//! cluster's gateways, with the stored credentials.

mod store;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use authority::client::{exchange, json_request};
use authority::rotation::{KEY_CLAIM, Phase, RENEW_LOGIN_PATH, RotatedKey};
use authority::{CiSession, CiToken, ClusterError, ClusterView, ServerAddress};
use coordination::HostPort;
use http_client::HttpClient;
use security::expiry::Expiry;
use security::{AuthHeader, ClientTls, TlsSettings};
use serde::{Deserialize, Serialize};

pub use store::{ContextError, ContextName, ContextStore};

/// The name that selects no context, and thus the default addresses on this host.
pub const LOCAL: &str = "local";
/// The variable with a CI token, which replaces a stored context.
pub const TOKEN_VARIABLE: &str = "TEPUI_TOKEN";

/// The content of `context.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Profile {
    pub user: String,
    /// Expiry of the credentials as Unix time in seconds.
    pub until: u64,
    /// The id of the join token, by which a repeated `tepui login` is recognized. Empty with SSO.
    pub token_id: String,
    pub view: ClusterView,
    /// The server that answered last, unless that was at an external address.
    pub preferred: Option<IpAddr>,
    /// Addresses from the login that are not the servers' own, such as a DNS name or a tunnel.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<ServerAddress>,
}

impl Profile {
    fn port(&self) -> u16 {
        self.view.settings.ports.gateway
    }

    /// The gateways in the order in which they are tried. The store refuses a profile without any.
    pub fn gateways(&self) -> Vec<HostPort> {
        let mut gateways = ServerAddress::endpoints(&self.external, self.port());
        gateways.extend(self.view.endpoints(self.port()));
        let preferred = self.preferred.map(|server| ServerAddress::from(server).or_port(self.port()));
        // `false` sorts first, so the preferred gateway moves to the front.
        gateways.sort_by_key(|gateway| Some(gateway) != preferred.as_ref());
        gateways
    }

    /// Records the gateway that has answered, so that it is tried first next time.
    fn prefer(&mut self, gateway: HostPort) {
        let is_server_address = self.view.endpoints(self.port()).contains(&gateway);
        self.preferred = if is_server_address { gateway.host.parse().ok() } else { None };
        let gateway = ServerAddress::from(gateway);
        // If the gateway is an external address, it moves to the front of those.
        self.external.sort_by_key(|address| *address != gateway);
    }
}

#[derive(Clone, Debug)]
pub struct ClusterContext {
    pub name: ContextName,
    pub profile: Profile,
    dir: PathBuf,
    /// The credentials of a context that has no directory.
    session: Option<Arc<CiSession>>,
}

impl ClusterContext {
    /// The context of a CI token, or of `file:///PATH` with one. Nothing is written to disk.
    pub async fn of_token(text: &str) -> Result<ClusterContext, ClusterError> {
        let token: CiToken = authority::token::read_text(text)?.parse()?;
        let session = token.connect().await?;
        let view = session.login.view.clone();
        let mut profile = Profile {
            user: session.login.name.clone(),
            until: session.login.until,
            token_id: String::new(),
            preferred: None,
            external: view.external_addresses(&token.endpoints(), view.settings.ports.gateway),
            view,
        };
        profile.prefer(session.gateway.clone());
        let name = TOKEN_VARIABLE.parse().expect("the variable's name is valid for a context");
        Ok(ClusterContext { name, profile, dir: PathBuf::new(), session: Some(session.into()) })
    }

    /// The fingerprint of the CA that signs the cluster's certificates.
    pub fn fingerprint(&self) -> Result<String, ContextError> {
        let ca = self.profile.view.keys.bundle().map_or_else(|| self.ca(), Ok)?;
        authority::fingerprints(&ca)
            .into_iter()
            .next()
            .ok_or_else(|| ContextError::Damaged(self.name.clone()))
    }

    /// The expiry of its own credentials.
    pub fn expiry(&self) -> Option<Expiry> {
        Expiry::of(&self.jwt().ok()?, !self.profile.token_id.is_empty())
    }

    /// Saves the view's CA certificates to disk. During a rotation of the token key, also renews the JWT through `client`.
    async fn follow_rotations(&self, client: Option<&HttpClient>) -> Result<(), ContextError> {
        let keys = &self.profile.view.keys;
        if let Some(bundle) = keys.bundle()
            && bundle.trim() != self.ca()?
        {
            store::write(&self.ca_file(), &bundle)?;
        }
        let rotation =
            keys.rotation(RotatedKey::Token).filter(|rotation| rotation.phase != Phase::Distributing);
        let Some((rotation, client)) = rotation.zip(client) else { return Ok(()) };
        let claims = security::jwt::unverified_claims(&self.jwt()?).unwrap_or_default();
        if claims.get(KEY_CLAIM).is_none_or(|key| *key != rotation.id) {
            let jwt: String = exchange(client, &self.gateway(), &json_request(RENEW_LOGIN_PATH, &())).await?;
            store::write(&self.token_file(), &jwt)?;
        }
        Ok(())
    }

    /// The address that stands for all gateways in the requests of [`ClusterContext::client`].
    pub fn gateway(&self) -> HostPort {
        self.profile.gateways().swap_remove(0)
    }

    /// A client for the gateways. `credentials` replace the stored ones.
    pub fn client(&self, credentials: Option<AuthHeader>) -> Result<HttpClient, ContextError> {
        Ok(self.direct_client(credentials)?.via_gateways(self.profile.gateways()))
    }

    /// A client with the context's CA and credentials that sends each request to the given address, not to any gateway.
    fn direct_client(&self, credentials: Option<AuthHeader>) -> Result<HttpClient, ContextError> {
        let damaged = |source| ContextError::Credentials { name: self.name.clone(), source };
        if let Some(session) = &self.session {
            let tls = ClientTls::for_any_server_of(&session.ca).map_err(ClusterError::from)?;
            return Ok(HttpClient::secured(
                Some(tls),
                credentials.or_else(|| AuthHeader::bearer(&session.login.jwt)),
            ));
        }
        let stored =
            || AuthHeader::of_token("token_file", self.token_file()).map_err(|why| damaged(why.into()));
        let credentials = credentials.map_or_else(stored, Ok)?;
        let settings = TlsSettings { ca_file: Some(self.ca_file()), ..TlsSettings::default() };
        let tls = ClientTls::for_any_server(settings).map_err(|why| damaged(why.into()))?;
        Ok(HttpClient::secured(Some(tls), Some(credentials)))
    }

    /// Replaces the external addresses, if this cluster answers at one of the new ones.
    pub async fn set_addresses(&mut self, servers: &[ServerAddress]) -> Result<(), ContextError> {
        let new_gateways = ServerAddress::endpoints(servers, self.profile.port());
        let client = self.direct_client(None)?;
        let (gateway, _) = authority::find_gateway(new_gateways.clone(), &client, &self.ca_file()).await?;
        self.profile.external = self.profile.view.external_addresses(&new_gateways, self.profile.port());
        self.profile.prefer(gateway);
        self.write_profile()
    }

    /// Finds a gateway that answers, and stores the cluster's current servers. Every command does this first, so that
    /// the context outlives the servers that it was created with.
    pub async fn refresh(&mut self, credentials: Option<AuthHeader>) -> Result<(), ContextError> {
        if self.session.is_some() {
            return Ok(());
        }

        let has_other_credentials = credentials.is_some();
        let client = self.direct_client(credentials)?;
        let outcome = authority::find_gateway(self.profile.gateways(), &client, &self.ca_file()).await;
        let remedy = format!("run `tepui context use {} --server=HOST[:PORT]`", self.name);
        let expiry = if has_other_credentials { None } else { self.expiry() };
        let outcome = outcome.map_err(|error| error.suggest_address(&remedy).explain_expiry(expiry.as_ref()));
        let (gateway, view) = outcome.map_err(|error| ContextError::Refresh {
            name: self.name.clone(),
            has_other_credentials,
            source: Box::new(error),
        })?;

        let mut profile = self.profile.clone();
        profile.prefer(gateway);
        if view.is_newer_than(&profile.view) && !view.servers.is_empty() {
            profile.view = view;
        }
        if profile != self.profile {
            self.profile = profile;
            // A read-only home directory must not fail the command.
            if let Err(error) = self.write_profile() {
                tracing::debug!("failed to update the context: {}", model::error_chain(&error));
            }
        }

        // Only the context's stored JWT may be renewed, not credentials from a flag.
        let renewal_client = (!has_other_credentials).then_some(&client);
        if let Err(error) = Box::pin(self.follow_rotations(renewal_client)).await {
            tracing::warn!(
                "failed to move this context to the cluster's new key: {}",
                model::error_chain(&error)
            );
        }
        Ok(())
    }
}

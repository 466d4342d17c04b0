//! Contexts: the clusters that a user has logged in to. With one, a command sends all its requests through the
//! cluster's gateways, with the stored credentials.

mod store;

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::Context as _;
use cluster::{ClusterView, GATEWAY_PORT};
use coordination::HostPort;
use http_client::HttpClient;
use security::{AuthHeader, ClientTls, TlsSettings};
use serde::{Deserialize, Serialize};

pub use store::{ContextError, ContextName, ContextStore};

/// The name that selects no context, and thus the default addresses on this host.
pub const LOCAL: &str = "local";

/// The content of `context.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Profile {
    pub user: String,
    /// Expiry of the credentials as Unix time in seconds.
    pub until: u64,
    /// The id of the join token, by which a repeated `tepui login` is recognized. Empty with SSO.
    pub token_id: String,
    pub view: ClusterView,
    /// The server that answered last.
    pub preferred: Option<IpAddr>,
}

impl Profile {
    /// The servers in the order in which they are tried.
    pub fn servers(&self) -> Vec<IpAddr> {
        let mut servers = self.view.addresses();
        servers.sort_by_key(|server| Some(*server) != self.preferred);
        servers
    }
}

#[derive(Clone, Debug)]
pub struct ClusterContext {
    pub name: ContextName,
    pub profile: Profile,
    dir: PathBuf,
}

impl ClusterContext {
    /// The address that stands for all gateways in the requests of [`ClusterContext::client`].
    pub fn gateway(&self) -> HostPort {
        self.gateways().swap_remove(0)
    }

    /// Never empty: the store refuses a profile without servers.
    fn gateways(&self) -> Vec<HostPort> {
        let gateway = |server: IpAddr| HostPort { host: server.to_string(), port: GATEWAY_PORT };
        self.profile.servers().into_iter().map(gateway).collect()
    }

    /// A client for the gateways. `credentials` replace the stored ones.
    pub fn client(&self, credentials: Option<AuthHeader>) -> anyhow::Result<HttpClient> {
        Ok(self.direct_client(credentials)?.via_gateways(self.gateways()))
    }

    fn direct_client(&self, credentials: Option<AuthHeader>) -> anyhow::Result<HttpClient> {
        let damaged = || ContextError::Damaged(self.name.clone());
        let stored = || AuthHeader::of_token("token_file", self.token_file()).with_context(damaged);
        let credentials = credentials.map_or_else(stored, Ok)?;
        let settings = TlsSettings { ca_file: Some(self.ca_file()), ..TlsSettings::default() };
        let tls = ClientTls::load(settings).with_context(damaged)?;
        Ok(HttpClient::secured(Some(tls.servers_only()), Some(credentials)))
    }

    /// Finds a gateway that answers, and stores the cluster's current servers. Every command does this first, so that
    /// the context outlives the servers that it was created with.
    pub async fn refresh(&mut self, credentials: Option<AuthHeader>) -> anyhow::Result<()> {
        let source = if credentials.is_some() { " with --credential or --token_file" } else { "" };
        let client = self.direct_client(credentials)?;
        let found = cluster::find_gateway(self.profile.servers(), &client, &self.ca_file()).await;
        let (server, view) = found.with_context(|| format!("context '{}'{source}", self.name))?;
        let mut profile = Profile { preferred: Some(server), ..self.profile.clone() };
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
        Ok(())
    }
}

//! Contexts: the clusters that a user has logged in to. With one, a command sends all its requests through the
//! cluster's gateways, with the stored credentials.

mod store;

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::Context as _;
use cluster::{ClusterView, GATEWAY_PORT};
use coordination::HostPort;
use sdk::http::HttpClient;
use security::{AuthHeader, ClientTls, TlsSettings};
use serde::{Deserialize, Serialize};
use serving::address::is_own;

use crate::context::{CommandError, failed, usage};
use crate::flags::Flags;

pub use store::{ContextError, ContextName, ContextStore};

/// The name that selects no context, and thus the default addresses on this host.
pub const LOCAL: &str = "local";
/// Flags that name the servers of a cluster. A command that is given one doesn't use the current context.
const ADDRESS_FLAGS: [&str; 3] = ["master", "marathon", "chronos"];

model::flags! {
    pub struct ContextFlag {
        /// Cluster to use, from `tepui context list`; local for none. Default: the current context, unless a server's
        /// address is given.
        context: Option<String>,
    }
}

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
    /// The context that a command uses, if any.
    pub fn select(flags: &Flags) -> Result<Option<ClusterContext>, CommandError> {
        let ContextFlag { context } = flags.typed();
        let name = match (context.trimmed(), bypassing_address(flags)) {
            (Some(LOCAL), _) | (None, Some(_)) => return Ok(None),
            (Some(_), Some(address)) => {
                return Err(usage(format!("--context and {address} both name a cluster; give only one")));
            }
            (Some(_), None) => context.parse(str::parse)?,
            // Without a home directory there is no current context.
            (None, None) => ContextStore::open().map_or(Ok(None), |store| store.current()).map_err(failed)?,
        };
        name.map(|name| ContextStore::open()?.read(&name)).transpose().map_err(failed)
    }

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

/// The address of a server, from a flag or a variable.
struct GivenAddress {
    /// The flag or variable.
    source: String,
    value: String,
}

/// Variables count even if the command lacks their flag. Otherwise `TEPUI_MASTER` would send `tepui ps` to one cluster
/// and `tepui app list` to another.
fn given_addresses(flags: &Flags) -> Vec<GivenAddress> {
    let find = |flag: &str| {
        let variable = |prefix: &str| {
            let source = format!("{prefix}_{}", flag.to_uppercase());
            Some(GivenAddress {
                value: std::env::var(&source).ok().filter(|value| !value.is_empty())?,
                source,
            })
        };
        let variable = variable("TEPUI").or_else(|| variable("MESOS"));
        match flags.values.given(flag) {
            Some(value) if variable.as_ref().is_none_or(|variable| variable.value != value) => {
                Some(GivenAddress { source: format!("--{flag}"), value: value.to_owned() })
            }
            _ => variable,
        }
    };
    ADDRESS_FLAGS.into_iter().filter_map(find).collect()
}

/// The flag or variable because of which a command doesn't use the current context, if there is one.
pub fn bypassing_address(flags: &Flags) -> Option<String> {
    let address = given_addresses(flags).into_iter().next().map(|address| address.source);
    address.or_else(|| flags.values.given("work_dir").map(|_| "--work_dir".to_owned()))
}

/// The flag or variable that names a server on another host, if there is one.
pub fn remote_address_source(flags: &Flags) -> Option<String> {
    let remote = given_addresses(flags).into_iter().find(|address| !names_this_host(&address.value));
    remote.map(|address| address.source)
}

/// Whether a list of `host:port`, or a URL with one, includes this host. Names are not resolved.
fn names_this_host(addresses: &str) -> bool {
    let mut servers =
        addresses.split(['/', '@', ',']).filter_map(|part| part.trim().parse::<HostPort>().ok());
    servers.any(|server| {
        server.host == "localhost"
            || server.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || is_own(ip))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_are_recognized() {
        for local in ["127.0.0.2:5050", "http://localhost:8080/", "zk://me:pw@zk1:2181,[::1]:2181/tepui"] {
            assert!(names_this_host(local), "{local}");
        }
        for remote in ["m1.example:5050", "zk://localhost.example:2181/127.0.0.1", ""] {
            assert!(!names_this_host(remote), "{remote}");
        }
    }
}

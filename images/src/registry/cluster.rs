//! The registry of the cluster's own servers. Its name never goes to DNS, a proxy or a mirror, and its images are private.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;

use super::clients::client_builder;
use super::error::RegistryError;
use super::host::RegistryHost;
use crate::limits::Limits;

/// The registry in the names of the images that the servers keep.
pub const CLUSTER_REGISTRY: &str = "tepui.internal";
/// Short, because the next server has the same images.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How a host reaches the servers.
pub trait ClusterServers: Debug + Send + Sync {
    /// Their current addresses, in order of preference.
    fn addresses(&self) -> Vec<SocketAddr>;
    /// The host's current certificate and the cluster's CA; none for plain HTTP on the loopback interface.
    fn tls(&self) -> std::io::Result<Option<Arc<rustls::ClientConfig>>>;
}

/// One host for each server; at least one.
pub(super) fn hosts(
    servers: Option<&dyn ClusterServers>,
    limits: &Limits,
) -> Result<Vec<RegistryHost>, RegistryError> {
    let registry = || CLUSTER_REGISTRY.to_owned();
    let servers = servers.ok_or(RegistryError::NoCluster)?;
    let addresses = servers.addresses();
    if addresses.is_empty() {
        return Err(RegistryError::NoCluster);
    }

    let tls = servers.tls().map_err(|error| RegistryError::Certificate {
        registry: registry(),
        path: "this host's certificate".into(),
        why: error.to_string(),
    })?;
    let builder = client_builder(limits).no_proxy().connect_timeout(CONNECT_TIMEOUT);
    let is_plain = tls.is_none();
    let client = match tls {
        Some(tls) => builder.tls_backend_preconfigured(Arc::unwrap_or_clone(tls)).build(),
        None => builder.tls_certs_only([]).build(),
    };
    let client =
        client.map_err(|source| RegistryError::Client { registry: registry(), source: Arc::new(source) })?;

    let host = |address: SocketAddr| {
        let path = if is_plain { format!("http://{address}/") } else { format!("https://{address}/hosts/") };
        let base = Url::parse(&path).map_err(|_| RegistryError::Url { registry: registry(), path })?;
        Ok(RegistryHost {
            is_redirected: false,
            registry: registry(),
            base,
            allows_http: is_plain,
            token_services: Vec::new(),
            loopback: false,
            listed: false,
            cluster_client: Some(client.clone()),
        })
    };
    addresses.into_iter().map(host).collect()
}

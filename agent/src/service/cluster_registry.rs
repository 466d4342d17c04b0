//! Tells the image store of an agent how to reach the servers' registry.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use images::ClusterServers;
use security::{ClientTls, TlsSettings};

use crate::config::Config;

#[derive(Debug)]
struct Servers {
    list: network::ServerList,
    tls: Option<TlsSettings>,
}

/// The registry of `tepui dev`, over plain HTTP, or else the cluster's servers over TLS. `None` if the agent has neither.
pub(super) fn servers(config: &Config) -> Option<Arc<dyn ClusterServers>> {
    Some(Arc::new(match config.local_registry {
        Some(address) => Servers { list: network::ServerList::new(vec![address]), tls: None },
        None => Servers { list: config.networks.servers.clone(), tls: Some(config.tls.clone()?) },
    }))
}

impl ClusterServers for Servers {
    fn addresses(&self) -> Vec<SocketAddr> {
        self.list.get()
    }

    /// Reads the TLS files again for each pull, since certificates are renewed. `None` means plain HTTP.
    fn tls(&self) -> io::Result<Option<Arc<rustls::ClientConfig>>> {
        let tls = self.tls.clone().map(ClientTls::for_any_server).transpose();
        Ok(tls.map_err(|error| io::Error::other(model::error_chain(&error)))?.map(|tls| tls.config()))
    }
}

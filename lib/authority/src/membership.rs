//! `cluster.json`: this host's address and its copy of the view. Writing the file completes a join.

use std::net::IpAddr;

use coordination::HostPort;
use http_client::HttpClient;
use security::tls::{CA_FILE, CERT_FILE, KEY_FILE};
use security::{AuthHeader, ClientTls, TlsSettings};
use serde::{Deserialize, Serialize};

use crate::{ClusterError, ClusterView, HostKind, JoinToken, KeyFile, Layout, Names, ServerAddress, files};

#[derive(Serialize, Deserialize)]
struct Stored {
    address: IpAddr,
    kind: HostKind,
    #[serde(with = "crate::guarded_view")]
    view: ClusterView,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    external: Vec<ServerAddress>,
}

/// A host that has joined a cluster.
#[derive(Clone, Debug)]
pub struct Membership {
    pub layout: Layout,
    pub address: IpAddr,
    pub kind: HostKind,
    /// The cached view, which may be outdated.
    pub view: ClusterView,
    /// Addresses from `--join`, for an agent that can't reach the servers' own.
    pub external: Vec<ServerAddress>,
    /// Whether the call that returned it has created, joined or restored the cluster.
    pub is_new: bool,
}

impl Membership {
    /// Reads the work directory without contacting a server; none if the host has not joined.
    pub fn read(layout: &Layout) -> Result<Option<Membership>, ClusterError> {
        let stored = files::read_json(&layout.membership())?;
        Ok(stored.map(|Stored { address, kind, view, external }| Membership {
            layout: layout.clone(),
            address,
            kind,
            view,
            external,
            is_new: false,
        }))
    }

    /// As [`Membership::read`], but fails if the directory belongs to another kind of host.
    pub fn reopen(layout: &Layout, kind: HostKind) -> Result<Option<Membership>, ClusterError> {
        let Some(member) = Membership::read(layout)? else { return Ok(None) };
        if member.kind != kind {
            let role = if member.is_server() { "server" } else { "agent" };
            return Err(ClusterError::OtherRole { dir: layout.root().to_owned(), role });
        }
        Ok(Some(member))
    }

    /// Parses the `--join` of a host that has joined. The token is no longer needed, so its file may be gone.
    pub fn spare_token(&self, join: Option<&str>) -> Result<Option<JoinToken>, ClusterError> {
        match join.and_then(|text| JoinToken::read(text).ok()) {
            Some(token) if !self.has_ca(&token.fingerprint)? => {
                Err(ClusterError::OtherCluster(self.layout.root().to_owned()))
            }
            token => Ok(token),
        }
    }

    /// Whether this is the fingerprint of a current or retired CA of the cluster.
    pub fn has_ca(&self, fingerprint: &str) -> Result<bool, ClusterError> {
        let trusted = crate::fingerprints(&files::read(&self.layout.tls().join(CA_FILE))?);
        Ok(trusted.iter().chain(&self.view.keys.retired).any(|known| known == fingerprint))
    }

    /// Makes this host trust the CAs in its view.
    pub fn write_authorities(&self) -> Result<(), ClusterError> {
        let Some(bundle) = self.view.keys.bundle() else { return Ok(()) };
        let path = self.layout.tls().join(CA_FILE);
        let _lock = files::lock(&self.layout.tls())?;
        if files::read_optional(&path)?.as_ref() != Some(&bundle) {
            files::replace(&path, &bundle, files::PUBLIC)?;
        }
        Ok(())
    }

    /// Writes the trusted CAs, on an agent the servers to renew from, and last `cluster.json`, which completes a join.
    pub fn write(&self) -> Result<(), ClusterError> {
        self.write_authorities()?;
        if !self.is_server() {
            crate::member::set_servers(&self.layout.tls(), &Names::from(self.address), &self.endpoints())?;
        }
        let stored = Stored {
            address: self.address,
            kind: self.kind,
            view: self.view.clone(),
            external: self.external.clone(),
        };
        Ok(files::replace_json(&self.layout.membership(), &stored)?)
    }

    /// The addresses of the cluster service, in order of preference.
    pub fn endpoints(&self) -> Vec<HostPort> {
        let port = self.view.settings.ports.cluster;
        [ServerAddress::endpoints(&self.external, port), self.view.endpoints(port)].concat()
    }

    pub fn is_server(&self) -> bool {
        self.kind == HostKind::Server
    }

    /// The fingerprint of the CA that signs.
    pub fn fingerprint(&self) -> Result<String, ClusterError> {
        let path = self.layout.tls().join(CA_FILE);
        let fingerprint = crate::fingerprints(&files::read(&path)?).into_iter().next();
        Ok(fingerprint.ok_or_else(|| files::invalid(&path, "expected a certificate"))?)
    }

    /// A client that presents this host's certificate and accepts only servers. On a server its requests have the
    /// rights of servers, except for those that it forwards.
    pub fn client(&self) -> Result<HttpClient, ClusterError> {
        let file = |name| Some(self.layout.tls().join(name));
        let settings = TlsSettings {
            cert: file(CERT_FILE),
            key: file(KEY_FILE),
            ca_file: file(CA_FILE),
            ..TlsSettings::default()
        };
        let key = self.layout.key(KeyFile::Jwt);
        let header =
            self.is_server().then(|| AuthHeader::of_server_key("jwt_secret_key", key)).transpose()?;
        Ok(HttpClient::secured(Some(ClientTls::for_any_server(settings)?), header))
    }
}

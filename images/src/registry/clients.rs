//! HTTP clients, one for each combination of trust rules, and which registries support TLS.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, OnceLock};

use locking::lock;
use reqwest::{Client, ClientBuilder, Url, redirect};

use super::certificates::{CertificateFiles, Certificates};
use super::error::RegistryError;
use super::guard::GuardedResolver;
use super::host::RegistryHost;
use super::verifier;
use crate::fence::Fence;
use crate::limits::Limits;

/// HTTP clients for all registries of one store.
pub(super) struct Clients {
    pub(super) certificates: CertificateFiles,
    pub(super) fence: Option<Fence>,
    /// For registries with certificates of their own, by name and whether the host is the registry itself.
    own_clients: Mutex<HashMap<(String, bool), (Certificates, Client)>>,
    /// For all other registries.
    shared_clients: Mutex<HashMap<Rules, Client>>,
    /// `http` or `https`, as detected for registries that may be used without TLS.
    schemes: Mutex<HashMap<String, &'static str>>,
}

/// The rules that a client enforces.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Rules {
    uses_proxy: bool,
    /// False for other hosts that a remote registry redirects to.
    allows_loopback: bool,
    verifies_certificates: bool,
}

impl Clients {
    pub(super) fn new(certificates: CertificateFiles, fence: Option<Fence>) -> Self {
        Self {
            certificates,
            fence,
            own_clients: Mutex::default(),
            shared_clients: Mutex::default(),
            schemes: Mutex::default(),
        }
    }

    /// The client whose rules apply to the URL.
    pub(super) fn of(
        &self,
        limits: &Limits,
        peer: &RegistryHost,
        url: &Url,
    ) -> Result<Client, RegistryError> {
        let is_own_host = peer.is_own_host(url);
        if is_own_host && let Some(client) = &peer.cluster_client {
            return Ok(client.clone());
        }

        let rules = Rules {
            uses_proxy: !peer.loopback,
            allows_loopback: peer.loopback || is_own_host,
            verifies_certificates: !(peer.allows_http && is_own_host),
        };
        let builder = || {
            let resolver =
                GuardedResolver { loopback_allowed: rules.allows_loopback, fence: self.fence.clone() };
            let builder = client_builder(limits).dns_resolver(resolver);
            if rules.uses_proxy { builder } else { builder.no_proxy() }
        };

        // Like Docker, ignore the registry's certificate files if certificates aren't verified.
        if rules.verifies_certificates {
            let certificates = self.certificates.read(&peer.registry)?;
            if !certificates.is_empty() {
                return self.with_certificates(builder(), peer, is_own_host, certificates);
            }
        }

        let mut clients = lock(&self.shared_clients);
        if let Some(client) = clients.get(&rules) {
            return Ok(client.clone());
        }

        let builder = if rules.verifies_certificates {
            builder().tls_backend_preconfigured(verifier::config())
        } else {
            builder().tls_danger_accept_invalid_certs(true)
        };
        Ok(clients.entry(rules).or_insert(build(builder, peer)?).clone())
    }

    /// The client for a registry with certificates of its own; replaced when these have changed.
    fn with_certificates(
        &self,
        builder: ClientBuilder,
        peer: &RegistryHost,
        is_own_host: bool,
        certificates: Certificates,
    ) -> Result<Client, RegistryError> {
        let key = (peer.registry.clone(), is_own_host);
        let mut clients = lock(&self.own_clients);
        if let Some((_, client)) = clients.get(&key).filter(|(previous, _)| *previous == certificates) {
            return Ok(client.clone());
        }
        let tls = certificates.config(is_own_host).map_err(|error| RegistryError::Certificate {
            registry: peer.registry.clone(),
            path: self.certificates.dir.join(&peer.registry),
            why: error.to_string(),
        })?;
        let client = build(builder.tls_backend_preconfigured(tls), peer)?;
        clients.insert(key, (certificates, client.clone()));
        Ok(client)
    }

    /// The registry's base URL, with `http` or `https`. For a registry that may be used without TLS, TLS is tried
    /// first, as in Docker: being on the list is no reason to send credentials in plain text.
    pub(super) async fn base(&self, limits: &Limits, peer: &RegistryHost) -> Url {
        if let Some(url) = self.detected_url(peer) {
            return url;
        }
        let has_one_scheme = !peer.allows_http || peer.base.scheme() == "http";
        if has_one_scheme || self.supports_tls(limits, peer).await {
            peer.base.clone()
        } else {
            with_scheme(&peer.base, "http")
        }
    }

    /// Whether the registry responds over TLS, with any certificate. A positive result is remembered.
    pub(super) async fn supports_tls(&self, limits: &Limits, peer: &RegistryHost) -> bool {
        let url = with_scheme(&peer.base, "https").join("v2/").ok();
        let Some((url, client)) = url.and_then(|url| Some((url.clone(), self.of(limits, peer, &url).ok()?)))
        else {
            return false;
        };
        // A plain HTTP server may take the TLS handshake for an incomplete request and wait for its end.
        let response = tokio::time::timeout(limits.connect_timeout, client.get(url).send()).await;
        let is_supported = matches!(response, Ok(Ok(_)));
        if is_supported {
            self.remember(peer, "https");
        }
        is_supported
    }

    /// Remembers the scheme of a registry that may be used without TLS.
    pub(super) fn remember(&self, peer: &RegistryHost, scheme: &'static str) {
        let mut schemes = lock(&self.schemes);
        schemes.insert(peer.registry.clone(), scheme);
    }

    /// The base URL with the remembered scheme, if there is one.
    fn detected_url(&self, peer: &RegistryHost) -> Option<Url> {
        // The same host may allow HTTP as a mirror, but not as the registry in an image's name.
        if !peer.allows_http {
            return None;
        }
        let schemes = lock(&self.schemes);
        schemes.get(&peer.registry).map(|scheme| with_scheme(&peer.base, scheme))
    }
}

/// The settings of all clients. They follow no redirects, because the callers check each target first.
pub(crate) fn client_builder(limits: &Limits) -> ClientBuilder {
    Client::builder()
        .user_agent(concat!("tepui/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .referer(false)
        .connect_timeout(limits.connect_timeout)
}

fn build(builder: ClientBuilder, peer: &RegistryHost) -> Result<Client, RegistryError> {
    builder
        .build()
        .map_err(|source| RegistryError::Client { registry: peer.registry.clone(), source: Arc::new(source) })
}

fn with_scheme(base: &Url, scheme: &str) -> Url {
    let (_, rest) = base.as_str().split_once(':').unwrap_or_default();
    // Can't fail: only the scheme of a valid URL changes.
    Url::parse(&format!("{scheme}:{rest}")).unwrap_or_else(|_| base.clone())
}

/// Whether the host is that of a proxy set in the environment, which may be on this machine.
pub(super) fn is_proxy(host: &str) -> bool {
    static PROXIES: OnceLock<BTreeSet<String>> = OnceLock::new();
    let proxies = PROXIES.get_or_init(|| {
        let names = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];
        names.iter().filter_map(|name| proxy_host(&std::env::var(name).ok()?)).collect()
    });
    proxies.contains(&host.to_ascii_lowercase())
}

/// Host and port of the proxy that the environment sets for a URL, without credentials.
pub(super) fn proxy_for(url: &Url) -> Option<String> {
    let proxies = hyper_util::client::proxy::matcher::Matcher::from_env();
    Some(proxies.intercept(&url.as_str().parse().ok()?)?.uri().authority()?.to_string())
}

/// The host in a proxy's address; the scheme is optional.
fn proxy_host(address: &str) -> Option<String> {
    let url = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    Url::parse(&url).ok()?.host_str().map(str::to_ascii_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::host::TrustedHosts;

    #[test]
    fn a_detected_scheme_applies_only_where_http_is_allowed() {
        let name = "r.example:5000";
        let trust = TrustedHosts { insecure: vec![name.to_owned()], ..TrustedHosts::default() };
        let mirror = RegistryHost::new(name, &trust).unwrap();
        let registry = RegistryHost::new(name, &TrustedHosts::default()).unwrap();
        let clients = Clients::new(CertificateFiles { dir: "/none".into(), authorities: None }, None);
        clients.remember(&mirror, "http");
        assert_eq!(clients.detected_url(&mirror).unwrap().scheme(), "http");
        assert_eq!(clients.detected_url(&registry), None);
    }

    #[test]
    fn addresses_of_proxies_and_registries_are_read() {
        for (address, host) in [
            ("http://localhost:3128", Some("localhost")),
            ("Proxy.example:3128", Some("proxy.example")),
            ("socks5h://u:p@proxy.example", Some("proxy.example")),
            ("", None),
        ] {
            assert_eq!(proxy_host(address).as_deref(), host, "{address}");
        }
        let base = Url::parse("https://r.example/").unwrap();
        assert_eq!(with_scheme(&base, "http").as_str(), "http://r.example/");
        let port = Url::parse("http://r.example:5000/").unwrap();
        assert_eq!(with_scheme(&port, "https").as_str(), "https://r.example:5000/");
    }
}

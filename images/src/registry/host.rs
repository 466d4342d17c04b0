//! A registry as a server on the network, and which URLs it may refer to.

use reqwest::Url;

use super::clients;
use super::error::RegistryError;
use super::guard;

/// The operator's settings for registries.
#[derive(Debug, Clone, Default)]
pub(crate) struct TrustedHosts {
    /// Registries for which any certificate is accepted, and plain HTTP if they have no TLS.
    pub(crate) insecure: Vec<String>,
    /// Registries and the hosts of their token services.
    pub(crate) token_services: Vec<(String, String)>,
}

/// A registry as an HTTP server, and its trust rules.
#[derive(Debug, Clone)]
pub(crate) struct RegistryHost {
    /// Host with optional port, as in the image's name.
    pub(super) registry: String,
    /// Base URL with the scheme that is tried first.
    pub(super) base: Url,
    /// Whether TLS is optional: the registry is on the loopback or listed by the operator.
    pub(super) allows_http: bool,
    /// Other hosts that may receive its credentials.
    pub(super) token_services: Vec<String>,
    pub(super) loopback: bool,
    /// Whether the operator has listed it as insecure.
    pub(super) listed: bool,
    /// For a server of the cluster: the client with this host's certificate.
    pub(super) cluster_client: Option<reqwest::Client>,
    /// Whether the requests are for a registry on another host, to which this one has redirected.
    pub(super) is_redirected: bool,
}

impl RegistryHost {
    pub(crate) fn new(registry: &str, trust: &TrustedHosts) -> Result<Self, RegistryError> {
        if registry == super::CLUSTER_REGISTRY {
            return Err(RegistryError::NoCluster);
        }

        let refuse = || RegistryError::Url { registry: registry.into(), path: "/v2/".into() };
        let listed = |host: &str| {
            trust
                .insecure
                .iter()
                // Docker accepts URLs in this list, too.
                .map(|entry| {
                    entry.split_once("://").map_or(entry.as_str(), |(_, rest)| rest).trim_end_matches('/')
                })
                .any(|entry| entry.eq_ignore_ascii_case(registry) || entry.eq_ignore_ascii_case(host))
        };

        let url_with_scheme =
            |scheme: &str| Url::parse(&format!("{scheme}://{registry}/")).map_err(|_| refuse());
        let base = url_with_scheme("https")?;
        let host = base.host_str().ok_or_else(refuse)?;
        let (loopback, listed) = (guard::is_loopback_host(host), listed(host));
        // A registry on the loopback is tried with plain HTTP first, unless the operator has listed it as insecure.
        let base = if loopback && !listed { url_with_scheme("http")? } else { base };

        let registry_services = trust
            .token_services
            .iter()
            .filter(|(service_registry, _)| service_registry.eq_ignore_ascii_case(registry));
        let token_services = registry_services.map(|(_, host)| host.to_ascii_lowercase()).collect();

        Ok(Self {
            registry: registry.to_owned(),
            base,
            allows_http: loopback || listed,
            token_services,
            loopback,
            listed,
            cluster_client: None,
            is_redirected: false,
        })
    }

    /// The rules for requests on behalf of a redirect's target. Another host can't send them back to this one for a
    /// token, since they lack its client certificate.
    pub(super) fn redirected_to(&self, target: &Url) -> RegistryHost {
        RegistryHost { is_redirected: !self.is_own_host(target), ..self.clone() }
    }

    pub(super) fn is_own_host(&self, url: &Url) -> bool {
        !self.is_redirected && url.host_str() == self.base.host_str()
    }

    /// Checks a URL before connecting; names are checked again when they resolve. Content with a known digest may come
    /// without TLS, because some registries redirect to such storage.
    pub(super) fn check(&self, url: &Url, has_digest: bool) -> Result<(), RegistryError> {
        let host = url.host_str().unwrap_or_default();
        let is_own = self.is_own_host(url);
        if guard::ip_literal(host).is_some_and(guard::is_forbidden) {
            return Err(refused(self, url, "link-local and metadata addresses are blocked"));
        }
        if !is_own && !self.loopback && (guard::is_loopback_host(host) || clients::is_proxy(host)) {
            return Err(refused(self, url, "a remote registry must not redirect to this machine"));
        }
        match url.scheme() {
            "https" => Ok(()),
            "http" if self.allows_http || (has_digest && !is_own) => Ok(()),
            _ => Err(refused(self, url, "only HTTPS is followed, except for layers")),
        }
    }
}

pub(super) fn refused(peer: &RegistryHost, url: &Url, why: &'static str) -> RegistryError {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    let to = format!("{}://{}{port}", url.scheme(), url.host_str().unwrap_or_default());
    RegistryError::Refused { registry: peer.registry.clone(), to, why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_for_loopback_and_insecure_registries() {
        let insecure =
            vec!["r.example:5000".to_owned(), "http://lan.example/".to_owned(), "127.0.0.1:5001".to_owned()];
        let listed = TrustedHosts { insecure, ..TrustedHosts::default() };
        let facts = |registry: &str| {
            let host = RegistryHost::new(registry, &listed).unwrap();
            (host.base.scheme().to_owned(), host.allows_http)
        };
        for registry in ["127.0.0.1:5000", "[::1]:5000", "localhost:5000"] {
            assert_eq!(facts(registry), ("http".into(), true), "{registry}");
        }
        for registry in ["r.example:5000", "lan.example:1234", "127.0.0.1:5001"] {
            assert_eq!(facts(registry), ("https".into(), true), "{registry}");
        }
        for registry in ["r.example", "ghcr.io"] {
            assert_eq!(facts(registry), ("https".into(), false), "{registry}");
        }
    }

    #[test]
    fn addresses_are_checked_before_connecting() {
        let none = TrustedHosts::default();
        let remote = RegistryHost::new("r.example", &none).unwrap();
        let plain = RegistryHost::new("127.0.0.1:5000", &none).unwrap();
        let check =
            |host: &RegistryHost, url: &str, digest| host.check(&Url::parse(url).unwrap(), digest).is_ok();
        assert!(check(&remote, "https://cdn.example/x", false));
        assert!(check(&plain, "http://127.0.0.1:6000/x", false));
        assert!(check(&remote, "http://cdn.example/x", true), "the digest protects it");
        assert!(!check(&remote, "http://cdn.example/x", false));
        assert!(!check(&remote, "http://r.example/x", true), "the registry itself has TLS");
        for bad in [
            "https://169.254.169.254/",
            "https://127.0.0.1/",
            "https://localhost:5051/",
            "https://[::1]/",
            "https://[::ffff:169.254.169.254]/",
            "file:///etc/shadow",
            "https://0x7f.1/",
            "http://127.0.0.1/",
        ] {
            assert!(!check(&remote, bad, true), "{bad} was taken");
        }
        assert!(!check(&plain, "http://169.254.169.254/latest/meta-data", true));
    }

    #[test]
    fn requests_for_a_redirect_target_get_no_trust_of_the_registry() {
        let vendor = RegistryHost::new("r.example", &TrustedHosts::default()).unwrap();
        let url = |text| Url::parse(text).unwrap();
        let realm = url("https://r.example/token");

        assert!(!vendor.redirected_to(&url("https://other.example/v2/")).is_own_host(&realm));
        assert!(vendor.redirected_to(&url("https://r.example:5000/v2/")).is_own_host(&realm));
    }
}

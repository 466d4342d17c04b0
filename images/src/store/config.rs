//! Configuration of an image store.

use std::path::PathBuf;
use std::sync::Arc;

use crate::limits::Limits;
use crate::reference::{DEFAULT_REGISTRY, ImageName, NameError};
use crate::registry::{CERTS_DIR, ClusterServers, DockerConfig, Mirrors};
use crate::signature::ImagePolicy;

/// Configuration of an image store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Directory of the store, created if missing. No other user may write to it.
    pub root: PathBuf,
    /// Credentials for registries.
    pub docker_config: Option<DockerConfig>,
    /// Registry of names that have none: `host[:port]`, or a URL as in Mesos' `--docker_registry`. One with `http://`
    /// counts as listed in `insecure_registries`. An absolute path is a directory of archives that replaces registries.
    pub default_registry: String,
    /// Registries (`host[:port]`) that may be used without TLS, besides those on the loopback.
    pub insecure_registries: Vec<String>,
    /// A PEM file with CA certificates for certificates of registries, besides those that the host trusts.
    pub registry_ca_file: Option<PathBuf>,
    /// Docker's directory with certificates for single registries.
    pub registry_certs_dir: PathBuf,
    /// Mirrors that are tried before the registries themselves.
    pub mirrors: Mirrors,
    /// The servers behind `tepui.internal`. The caller decides who may pull which of their repositories.
    pub cluster: Option<Arc<dyn ClusterServers>>,
    /// Registries (`host[:port]`) and the hosts of their token services that may receive their credentials, if these
    /// are not the registries' own hosts: (`registry.example.com`, `gitlab.example.com`).
    pub token_services: Vec<(String, String)>,
    /// Directories that must contain local images; none to allow any place.
    pub local_dirs: Option<Vec<PathBuf>>,
    /// Which images may be pulled, and who must have signed them; none to allow all.
    pub policy: Option<ImagePolicy>,
    /// Limits of one pull.
    pub limits: Limits,
}

impl StoreConfig {
    /// A store at `root` with default settings.
    pub fn at(root: impl Into<PathBuf>) -> Self {
        Self {
            root: root.into(),
            docker_config: None,
            default_registry: DEFAULT_REGISTRY.into(),
            insecure_registries: Vec::new(),
            registry_ca_file: None,
            registry_certs_dir: CERTS_DIR.into(),
            mirrors: Mirrors::default(),
            cluster: None,
            token_services: Vec::new(),
            local_dirs: None,
            policy: None,
            limits: Limits::default(),
        }
    }

    /// Parses an image name with this configuration's default registry.
    pub fn name(&self, text: &str) -> Result<ImageName, NameError> {
        ImageName::parse(text, &self.clone().with_plain_default().default_registry)
    }

    /// The directory of archives, if the default registry is one.
    pub(crate) fn archive_dir(&self) -> Option<PathBuf> {
        self.default_registry.starts_with('/').then(|| PathBuf::from(&self.default_registry))
    }

    /// Reduces the default registry to a host if it is a URL. A directory leaves Docker Hub.
    pub(crate) fn with_plain_default(mut self) -> Self {
        let configured = std::mem::take(&mut self.default_registry);
        let (scheme, rest) = configured.split_once("://").unwrap_or(("", &configured));
        let host = rest.trim_end_matches('/').to_ascii_lowercase();
        if scheme == "http" {
            self.insecure_registries.push(host.clone());
        }
        self.default_registry =
            if host.is_empty() || host.starts_with('/') { DEFAULT_REGISTRY.into() } else { host };
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_registry_may_be_a_url() {
        let plain = |given: &str| {
            let config = StoreConfig { default_registry: given.into(), ..StoreConfig::at("/nonexistent") };
            let config = config.with_plain_default();
            (config.default_registry, config.insecure_registries)
        };
        assert_eq!(plain("https://registry-1.docker.io"), (DEFAULT_REGISTRY.into(), vec![]));
        assert_eq!(
            plain("http://R.example:5000/"),
            ("r.example:5000".into(), vec!["r.example:5000".to_owned()])
        );
        assert_eq!(plain("r.example"), ("r.example".into(), vec![]));
        assert_eq!(plain("/images"), (DEFAULT_REGISTRY.into(), vec![]));
        assert_eq!(plain(""), (DEFAULT_REGISTRY.into(), vec![]));
    }
}

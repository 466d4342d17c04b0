//! Reads certificates that an operator provides for registries: CA certificates for all of them, and Docker's
//! directories for single ones.
//!
//! ```text
//! /etc/docker/certs.d/registry.example:5000/ca.crt        CA certificates: all *.crt files
//!                                           client.cert   client certificate, with its key beside it
//!                                           client.key
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::error::RegistryError;
use super::verifier;

/// Docker's directory of certificates.
pub(crate) const CERTS_DIR: &str = "/etc/docker/certs.d";

/// Where to find certificates for registries.
#[derive(Debug, Clone)]
pub(crate) struct CertificateFiles {
    /// [`CERTS_DIR`], except in tests.
    pub(crate) dir: PathBuf,
    /// CA certificates for all registries.
    pub(crate) authorities: Option<PathBuf>,
}

/// Certificates for one registry.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Certificates {
    pub(super) authorities: Vec<CertificateDer<'static>>,
    /// Client certificate with its chain, and its key.
    client: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

impl CertificateFiles {
    /// Reads the certificates for a registry. This happens for each request, so new ones need no restart.
    pub(super) fn read(&self, registry: &str) -> Result<Certificates, RegistryError> {
        let failed = |path: &Path, why: &dyn std::fmt::Display| RegistryError::Certificate {
            registry: registry.to_owned(),
            path: path.to_owned(),
            why: why.to_string(),
        };
        let read_certificates = |path: &Path| {
            let text = fs::read(path).map_err(|error| failed(path, &error))?;
            let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
            let chain = chain.map_err(|error| failed(path, &error))?;
            if chain.is_empty() {
                Err(failed(path, &"it has no certificate in PEM format"))
            } else {
                Ok(chain)
            }
        };

        let mut certificates = Certificates::default();
        if let Some(path) = &self.authorities {
            certificates.authorities = read_certificates(path)?;
        }

        // Host names may be written in upper case.
        let dir = self.dir.join(registry.to_ascii_lowercase());
        let mut files: Vec<PathBuf> = match fs::read_dir(&dir) {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
            // Docker may have created its directory for root only.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) =>
            {
                Vec::new()
            }
            Err(error) => return Err(failed(&dir, &error)),
        };
        files.sort();

        for path in files {
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("crt") => certificates.authorities.extend(read_certificates(&path)?),
                Some("cert") if certificates.client.is_none() => {
                    let key_path = path.with_extension("key");
                    let private_key = fs::read(&key_path).map_err(|error| failed(&key_path, &error))?;
                    let private_key = PrivateKeyDer::from_pem_slice(&private_key)
                        .map_err(|error| failed(&key_path, &error))?;
                    certificates.client = Some((read_certificates(&path)?, private_key));
                }
                _ => {}
            }
        }
        Ok(certificates)
    }
}

impl Certificates {
    /// Whether there are no certificates besides those that the host trusts.
    pub(super) fn is_empty(&self) -> bool {
        self.authorities.is_empty() && self.client.is_none()
    }

    /// TLS configuration with these certificates. The client certificate is sent only to the registry itself.
    pub(super) fn config(&self, is_own_host: bool) -> Result<ClientConfig, rustls::Error> {
        let builder = verifier::config_builder(&self.authorities);
        match &self.client {
            Some((chain, key)) if is_own_host => {
                builder.with_client_auth_cert(chain.clone(), key.clone_key())
            }
            _ => Ok(builder.with_no_client_auth()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_certificate_files_are_reported() {
        let place = tempfile::tempdir().unwrap();
        let files = CertificateFiles { dir: place.path().to_owned(), authorities: None };
        assert!(files.read("r.example:5000").unwrap().is_empty());
        let dir = place.path().join("r.example:5000");
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("README"), "for people").unwrap();
        assert!(files.read("R.example:5000").unwrap().is_empty());
        let refused = |name: &str| {
            fs::write(dir.join(name), "no PEM").unwrap();
            let why = files.read("r.example:5000").unwrap_err().to_string();
            fs::remove_file(dir.join(name)).unwrap();
            why
        };
        assert!(refused("ca.crt").contains("r.example:5000/ca.crt"));
        assert!(refused("client.cert").contains("client.key"));
        let missing = CertificateFiles { authorities: Some(dir.join("none.pem")), ..files.clone() };
        assert!(missing.read("other").unwrap_err().to_string().contains("none.pem"));
    }
}

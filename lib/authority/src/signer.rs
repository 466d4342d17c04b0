//! The two kinds of private keys: the CA's, which signs certificates, and a host's, which signs its requests.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, SanType};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use security::tls::{FIRST_ADDRESS_URI, HOST_URI, KEY_FILE, SERVER_NAME, SERVER_URI};
use serde::{Deserialize, Serialize};

use crate::certificates::{self, Names, PublicKey};
use crate::{CaError, files};

/// A key and its certificate, in PEM.
pub struct KeyAndCertificate {
    pub key: String,
    pub certificate: String,
}

/// The holder of a host certificate.
#[derive(Debug)]
pub struct Subject<'a> {
    pub names: &'a Names,
    pub key: &'a PublicKey,
    /// Whether the certificate gets the marker of a cluster's servers.
    pub is_server: bool,
}

/// What identifies a host of a cluster, whatever its address is. The master binds an agent's id to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostIdentity {
    /// The hash of the key with which the host joined.
    pub id: String,
    /// Identifies the host in records that are older than host ids.
    pub first_address: IpAddr,
}

/// Starts the line with the CA's name in the key file of a rotated CA.
const NAME_PREFIX: &str = "Subject: ";
const CERTIFICATE_START: &str = "-----BEGIN CERTIFICATE-----";
/// Number of rotations that a host or context can miss.
const MAX_CROSS_CERTIFICATES: usize = 3;

/// The key of a CA.
pub struct Signer {
    key: KeyPair,
    name: String,
    /// In PEM: this key, certified by the previous one, and so on. They follow each issued certificate, so that clients
    /// which know only an earlier CA accept it. They give the earlier keys no trust.
    cross_certificates: Vec<String>,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Signer(…)")
    }
}

impl Signer {
    /// Creates a new CA.
    pub fn generate(now: u64) -> Result<KeyAndCertificate, CaError> {
        let key = certificates::new_key()?;
        Ok(KeyAndCertificate { certificate: certificates::self_signed(&key, now)?, key: key.serialize_pem() })
    }

    pub fn read(path: &Path) -> Result<Signer, CaError> {
        let key = certificates::read_key(path)?;
        Ok(Signer { name: certificates::authority_name(&key), key, cross_certificates: Vec::new() })
    }

    /// Returns a new CA certificate for the key in this file, which is created if it is missing.
    pub fn self_sign(path: &Path, now: u64) -> Result<String, CaError> {
        certificates::self_signed(&certificates::read_or_create_key(path)?, now)
    }

    /// Parses a key file. That of a rotated CA also has a line with its name, and cross-certificates after the key.
    pub fn from_pem(text: &str) -> Result<Signer, CaError> {
        let key = KeyPair::from_pem(text)?;
        let name = text.lines().find_map(|line| line.strip_prefix(NAME_PREFIX));
        let name = name.map_or_else(|| certificates::authority_name(&key), str::to_owned);
        let chain = text.split(CERTIFICATE_START).skip(1).map(|rest| format!("{CERTIFICATE_START}{rest}"));
        Ok(Signer { key, name, cross_certificates: chain.collect() })
    }

    /// Creates the CA that replaces this one. It keeps the name, since self-issued certificates don't count against the
    /// first CA's path length of zero (RFC 5280).
    pub fn successor(&self, now: u64) -> Result<KeyAndCertificate, CaError> {
        let key = certificates::new_key()?;
        let params = || {
            let mut params = certificates::authority_params(&self.name, now)?;
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.use_authority_key_identifier_extension = true;
            Ok::<_, CaError>(params)
        };
        let cross_certificate = params()?.signed_by(&key, &self.issuer(now)?)?.pem();
        let earlier: String =
            self.cross_certificates.iter().take(MAX_CROSS_CERTIFICATES - 1).cloned().collect();
        Ok(KeyAndCertificate {
            certificate: params()?.self_signed(&key)?.pem(),
            key: format!("{NAME_PREFIX}{}\n{}{cross_certificate}{earlier}", self.name, key.serialize_pem()),
        })
    }

    fn issuer(&self, now: u64) -> Result<rcgen::Issuer<'_, &KeyPair>, CaError> {
        Ok(rcgen::Issuer::new(certificates::authority_params(&self.name, now)?, &self.key))
    }

    /// Issues a host's certificate for TLS servers and clients, in PEM. `lifetime` is in seconds.
    pub fn issue(&self, subject: &Subject<'_>, now: u64, lifetime: u64) -> Result<String, CaError> {
        self.issue_with_identity(subject, None, now, lifetime)
    }

    /// As [`Signer::issue`], with the identity of a cluster's host.
    pub fn issue_with_identity(
        &self,
        subject: &Subject<'_>,
        identity: Option<&HostIdentity>,
        now: u64,
        lifetime: u64,
    ) -> Result<String, CaError> {
        let mut params = certificates::leaf_params(subject.names, now, lifetime)?;
        if let Some(HostIdentity { id, first_address }) = identity {
            for uri in [format!("{HOST_URI}{id}"), format!("{FIRST_ADDRESS_URI}{first_address}")] {
                params.subject_alt_names.push(SanType::URI(uri.as_str().try_into()?));
            }
        }
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        if subject.is_server {
            params.subject_alt_names.push(SanType::URI(SERVER_URI.try_into()?));
            params.subject_alt_names.push(SanType::DnsName(SERVER_NAME.try_into()?));
        }
        self.sign(&params, subject.key, now)
    }

    /// Creates a key with a certificate that is valid only for TLS servers, so it authenticates no host.
    pub fn issue_for_ingress(
        &self,
        names: &Names,
        now: u64,
        lifetime: u64,
    ) -> Result<KeyAndCertificate, CaError> {
        let key = certificates::new_key()?;
        let certificate =
            self.sign(&certificates::leaf_params(names, now, lifetime)?, &PublicKey::of(&key), now)?;
        Ok(KeyAndCertificate { key: key.serialize_pem(), certificate })
    }

    /// Certifies `key`. Returns the certificate followed by the CA's cross-certificates, in PEM.
    fn sign(&self, params: &CertificateParams, key: &PublicKey, now: u64) -> Result<String, CaError> {
        Ok(params.signed_by(&key.raw(), &self.issuer(now)?)?.pem() + &self.cross_certificates.concat())
    }
}

/// The key in a host's `--ssl_dir`.
pub struct HostKey(pub(crate) KeyPair);

impl fmt::Debug for HostKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostKey(…)")
    }
}

impl HostKey {
    pub fn generate() -> Result<HostKey, CaError> {
        certificates::new_key().map(HostKey)
    }

    /// Generates a key, which replaces the one in the directory.
    pub fn create(dir: &Path) -> Result<HostKey, CaError> {
        let key = HostKey::generate()?;
        files::replace(&dir.join(KEY_FILE), &key.0.serialize_pem(), files::PRIVATE)?;
        Ok(key)
    }

    pub fn read(dir: &Path) -> Result<HostKey, CaError> {
        certificates::read_key(&dir.join(KEY_FILE)).map(HostKey)
    }

    pub fn read_or_create(dir: &Path) -> Result<HostKey, CaError> {
        certificates::read_or_create_key(&dir.join(KEY_FILE)).map(HostKey)
    }

    pub fn public(&self) -> PublicKey {
        PublicKey::of(&self.0)
    }

    pub fn sign(&self, message: &str) -> Result<String, CaError> {
        certificates::sign(&self.0, message)
    }
}

/// The key of a host certificate, if this CA has issued it for this address and it is valid at `now`.
pub fn certified_key(ca: &str, certificate: &str, address: IpAddr, now: u64) -> Option<PublicKey> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).ok()?).ok()?;
    let provider = Arc::new(x509::crypto_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().ok()?;
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?;
    verifier.verify_client_cert(&der, &[], UnixTime::since_unix_epoch(Duration::from_secs(now))).ok()?;
    let parsed = ParsedCertificate::try_from(&der).ok()?;
    rustls::client::verify_server_name(&parsed, &address.into()).ok()?;
    PublicKey::of_public_key_info(&parsed.subject_public_key_info())
}

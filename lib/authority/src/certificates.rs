//! Keys, names and certificates. All keys are ECDSA P-256.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber, SignatureAlgorithm,
    SigningKey as _,
};
use ring::digest::{SHA256, digest};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, DnsName};
use security::tls::Validity;
use serde::{Deserialize, Serialize};

use crate::{CaError, files};

/// Lifetime of the authority's own certificate in seconds.
const AUTHORITY_LIFETIME: u64 = 20 * 365 * 86_400;
/// Maximum backdating of a certificate in seconds, to tolerate clock skew.
const MAX_BACKDATING: u64 = 3600;
const MAX_NAMES: usize = 32;
/// A member's first name is also used as a file name.
const MAX_NAME_LENGTH: usize = 200;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidName {
    #[error("a certificate has 1 to {MAX_NAMES} addresses and host names")]
    Count,
    #[error(
        "'{}' is neither an IP address nor a host name of up to {MAX_NAME_LENGTH} characters; give it without a port",
        .0.escape_debug()
    )]
    Malformed(String),
}

/// The addresses and host names of a member, at least one. The first one identifies it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Names(Vec<String>);

impl TryFrom<Vec<String>> for Names {
    type Error = InvalidName;

    /// Each argument may be a comma-separated list of names.
    fn try_from(words: Vec<String>) -> Result<Names, InvalidName> {
        let mut names = Vec::new();
        for word in words.iter().flat_map(|word| word.split(',')).filter(|word| !word.trim().is_empty()) {
            let name = canonical_name(word)?;
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if !(1..=MAX_NAMES).contains(&names.len()) {
            return Err(InvalidName::Count);
        }
        Ok(Names(names))
    }
}

impl From<IpAddr> for Names {
    fn from(address: IpAddr) -> Names {
        Names(vec![address.to_canonical().to_string()])
    }
}

impl Names {
    pub fn first(&self) -> &str {
        &self.0[0]
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|listed| listed == name)
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Normalizes an IP address or host name.
pub fn canonical_name(text: &str) -> Result<String, InvalidName> {
    let text = text.trim();
    if let Ok(address) = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(address.to_canonical().to_string());
    }
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if name.len() > MAX_NAME_LENGTH || DnsName::try_from(name.as_str()).is_err() {
        return Err(InvalidName::Malformed(text.to_owned()));
    }
    Ok(name)
}

/// SHA-256 in URL-safe Base64, which can be used in file names.
pub fn hash(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, bytes))
}

pub fn random<const N: usize>() -> Result<[u8; N], CaError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|_| CaError::Random)?;
    Ok(bytes)
}

/// The secret of a token: 256 random bits in URL-safe Base64.
pub fn random_secret() -> Result<String, CaError> {
    Ok(URL_SAFE_NO_PAD.encode(random::<32>()?))
}

/// The hash of a CA's certificate; none unless the PEM text has exactly one section.
pub fn fingerprint(pem: &str) -> Option<String> {
    // Other PEM parsers may accept a section that ours skips as invalid.
    if pem.matches("-----BEGIN").count() != 1 {
        return None;
    }
    fingerprints(pem).pop()
}

/// The hashes of the certificates in a PEM text.
pub fn fingerprints(pem: &str) -> Vec<String> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().map(|der| hash(&der)).collect()
}

/// The validity of the first certificate in a PEM text.
pub fn validity(pem: &str) -> Option<Validity> {
    Validity::of(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)
}

/// Whether a certificate should be renewed: after a third of its lifetime, or if it isn't valid yet, because it was
/// issued while the clock was ahead.
pub(crate) fn is_due_at(validity: Validity, now: u64) -> bool {
    !(validity.from..validity.from + (validity.until - validity.from) / 3).contains(&now)
}

pub(crate) fn new_key() -> Result<KeyPair, CaError> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
}

pub(crate) fn read_key(path: &Path) -> Result<KeyPair, CaError> {
    let key = KeyPair::from_pem(&files::read(path)?).ok();
    key.filter(|key| key.algorithm() == &PKCS_ECDSA_P256_SHA256)
        .ok_or_else(|| files::invalid(path, "this is not a key that `tepui ca` has created"))
}

/// Reads a key, generating it first if the file doesn't exist.
pub(crate) fn read_or_create_key(path: &Path) -> Result<KeyPair, CaError> {
    if files::read_optional(path)?.is_none() {
        files::replace(path, &new_key()?.serialize_pem(), files::PRIVATE)?;
    }
    read_key(path)
}

/// A public key, in Base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey(pub String);

impl PublicKey {
    pub(crate) fn of(key: &KeyPair) -> PublicKey {
        PublicKey(URL_SAFE_NO_PAD.encode(key.der_bytes()))
    }

    /// The key in a `SubjectPublicKeyInfo`.
    pub(crate) fn of_public_key_info(info: &[u8]) -> Option<PublicKey> {
        x509::p256_point(info).map(|point| PublicKey(URL_SAFE_NO_PAD.encode(point)))
    }

    /// The key in the form that `rcgen` takes.
    pub(crate) fn raw(&self) -> impl PublicKeyData {
        RawKey(self.bytes())
    }

    /// The key's entry in lists of revoked keys.
    pub fn hash(&self) -> String {
        security::tls::key_hash(&self.raw().subject_public_key_info())
    }

    /// Returns an empty, and therefore invalid, key if the text is not valid Base64.
    fn bytes(&self) -> Vec<u8> {
        URL_SAFE_NO_PAD.decode(&self.0).unwrap_or_default()
    }

    /// Whether the holder of the private key has signed the message.
    pub fn has_signed(&self, message: &str, signature: &str) -> bool {
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, self.bytes());
        URL_SAFE_NO_PAD.decode(signature).is_ok_and(|bytes| key.verify(message.as_bytes(), &bytes).is_ok())
    }
}

pub(crate) fn sign(key: &KeyPair, message: &str) -> Result<String, CaError> {
    Ok(URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes())?))
}

struct RawKey(Vec<u8>);

impl PublicKeyData for RawKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Sets the common name, a random serial number and the period.
fn describe(params: &mut CertificateParams, name: &str, period: Validity) -> Result<(), CaError> {
    let time = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    // RFC 5280: a common name has at most 64 characters. Only the alternative names are verified.
    let name: String = name.chars().take(64).collect();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(SerialNumber::from_slice(&random::<16>()?));
    (params.not_before, params.not_after) = (time(period.from), time(period.until));
    Ok(())
}

/// The CA's name is derived from its first key, so that it differs between clusters.
pub(crate) fn authority_name(key: &KeyPair) -> String {
    format!("tepui ca {}", &hash(key.der_bytes())[..12])
}

/// The content of a CA's certificate. Its path length of 0 allows no intermediate CAs.
pub(crate) fn authority_params(name: &str, now: u64) -> Result<CertificateParams, CaError> {
    let mut params = CertificateParams::default();
    let period = Validity { from: now.saturating_sub(MAX_BACKDATING), until: now + AUTHORITY_LIFETIME };
    describe(&mut params, name, period)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// Creates the authority's own certificate, in PEM.
pub(crate) fn self_signed(key: &KeyPair, now: u64) -> Result<String, CaError> {
    Ok(authority_params(&authority_name(key), now)?.self_signed(key)?.pem())
}

/// The content of a certificate for TLS servers. `lifetime` is in seconds.
pub(crate) fn leaf_params(names: &Names, now: u64, lifetime: u64) -> Result<CertificateParams, CaError> {
    let mut params = CertificateParams::new(names.0.clone())?;
    let from = now.saturating_sub((lifetime / 10).min(MAX_BACKDATING));
    describe(&mut params, names.first(), Validity { from, until: now + lifetime })?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

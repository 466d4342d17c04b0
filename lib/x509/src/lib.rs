//! Reads fields of X.509 certificates and public keys, without verifying them. This is separate from `security`
//! because the keeper, which has no async runtime, needs [`unverified_client`].

#![forbid(unsafe_code)]

mod unverified;

use std::ops::RangeInclusive;

use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc5912::{ID_EC_PUBLIC_KEY, SECP_256_R_1};
use x509_cert::ext::pkix::AuthorityKeyIdentifier;
use x509_cert::spki::SubjectPublicKeyInfoRef;

pub use unverified::unverified_client;

/// The cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, and the alternative needs a far longer C build"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The `Raw` profile accepts serial numbers that are longer than RFC 5280 allows, as TLS libraries do.
#[derive(Debug)]
pub struct Certificate(CertificateInner<Raw>);

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Certificate> {
        CertificateInner::from_der(der).ok().map(Certificate)
    }

    /// The validity period in Unix seconds; none if it ends before it begins.
    pub fn validity(&self) -> Option<RangeInclusive<u64>> {
        let validity = self.0.tbs_certificate().validity();
        let from = validity.not_before.to_unix_duration().as_secs();
        let until = validity.not_after.to_unix_duration().as_secs();
        (from <= until).then_some(from..=until)
    }

    /// The serial number as it is encoded, with a leading zero if its top bit is set.
    pub fn serial_number(&self) -> &[u8] {
        self.0.tbs_certificate().serial_number().as_bytes()
    }

    pub fn authority_key_id(&self) -> Option<Vec<u8>> {
        let (_, extension) = self.0.tbs_certificate().get_extension::<AuthorityKeyIdentifier>().ok()??;
        Some(extension.key_identifier?.as_bytes().to_vec())
    }
}

/// The uncompressed point in a `SubjectPublicKeyInfo`; none unless the key is ECDSA P-256.
pub fn p256_point(der: &[u8]) -> Option<[u8; 65]> {
    let info = SubjectPublicKeyInfoRef::from_der(der).ok()?;
    info.algorithm.assert_oids(ID_EC_PUBLIC_KEY, SECP_256_R_1).ok()?;
    info.subject_public_key.as_bytes()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair, PublicKeyData as _, date_time_ymd};

    use super::*;

    #[test]
    fn certificate_fields_are_read() {
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(1970, 1, 2);
        params.not_after = date_time_ymd(2100, 1, 1);
        params.serial_number = Some(vec![0x80; 24].into());
        params.use_authority_key_identifier_extension = true;
        params.key_identifier_method = KeyIdMethod::PreSpecified(b"key".to_vec());
        let signed = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let certificate = Certificate::parse(signed.der()).unwrap();
        assert_eq!(certificate.validity(), Some(86_400..=4_102_444_800));
        assert_eq!(certificate.serial_number(), [&[0][..], &[0x80; 24]].concat());
        assert_eq!(certificate.authority_key_id().unwrap(), b"key");
        assert!(Certificate::parse(&signed.der()[..100]).is_none());
    }

    #[test]
    fn ec_point_is_extracted_only_from_p256_keys() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        assert_eq!(p256_point(&key.subject_public_key_info()).unwrap(), key.der_bytes());
        let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        assert_eq!(p256_point(&other.subject_public_key_info()), None);
    }
}

//! Public keys as `cosign generate-key-pair` writes them: ECDSA P-256 in PEM.

use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject as _;

/// An uncompressed point on P-256.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct PublicKey([u8; 65]);

impl PublicKey {
    /// Parses all keys of a file. The error never repeats the text, which may be a private key.
    pub(super) fn parse_all(text: &str) -> Result<Vec<PublicKey>, &'static str> {
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let pem = lines.join("\n");
        let mut keys = Vec::new();
        for der in SubjectPublicKeyInfoDer::pem_slice_iter(pem.as_bytes()) {
            let der = der.map_err(|_| "it is not valid PEM")?;
            let point = x509::p256_point(&der);
            keys.push(PublicKey(point.ok_or("only ECDSA P-256 keys, cosign's default, are supported")?));
        }
        if keys.is_empty() {
            return Err("it has no PEM block PUBLIC KEY; use the .pub file of `cosign generate-key-pair`");
        }
        Ok(keys)
    }

    pub(super) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &self.0).verify(message, signature).is_ok()
    }
}

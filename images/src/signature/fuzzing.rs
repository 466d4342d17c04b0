//! Entry points for the fuzz targets of policies, keys and signatures.

use super::format::Signature;
use super::key::PublicKey;
use super::rules::Rules;
use crate::digest::Digest;
use crate::reference::ImageName;

/// Reads the bytes as a policy and as a key file. The prefix that is found for an image must be one of its name.
pub fn policy(bytes: &[u8]) {
    let Ok(text) = plain_text::decode(bytes) else { return };
    let _ = PublicKey::parse_all(&text);
    let Ok(rules) = Rules::parse(&text) else { return };
    for name in ["busybox", "registry.example/shop/web:v2", "[::1]:5000/a/b", "oci:/srv/image"] {
        let name: ImageName = name.parse().expect("the name is valid");
        if let (Some(prefix), _) = rules.find(&name) {
            let written = name.to_string();
            let rest = written.strip_prefix(prefix);
            assert!(rest.is_some_and(|rest| rest.starts_with(['/', ':'])), "{prefix} matches {name}");
        }
    }
}

/// Reads the bytes as a bundle, as a stored signature, and as a simple signing payload. Returns the payloads that a key
/// in the PEM text has signed for the digest.
pub fn signed_payloads(bytes: &[u8], digest: &Digest, pem: &str) -> Vec<String> {
    let keys = PublicKey::parse_all(pem).expect("the key is valid");
    let candidates = [
        Signature::from_bundle(bytes),
        serde_json::from_slice(bytes).ok(),
        Some(Signature::from_simple_signing(bytes, "")),
    ];
    let mut accepted = Vec::new();
    for signature in candidates.into_iter().flatten() {
        assert_eq!(serde_json::from_slice::<Signature>(&signature.encode()).ok().as_ref(), Some(&signature));
        if signature.is_about(std::slice::from_ref(digest)) && signature.is_by(&keys) {
            accepted.push(signature.payload);
        }
    }
    accepted
}

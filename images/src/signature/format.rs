//! Parses cosign's two signature formats: simple signing (cosign 2) and Sigstore bundles (cosign 3).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::key::PublicKey;
use crate::digest::Digest;

/// Media type of the layer that holds a bundle.
pub(crate) const BUNDLE_TYPE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
/// Distinguishes a signature from an attestation, which has the same envelope and may have the same key.
pub(crate) const SIGNATURE_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";
const SIMPLE_SIGNING_TYPE: &str = "cosign container image signature";
const IN_TOTO_TYPE: &str = "application/vnd.in-toto+json";
/// Limit of payload and signature together, in base64. It keeps the image's record small.
const MAX_ENCODED_SIZE: usize = 64 << 10;

/// An unverified signature, as it is stored and sent to other agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signature {
    /// Whether the payload is an in-toto statement from a DSSE envelope, rather than in the simple signing format.
    dsse: bool,
    /// JSON in base64.
    pub(super) payload: String,
    /// ASN.1 in base64.
    signature: String,
}

impl Signature {
    /// A layer of the tag `sha256-HEX.sig`, with the signature from its annotation.
    pub(crate) fn from_simple_signing(layer: &[u8], signature: &str) -> Signature {
        Signature { dsse: false, payload: STANDARD.encode(layer), signature: signature.to_owned() }
    }

    /// The DSSE envelope of a bundle, which has exactly one signature.
    pub(crate) fn from_bundle(layer: &[u8]) -> Option<Signature> {
        let bundle: Value = serde_json::from_slice(layer).ok()?;
        let envelope = &bundle["dsseEnvelope"];
        let payload = envelope["payload"].as_str()?.to_owned();
        let signature = envelope["signatures"][0]["sig"].as_str()?.to_owned();
        (envelope["payloadType"] == IN_TOTO_TYPE).then_some(Signature { dsse: true, payload, signature })
    }

    /// The JSON that other agents get.
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings can be encoded")
    }

    /// Whether the payload says that it is a signature of one of these manifests or indexes.
    pub(super) fn is_about(&self, digests: &[Digest]) -> bool {
        if self.payload.len() + self.signature.len() > MAX_ENCODED_SIZE {
            return false;
        }
        let payload = STANDARD.decode(&self.payload).unwrap_or_default();
        let Ok(claim) = serde_json::from_slice::<Value>(&payload) else { return false };
        digests.iter().any(|digest| {
            if self.dsse {
                let mut subjects = claim["subject"].as_array().into_iter().flatten();
                claim["predicateType"] == SIGNATURE_PREDICATE
                    && subjects.any(|subject| subject["digest"][digest.algorithm().as_str()] == digest.hex())
            } else {
                let critical = &claim["critical"];
                critical["type"] == SIMPLE_SIGNING_TYPE
                    && critical["image"]["docker-manifest-digest"] == digest.to_string().as_str()
            }
        })
    }

    /// Whether one of the keys has signed the payload.
    pub(super) fn is_by(&self, keys: &[PublicKey]) -> bool {
        let Ok(mut message) = STANDARD.decode(&self.payload) else { return false };
        let Ok(signature) = STANDARD.decode(&self.signature) else { return false };
        if self.dsse {
            // DSSE signs the payload behind this header (its pre-authentication encoding).
            let header = format!("DSSEv1 {} {IN_TOTO_TYPE} {} ", IN_TOTO_TYPE.len(), message.len());
            message = [header.as_bytes(), message.as_slice()].concat();
        }
        keys.iter().any(|key| key.has_signed(&message, &signature))
    }
}

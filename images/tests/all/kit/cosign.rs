//! A signer that stores signatures as cosign does, and a registry with them, with or without the referrers API.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use images::Digest;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING as P256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::layout::{Blobs, BuiltImage, OCI_INDEX, OCI_MANIFEST, sha256};
use super::server::{Response, Server};

pub const SIGNATURE: &str = "https://sigstore.dev/cosign/sign/v1";
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
const EMPTY: &str = "application/vnd.oci.empty.v1+json";

pub struct Key(EcdsaKeyPair);

impl Key {
    pub fn generate() -> Key {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
        Key(EcdsaKeyPair::from_pkcs8(&P256, pkcs8.as_ref(), &random).unwrap())
    }

    pub fn pem(&self) -> String {
        let mut der = hex::decode("3059301306072a8648ce3d020106082a8648ce3d030107034200").unwrap();
        der.extend(self.0.public_key().as_ref());
        format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", STANDARD.encode(der))
    }

    fn sign(&self, message: &str) -> String {
        STANDARD.encode(self.0.sign(&SystemRandom::new(), message.as_bytes()).unwrap())
    }
}

/// What a registry has, in each of its repositories.
#[derive(Default)]
pub struct Content {
    pub has_referrers_api: bool,
    /// Paths that contain the text get this status.
    pub failing: Option<(&'static str, u16)>,
    blobs: Blobs,
    tags: BTreeMap<String, Vec<u8>>,
    referrers: BTreeMap<String, Vec<Value>>,
    signature_layers: BTreeMap<String, Vec<Value>>,
}

impl Content {
    pub fn push(&mut self, tag: &str, image: &BuiltImage) {
        self.blobs.add(image);
        self.tags.insert(tag.to_owned(), image.manifest.clone());
    }

    /// Pushes an index with one image, and returns the index's digest.
    pub fn push_index(&mut self, tag: &str, image: &BuiltImage) -> Digest {
        self.blobs.add(image);
        let mut entry = self.put(OCI_MANIFEST, &image.manifest);
        entry["platform"] = json!({"os": "linux", "architecture": super::layout::architecture()});
        let index = index(&[entry]);
        self.tags.insert(tag.to_owned(), index.clone());
        self.blobs.put(&index)
    }

    /// Attaches to `image` a signature of `signed`, in the format of cosign 2.
    pub fn sign_simply(&mut self, key: &Key, image: &Digest, signed: &Digest) {
        let critical =
            json!({"image": {"docker-manifest-digest": signed}, "type": "cosign container image signature"});
        let payload = json!({"critical": critical}).to_string();
        let mut layer = self.put("application/vnd.dev.cosign.simplesigning.v1+json", payload.as_bytes());
        layer["annotations"] = json!({"dev.cosignproject.cosign/signature": key.sign(&payload)});
        let layers = self.signature_layers.entry(image.to_string()).or_default();
        layers.push(layer);
        let layers = layers.clone();
        let manifest = self.manifest(&layers);
        self.tags.insert(format!("sha256-{}.sig", image.hex()), manifest);
    }

    /// Attaches a statement to `image`, in the format of cosign 3.
    pub fn attach(&mut self, key: &Key, image: &Digest, predicate: &str) {
        let payload =
            json!({"subject": [{"digest": {"sha256": image.hex()}}], "predicateType": predicate}).to_string();
        let signature =
            key.sign(&format!("DSSEv1 28 application/vnd.in-toto+json {} {payload}", payload.len()));
        let bundle = json!({"dsseEnvelope": {
            "payload": STANDARD.encode(payload),
            "payloadType": "application/vnd.in-toto+json",
            "signatures": [{"sig": signature}],
        }});
        let layer = self.put(BUNDLE, bundle.to_string().as_bytes());
        let manifest = self.manifest(&[layer]);
        let mut entry = self.put(OCI_MANIFEST, &manifest);
        entry["artifactType"] = json!(EMPTY);
        if self.has_referrers_api {
            entry["annotations"] = json!({"dev.sigstore.bundle.predicateType": predicate});
        }
        let entries = self.referrers.entry(image.to_string()).or_default();
        entries.push(entry);
        if !self.has_referrers_api {
            self.tags.insert(format!("sha256-{}", image.hex()), index(entries));
        }
    }

    fn put(&mut self, media_type: &str, bytes: &[u8]) -> Value {
        json!({"mediaType": media_type, "digest": self.blobs.put(bytes), "size": bytes.len()})
    }

    fn manifest(&mut self, layers: &[Value]) -> Vec<u8> {
        let config = self.put(EMPTY, b"{}");
        json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": layers})
            .to_string()
            .into()
    }

    fn respond(&self, path: &str) -> Response {
        if let Some((_, status)) = self.failing.filter(|(part, _)| path.contains(part)) {
            return Response::new(status, "");
        }
        let target = path.rsplit('/').next().unwrap();
        let found = if path.contains("/referrers/") {
            self.has_referrers_api.then(|| index(self.referrers.get(target).map_or(&[], Vec::as_slice)))
        } else {
            self.tags.get(target).or(self.blobs.0.get(target)).cloned()
        };
        let Some(bytes) = found else { return Response::new(404, "") };
        let digest = sha256(&bytes).to_string();
        Response::new(200, bytes).header("Docker-Content-Digest", digest)
    }
}

fn index(entries: &[Value]) -> Vec<u8> {
    json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries}).to_string().into()
}

/// A registry whose content a test can change.
pub struct SigningRegistry {
    pub server: Server,
    content: Arc<Mutex<Content>>,
}

impl SigningRegistry {
    pub fn start() -> SigningRegistry {
        SigningRegistry::start_with(|_| {})
    }

    /// Calls `delay` with the path of each request before it responds.
    pub fn start_with(delay: impl Fn(&str) + Send + Sync + 'static) -> SigningRegistry {
        let content = Arc::new(Mutex::new(Content::default()));
        let shared = content.clone();
        let server = Server::start(move |request| {
            delay(&request.path);
            shared.lock().unwrap().respond(&request.path)
        });
        SigningRegistry { server, content }
    }

    pub fn change<T>(&self, change: impl FnOnce(&mut Content) -> T) -> T {
        change(&mut self.content.lock().unwrap())
    }
}

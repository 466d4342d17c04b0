//! The image policy during pulls: where signatures are found, what is refused, and stored images.

use std::fs;
use std::path::Path;

use images::{ImagePolicy, ImageStore, StoreConfig};
use plain_text::error_chain;

use crate::kit::cosign::{Key, SIGNATURE, SigningRegistry};
use crate::kit::layout::{sha256, tiny_image};
use crate::kit::{config, in_memory, open, pull, pull_error, pull_with};

const ATTESTATION: &str = "https://cosign.sigstore.dev/attestation/v1";

/// A store in `dir` that requires a signature by `shop.pub` for the repositories below `shop` in the registry.
pub fn trusting(dir: &Path, registry: &SigningRegistry, key: &Key) -> StoreConfig {
    let prefix = registry.server.image("shop");
    let rules = format!(r#"{{"default": "reject", "images": {{"{prefix}": {{"keys": ["shop.pub"]}}}}}}"#);
    fs::write(dir.join("policy.json"), rules).unwrap();
    fs::write(dir.join("shop.pub"), key.pem()).unwrap();
    let policy = Some(ImagePolicy::load(&dir.join("policy.json")).unwrap());
    StoreConfig { policy, ..config(&dir.join("store")) }
}

struct Setup {
    dir: tempfile::TempDir,
    registry: SigningRegistry,
    key: Key,
    store: ImageStore,
    /// `shop/web:v1` in the registry.
    name: String,
}

impl Setup {
    async fn new() -> Setup {
        let dir = in_memory();
        let registry = SigningRegistry::start();
        let key = Key::generate();
        let store = ImageStore::open(trusting(dir.path(), &registry, &key)).await.unwrap();
        Setup { name: registry.server.image("shop/web:v1"), dir, registry, key, store }
    }

    async fn assert_refused(&self, ending: &str) {
        let error = pull_error(&self.store, &self.name).await;
        assert!(error.ends_with(ending), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn only_a_signature_by_a_trusted_key_admits_an_image() {
    testkit::require_root();
    let image = tiny_image("signed");
    let digest = image.digest();
    for place in ["signature tag", "referrers tag", "referrers API"] {
        let setup = Setup::new().await;
        let sign = |key: &Key| {
            setup.registry.change(|content| match place {
                "signature tag" => content.sign_simply(key, &digest, &digest),
                _ => content.attach(key, &digest, SIGNATURE),
            });
        };
        setup.registry.change(|content| {
            content.has_referrers_api = place == "referrers API";
            content.push("v1", &image);
            // Neither is a signature of this image.
            content.attach(&setup.key, &digest, ATTESTATION);
            content.sign_simply(&setup.key, &digest, &sha256(b"another image"));
        });
        setup.assert_refused(&format!("shop/web:v1: {digest} has no signature by shop.pub")).await;
        sign(&Key::generate());
        setup.assert_refused("has no signature by shop.pub; it has 1 by another key").await;
        for blob in [&image.config, &image.layers[0]] {
            assert_eq!(setup.registry.server.count(sha256(blob).hex()), 0, "{place}");
        }
        sign(&setup.key);
        sign(&Key::generate());
        pull(&setup.store, &setup.name).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_index_or_the_chosen_manifest_may_be_signed() {
    testkit::require_root();
    let setup = Setup::new().await;
    for tag in ["index", "manifest"] {
        let image = tiny_image(tag);
        setup.registry.change(|content| {
            let index = content.push_index(tag, &image);
            content.attach(&setup.key, &if tag == "index" { index } else { image.digest() }, SIGNATURE);
        });
        for _ in ["from the registry", "from the store"] {
            pull(&setup.store, &setup.registry.server.image(&format!("shop/web:{tag}"))).await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn stored_images_are_checked_by_each_pull() {
    testkit::require_root();
    let setup = Setup::new().await;
    let Setup { registry, store, name, .. } = &setup;
    let image = tiny_image("stored");
    let digest = image.digest();
    registry.change(|content| content.push("v1", &image));
    let without_policy = open(&setup.dir.path().join("store")).await;
    pull(&without_policy, name).await.unwrap();
    setup.assert_refused("has no signature by shop.pub").await;
    let by_digest = registry.server.image(&format!("shop/web@{digest}"));
    assert!(pull_error(store, &by_digest).await.ends_with("has no signature by shop.pub"));

    registry.change(|content| content.sign_simply(&setup.key, &digest, &digest));
    pull(store, name).await.unwrap();
    assert_eq!(registry.server.count(sha256(&image.layers[0]).hex()), 1);
    let searches = registry.server.count("/referrers/");
    pull_with(&without_policy, name, true).await.unwrap();
    pull_with(store, name, true).await.unwrap();
    assert_eq!(registry.server.count("/referrers/"), searches, "the stored signature is enough");
    registry.change(|content| content.failing = Some(("/", 503)));
    pull(store, name).await.unwrap();

    let next = Key::generate();
    fs::write(setup.dir.path().join("shop.pub"), next.pem()).unwrap();
    let error = pull_error(store, name).await;
    assert!(
        error.contains("it has 1 by another key; the search for newer") && error.contains("503"),
        "{error}"
    );
    registry.change(|content| content.failing = None);
    setup.assert_refused("has no signature by shop.pub; it has 1 by another key").await;
    registry.change(|content| content.attach(&next, &digest, SIGNATURE));
    pull(store, name).await.unwrap();

    fs::remove_file(setup.dir.path().join("shop.pub")).unwrap();
    setup.assert_refused("shop.pub: No such file or directory (os error 2)").await;
    let requests = registry.server.requests().len();
    fs::write(setup.dir.path().join("policy.json"), r#"{"default": "reject"}"#).unwrap();
    setup.assert_refused("rejects images by default").await;
    assert_eq!(registry.server.requests().len(), requests);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_moved_tag_does_not_inherit_the_signature() {
    testkit::require_root();
    let setup = Setup::new().await;
    let signed = tiny_image("signed");
    setup.registry.change(|content| {
        content.push("v1", &signed);
        content.attach(&setup.key, &signed.digest(), SIGNATURE);
    });
    pull(&setup.store, &setup.name).await.unwrap();
    setup.registry.change(|content| content.push("v1", &tiny_image("unsigned")));
    let error = error_chain(&pull_with(&setup.store, &setup.name, true).await.unwrap_err());
    assert!(error.ends_with("has no signature by shop.pub"), "{error}");
    assert_eq!(pull(&setup.store, &setup.name).await.unwrap().manifest_digest, signed.digest());
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_outage_is_not_reported_as_a_missing_signature() {
    testkit::require_root();
    let setup = Setup::new().await;
    let image = tiny_image("signed");
    let fail = |status| setup.registry.change(|content| content.failing = Some(("/referrers/", status)));
    setup.registry.change(|content| content.push("v1", &image));
    fail(503);
    let error = pull_error(&setup.store, &setup.name).await;
    assert!(
        error.contains("503 for the signatures of shop/web") && !error.contains("no signature"),
        "{error}"
    );
    fail(403);
    let error = pull_error(&setup.store, &setup.name).await;
    assert!(error.contains("has no signature by shop.pub; registry") && error.contains("403"), "{error}");
    setup.registry.change(|content| content.attach(&setup.key, &image.digest(), SIGNATURE));
    pull(&setup.store, &setup.name).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn at_most_32_referrers_are_read() {
    testkit::require_root();
    let image = tiny_image("attested");
    for has_referrers_api in [false, true] {
        let setup = Setup::new().await;
        setup.registry.change(|content| {
            content.has_referrers_api = has_referrers_api;
            content.push("v1", &image);
            content.attach(&setup.key, &image.digest(), SIGNATURE);
            (0..32).for_each(|_| content.attach(&setup.key, &image.digest(), ATTESTATION));
        });
        if has_referrers_api {
            // Its annotations tell signatures from attestations.
            pull(&setup.store, &setup.name).await.unwrap();
        } else {
            setup.assert_refused("only 32 of its 33 attachments were read").await;
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_rule_of_the_registry_applies_to_its_mirror() {
    testkit::require_root();
    let dir = in_memory();
    let [origin, mirror] = [SigningRegistry::start(), SigningRegistry::start()];
    let key = Key::generate();
    let mirrors = format!("{}={}", origin.server.address, mirror.server.address).parse().unwrap();
    let store =
        ImageStore::open(StoreConfig { mirrors, ..trusting(dir.path(), &origin, &key) }).await.unwrap();
    for (tag, holder) in [("a", &mirror), ("b", &origin)] {
        let image = tiny_image(tag);
        let name = origin.server.image(&format!("shop/web:{tag}"));
        mirror.change(|content| content.push(tag, &image));
        assert!(pull_error(&store, &name).await.ends_with("has no signature by shop.pub"));
        holder.change(|content| content.attach(&key, &image.digest(), SIGNATURE));
        pull(&store, &name).await.unwrap();
    }
}

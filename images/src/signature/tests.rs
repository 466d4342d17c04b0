//! Tests of policy files, and of signatures that cosign 2.6.0 and 3.0.4 have made with one key.

use std::fs;

use super::key::PublicKey;
use super::rules::{Rule, Rules};
use super::{ImagePolicy, Signature};
use crate::digest::{Algorithm, Digest};

macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!("../../../tools/fuzz/corpus/signature/", $name))
    };
}

const KEY: &str = sample!("key");
const DIGEST: &str = "sha256:a72611d6d9959246739c9d7ef4a85f9b270b6d255c19ede8b0e6f6053670fea3";
const SIMPLE_SIGNATURE: &str =
    "MEUCIQCgCMGIH/qOLpdXHrSfJitOIMispJim+RCLHTfWjl5HuwIgI14+mzg5veVY15kTxFiZNLTPsxy9i6s1WBlK8cEYcjo=";

#[test]
fn real_signatures_of_both_formats_are_verified() {
    let keys = PublicKey::parse_all(KEY).unwrap();
    let signed: [Digest; 1] = [DIGEST.parse().unwrap()];
    let simple = Signature::from_simple_signing(sample!("simple_signing").as_bytes(), SIMPLE_SIGNATURE);
    let bundle = Signature::from_bundle(sample!("bundle").as_bytes()).unwrap();
    let attestation = Signature::from_bundle(sample!("attestation").as_bytes()).unwrap();
    assert!(attestation.is_by(&keys) && !attestation.is_about(&signed));
    assert_eq!(simple.encode(), sample!("stored").as_bytes(), "the stored format must not change");
    for mut signature in [simple, bundle] {
        assert!(signature.is_by(&keys) && signature.is_about(&signed), "{signature:?}");
        assert!(!signature.is_about(&[Digest::of(Algorithm::Sha256, b"another image")]));
        signature.payload.insert_str(0, "ICAg");
        assert!(signature.is_about(&signed) && !signature.is_by(&keys), "three spaces were added");
    }
}

#[test]
fn rule_with_the_longest_path_prefix_wins() {
    let rules = Rules::parse(
        r#"{"default": "reject", "images": {"docker.io/library": "Accept", "r.example": "accept",
            " R.example/Shop/ ": {"keys": ["shop.pub"]}, "r.example/shop/old": {"keys": []}, "[::1]:5000": "accept"}}"#,
    )
    .unwrap();
    let shop = Rule::Keys(vec!["shop.pub".into()]);
    for (name, prefix, rule) in [
        ("busybox", Some("registry-1.docker.io/library"), &Rule::Accept),
        ("someone/busybox", None, &Rule::Reject),
        ("r.example/shop:v1", Some("r.example/shop"), &shop),
        ("r.example/shop/web", Some("r.example/shop"), &shop),
        ("R.EXAMPLE:0443/shop/web", Some("r.example/shop"), &shop),
        ("r.example/shop/old/web", Some("r.example/shop/old"), &Rule::Reject),
        ("r.example/shopping", Some("r.example"), &Rule::Accept),
        ("r.example:5000/web", None, &Rule::Reject),
        ("r.example.com/web", None, &Rule::Reject),
        ("[::1]:05000/web", Some("[::1]:5000"), &Rule::Accept),
        ("oci:/r.example/web", None, &Rule::Reject),
    ] {
        assert_eq!(rules.find(&name.parse().unwrap()), (prefix, rule), "{name}");
    }
}

#[test]
fn invalid_rules_are_refused_with_the_reason() {
    let with = |images: &str| format!(r#"{{"default": "accept", "images": {{{images}}}}}"#);
    for (text, reason) in [
        ("{}".to_owned(), "missing field `default`"),
        (r#"{"default": "accept", "image": {}}"#.to_owned(), "unknown field `image`"),
        (r#"{"default": "reject", "default": "accept"}"#.to_owned(), "duplicate field"),
        (r#"{"default": "allow"}"#.to_owned(), r#"expected "accept", "reject" or"#),
        (with(r#""r.example": {"key": ["a"]}"#), r#"{"keys": ["FILE"]}"#),
        (with(r#""r.example": {"keys": ["a"], "keyless": true}"#), r#"{"keys": ["FILE"]}"#),
        (with(&format!(r#""r.example": {{"keys": {:?}}}"#, ["a"; 17])), "more than 16"),
        (with(r#""docker.io/a": "reject", "index.docker.io/a/": "accept""#), "has two rules"),
        (with(r#""shop/web": "reject""#), "is not a registry"),
        (with(r#""r.example/web:v1": "reject""#), "is not a registry"),
        (with(r#""r.example/*": "reject""#), "is not a registry"),
        (with(r#""https://r.example": "reject""#), "is not a registry"),
    ] {
        let error = Rules::parse(&text).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn invalid_policy_files_fail_the_initial_load() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("policy.json");
    let error = || ImagePolicy::load(&path).unwrap_err().to_string();
    assert!(error().contains("policy.json: No such file"), "{}", error());
    fs::write(&path, " ".repeat((1 << 20) + 1)).unwrap();
    assert!(error().contains("larger than 1 MiB"), "{}", error());
    fs::write(&path, r#"{"default": {"keys": ["shop.pub"]}}"#).unwrap();
    assert!(error().contains("shop.pub: No such file"), "{}", error());
    for (key, reason) in [
        (KEY.replace("PUBLIC", "ENCRYPTED SIGSTORE PRIVATE"), "no PEM block PUBLIC KEY"),
        (KEY.replace("MFkw", "MHYw"), "only ECDSA P-256"),
        (KEY.replace("MFkw", "M!kw"), "not valid PEM"),
    ] {
        fs::write(dir.path().join("shop.pub"), key).unwrap();
        assert!(error().contains(reason), "{}", error());
    }
}

#[test]
fn rules_are_reloaded_unless_they_are_invalid() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("policy.json");
    let utf16 = "\u{feff}{\"default\":\r\n{\"keys\": [\"shop.pub\"]}}".encode_utf16();
    fs::write(&path, utf16.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    fs::write(dir.path().join("shop.pub"), format!("\u{feff}{KEY}{KEY}").replace('\n', " \r\n ")).unwrap();
    let policy = ImagePolicy::load(&path).unwrap();
    let keys = |name: &str| {
        let required = policy.required_keys(&name.parse().unwrap());
        required.map(|trusted| trusted.map(|it| it.keys.len())).map_err(|refusal| refusal.to_string())
    };
    assert_eq!(keys("busybox"), Ok(Some(2)));
    assert!(keys("oci:/image").unwrap_err().contains("local images have none"));
    fs::write(&path, r#"{"default": "acc"#).unwrap();
    assert_eq!(keys("busybox"), Ok(Some(2)));
    fs::remove_file(&path).unwrap();
    fs::remove_file(dir.path().join("shop.pub")).unwrap();
    assert_eq!(keys("busybox"), Ok(Some(0)), "the rules stay, but the key is revoked");
    fs::write(&path, r#"{"default": "accept"}"#).unwrap();
    assert_eq!(keys("busybox"), Ok(None));
    fs::write(&path, r#"{"default": "reject"}"#).unwrap();
    assert!(keys("busybox").unwrap_err().contains("rejects images by default"));
}

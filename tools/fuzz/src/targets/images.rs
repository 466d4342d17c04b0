//! Data from registries and images: names, manifests, configurations, logins, layers, signatures.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use images::{DEFAULT_REGISTRY, ImageName, UnpackLimits, fuzzing, remove_tree, unpack_files, unpack_tar};

use super::choice;

/// A parsed name is written in full, so that parsing it again gives the same name, whatever the default registry is.
pub(crate) fn reference(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    for registry in [DEFAULT_REGISTRY, "127.0.0.1:5000"] {
        let Ok(name) = ImageName::parse(text, registry) else { continue };
        let written = name.to_string();
        let again = ImageName::parse(&written, "elsewhere.example:1").expect("a name in full is a name");
        assert_eq!(again, name, "{written}");
        assert_eq!(again.to_string(), written);
    }
    fuzzing::digest(text);
}

/// A manifest or an index, with one of the media types that a registry may send.
pub(crate) fn manifest(data: &[u8]) {
    const TYPES: [Option<&str>; 6] = [
        None,
        Some("application/vnd.oci.image.manifest.v1+json"),
        Some("application/vnd.oci.image.index.v1+json"),
        Some("application/vnd.docker.distribution.manifest.v2+json"),
        Some("application/vnd.docker.distribution.manifest.list.v2+json; charset=utf-8"),
        Some("text/plain"),
    ];
    if let Some((first, body)) = choice(data) {
        fuzzing::manifest(body, TYPES[first % TYPES.len()]);
    }
}

pub(crate) fn config(data: &[u8]) {
    fuzzing::config(data);
}

/// A user's `config.json`, and a list of mirrors.
pub(crate) fn docker_config(data: &[u8]) {
    if let Ok(text) = std::str::from_utf8(data) {
        fuzzing::docker_config(text);
        fuzzing::mirrors(text);
    }
}

/// The challenge in a registry's response 401.
pub(crate) fn challenge(data: &[u8]) {
    let line = String::from_utf8_lossy(data);
    assert!(fuzzing::challenge(&line) <= line.len());
}

/// The tar reader alone.
pub(crate) fn tar(data: &[u8]) {
    assert!(fuzzing::tar(data) <= data.len() / 512, "a member takes at least one block");
}

/// An archive of `docker save`, or its `manifest.json` alone.
pub(crate) fn archive(data: &[u8]) {
    fuzzing::archive_listing(data);
    let mut file = tempfile::NamedTempFile::new().expect("a file can be made");
    file.write_all(data).expect("a file can be written");
    fuzzing::archive(file.path());
}

/// Unpacks a layer into a directory.
pub(crate) fn unpack(data: &[u8]) {
    run_in_dir(|root| {
        if let Ok(done) = unpack_tar(data, root, LIMITS) {
            assert!(done.entries <= LIMITS.entries && done.bytes <= LIMITS.bytes, "{done:?}");
        }
    });
}

/// Unpacks an archive of any format that is no layer.
pub(crate) fn files(data: &[u8]) {
    let mut archive = tempfile::tempfile().expect("a file can be made");
    archive.write_all(data).expect("a file can be written");
    run_in_dir(|root| {
        if let Ok(done) = unpack_files(&archive, root, LIMITS, &|| false) {
            assert!(done.entries <= LIMITS.entries && done.bytes <= LIMITS.bytes, "{done:?}");
        }
    });
}

const LIMITS: UnpackLimits = UnpackLimits { entries: 64, bytes: 64 << 10 };

/// Runs `action` in a directory. It must not create files outside, and the directory can be removed afterwards.
fn run_in_dir(action: impl FnOnce(&Path)) {
    // tools/scripts/fuzz.sh puts TMPDIR into memory and clears it.
    let memory = Path::new("/dev/shm");
    let parent = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    let parent = std::env::var_os("TMPDIR").map_or(parent, PathBuf::from);
    let outside = tempfile::Builder::new().prefix("tepui-fuzz-").tempdir_in(parent);
    let outside = outside.expect("a directory can be made");
    let root = outside.path().join("root");
    fs::create_dir(&root).expect("a directory can be made");
    action(&root);
    let created: Vec<_> = fs::read_dir(&outside).expect("the directory is there").flatten().collect();
    assert_eq!(created.len(), 1, "{created:?}");
    remove_tree(&root).expect("what was unpacked can be removed");
}

/// A compressed layer from the network: the result doesn't depend on how the data is split into pieces.
pub(crate) fn layer(data: &[u8]) {
    let Some((first, blob)) = choice(data) else { return };
    let piece = first / 3 + 1;
    assert_eq!(fuzzing::layer(blob, piece), fuzzing::layer(blob, blob.len().max(1)));
}

/// Other responses of a registry, its token service or a credential helper.
pub(crate) fn registry(data: &[u8]) {
    if let Some((kind, response)) = choice(data) {
        fuzzing::registry(kind, response);
    }
}

/// An image policy, a public key or a signature. The seeds' key has signed two payloads, and no other is ever accepted.
pub(crate) fn signature(data: &[u8]) {
    const SIGNED: [&[u8]; 2] =
        [include_bytes!("../../corpus/signature/bundle"), include_bytes!("../../corpus/signature/stored")];
    fuzzing::policy(data);
    let digest = "sha256:a72611d6d9959246739c9d7ef4a85f9b270b6d255c19ede8b0e6f6053670fea3";
    let digest = digest.parse().expect("the digest is valid");
    let accepted =
        |data: &[u8]| fuzzing::signed_payloads(data, &digest, include_str!("../../corpus/signature/key"));
    for payload in accepted(data) {
        assert!(SIGNED.iter().any(|seed| accepted(seed).contains(&payload)), "{payload}");
    }
}

/// The `passwd` and `group` files of an image, and the user to find in them: three texts, the user first, separated by
/// zero bytes.
pub(crate) fn accounts(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let mut parts = text.splitn(3, '\0');
    if let (Some(wanted), Some(passwd), Some(group)) = (parts.next(), parts.next(), parts.next()) {
        runtime::fuzzing::identity(wanted, passwd, group);
    }
}

//! Entry points for fuzz targets: every parser of this crate that reads untrusted input. Not part of the public API.

use std::path::Path;

use crate::limits::Limits;
use crate::manifest::{ConfigFile, ConfigMetadata, Document};
use crate::reference::{DEFAULT_REGISTRY, ImageName};
use crate::registry::fuzzing as responses;
use crate::unpack::{TarStream, UnpackLimits};

pub use crate::signature::fuzzing::{policy, signed_payloads};

/// An image name; an accepted name must survive being printed and parsed again.
pub fn reference(text: &str) {
    if let Ok(name) = ImageName::parse(text, DEFAULT_REGISTRY) {
        let again = ImageName::parse(&name.to_string(), DEFAULT_REGISTRY);
        assert_eq!(again.as_ref(), Ok(&name), "{text:?} is not a fixed point");
    }
}

/// A digest.
pub fn digest(text: &str) {
    if let Ok(digest) = text.parse::<crate::Digest>() {
        assert_eq!(digest.to_string(), text);
    }
}

/// A manifest or index, received with this `Content-Type`.
pub fn manifest(bytes: &[u8], content_type: Option<&str>) {
    let _ = Document::parse(bytes, content_type, &Limits::default());
}

/// An image configuration and its history.
pub fn config(bytes: &[u8]) {
    if let Ok(file) = ConfigFile::parse(bytes) {
        let _ = file.image_config();
    }
    ConfigMetadata::parse(bytes);
}

/// Headers of a tar, skipping its content; returns the number of entries.
pub fn tar(bytes: &[u8]) -> usize {
    let mut tar = TarStream::new(bytes);
    let mut entries = 0;
    while let Ok(Some(_)) = tar.next() {
        entries += 1;
    }
    entries
}

/// A whole layer, unpacked into an existing, empty directory.
pub fn unpack(bytes: &[u8], into: &Path) {
    let limits = UnpackLimits { entries: 10_000, bytes: 16 << 20 };
    let _ = crate::unpack_tar(bytes, into, limits);
}

/// One line of `WWW-Authenticate`; returns the number of challenges.
pub fn challenge(line: &str) -> usize {
    crate::registry::challenges(line)
}

/// Docker's `config.json`.
pub fn docker_config(text: &str) {
    let _ = crate::DockerConfig::parse(text);
}

/// A list of mirrors.
pub fn mirrors(text: &str) {
    let _ = text.parse::<crate::Mirrors>();
}

/// `manifest.json` of an archive.
pub fn archive_listing(bytes: &[u8]) {
    let _ = crate::local::entries(bytes);
}

/// A whole archive of `docker save`, as a file.
pub fn archive(file: &Path) {
    if let Ok(ImageName::Archive(name)) = format!("docker-archive:{}", file.display()).parse() {
        let limits = Limits { image_bytes: 64 << 20, ..Limits::default() };
        let scratch = || Ok(rustix::fs::memfd_create("archive", rustix::fs::MemfdFlags::CLOEXEC)?.into());
        let options = crate::local::DecompressOptions { scratch: &scratch, known: None };
        let _ = crate::local::ArchiveSource::open(&name, &limits, &Default::default(), &options);
    }
}

/// A compressed layer that arrives in pieces of this size. Returns the uncompressed content if the blob is complete.
pub fn layer(blob: &[u8], piece: usize) -> Option<Vec<u8>> {
    crate::pull::fuzzing::inflated(blob, piece)
}

/// A response of a registry, token service or credential helper, by `kind`.
pub fn registry(kind: usize, response: &[u8]) {
    let text = String::from_utf8_lossy(response);
    match kind % 5 {
        0 => responses::token(response),
        1 => responses::error_message(response),
        2 => responses::helper(response),
        3 => responses::retry_after(&text),
        _ => {
            let size = response.iter().fold(7_u64, |sum, byte| sum.rotate_left(5) ^ u64::from(*byte));
            for (from, size) in [(0, 10), (3, 10), (0, size), (size / 2, size), (u64::MAX, u64::MAX), (0, 0)]
            {
                responses::range(&text, from, size);
            }
        }
    }
}

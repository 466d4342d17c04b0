//! Chooses an image from the `index.json` of an OCI layout, in a directory or an archive.

use crate::limits::Limits;
use crate::manifest::{Descriptor, Document, ManifestError, Platform};
use crate::reference::is_same_name;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Why no entry of an index was chosen.
pub(super) enum NotChosen {
    Unusable(ManifestError),
    /// The chosen entry's manifest has this many bytes, more than allowed.
    TooLarge(u64),
    /// The requested name, and the available ones.
    Missing(String, String),
}

/// The entry with this name. Without a name: the only image, or else `latest`.
pub(super) fn choose(index: &[u8], name: Option<&str>, limits: &Limits) -> Result<Descriptor, NotChosen> {
    let index = match Document::parse(index, Some(INDEX), limits).map_err(NotChosen::Unusable)? {
        Document::Index(index) => index.manifests,
        Document::Manifest(_) => {
            return Err(NotChosen::Unusable(ManifestError::Malformed("it is an image manifest".into())));
        }
    };
    let named = match name {
        Some(name) => by_name(&index, name),
        None if is_one_image(&index) => index.clone(),
        None => by_name(&index, "latest"),
    };
    // One name may stand for an image for several platforms.
    let found = if named.len() > 1 { Platform::host().choose(&named) } else { None };
    match found.or(named.first()) {
        Some(entry) if entry.size > limits.manifest_bytes => Err(NotChosen::TooLarge(entry.size)),
        Some(entry) => Ok(entry.clone()),
        None => {
            let tags: Vec<&str> = index.iter().filter_map(Descriptor::ref_name).take(20).collect();
            let (wanted, available) = missing(name, &tags);
            Err(NotChosen::Missing(wanted, available))
        }
    }
}

/// Entries with exactly this name; else with the image's name as Docker writes it beside a tag; else with its tag.
fn by_name(index: &[Descriptor], name: &str) -> Vec<Descriptor> {
    let fitting = |fits: &dyn Fn(&Descriptor) -> bool| -> Vec<Descriptor> {
        index.iter().filter(|entry| fits(entry)).cloned().collect()
    };
    let tag = name.rsplit(':').next();
    let mut found = fitting(&|entry| entry.ref_name() == Some(name));
    if found.is_empty() {
        found = fitting(&|entry| entry.image_name().is_some_and(|own| is_same_name(own, name)));
    }
    if found.is_empty() {
        found = fitting(&|entry| entry.ref_name() == tag);
    }
    found
}

/// Whether all entries are names of one image, or one image for several platforms.
fn is_one_image(index: &[Descriptor]) -> bool {
    let Some(first) = index.first() else { return false };
    let same_digest = index.iter().all(|entry| entry.digest == first.digest);
    same_digest || index.iter().all(|entry| entry.platform.is_some() && entry.ref_name() == first.ref_name())
}

/// Describes the requested image and the available ones, for the error if no entry matches.
pub(super) fn missing(wanted: Option<&str>, available: &[&str]) -> (String, String) {
    let wanted =
        wanted.map_or("without a tag that is the only one".to_owned(), |tag| format!("tagged {tag}"));
    let available = if available.is_empty() { "no tags".to_owned() } else { available.join(", ") };
    (wanted, available)
}

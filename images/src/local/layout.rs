//! Chooses an image from the `index.json` of an OCI layout, in a directory or an archive.

use super::error::{LocalError, LocalPath};
use crate::limits::Limits;
use crate::manifest::{Descriptor, Document, ManifestError, OCI_INDEX, Platform};
use crate::reference::is_same_name;

/// The entries of a layout's index that a name refers to.
pub(super) struct Choice {
    /// The best entry for this host.
    pub(super) entry: Descriptor,
    /// One name may stand for an image for several platforms.
    pub(super) all: Vec<Descriptor>,
}

/// The entries with this name. Without a name: the only image, or else `latest`.
pub(super) fn choose(
    location: &LocalPath,
    index: &[u8],
    name: Option<&str>,
    limits: &Limits,
) -> Result<Choice, LocalError> {
    let unusable = |source| LocalError::Index(location.clone(), source);
    let malformed = |why: String| unusable(ManifestError::Malformed(why));
    let index = match Document::parse(index, Some(OCI_INDEX), limits).map_err(unusable)? {
        Document::Index(index) => index.manifests,
        Document::Manifest(_) => return Err(malformed("it is an image manifest".into())),
    };

    let matching = match name {
        Some(name) => by_name(&index, name),
        None if is_one_image(&index) => index.clone(),
        None => by_name(&index, "latest"),
    };
    let Some(entry) = Platform::host().choose(&matching).or(matching.first()).cloned() else {
        let tags: Vec<&str> = index.iter().filter_map(Descriptor::ref_name).take(20).collect();
        return Err(LocalError::no_image(location, name, &tags));
    };

    if entry.size > limits.manifest_bytes {
        return Err(malformed(format!(
            "it has {} bytes, more than the {} allowed",
            entry.size, limits.manifest_bytes
        )));
    }
    Ok(Choice { entry, all: matching })
}

/// Entries with exactly this name; else with the image's name as Docker writes it beside a tag; else with its tag.
fn by_name(index: &[Descriptor], name: &str) -> Vec<Descriptor> {
    let fitting = |fits: &dyn Fn(&Descriptor) -> bool| -> Vec<Descriptor> {
        index.iter().filter(|entry| fits(entry)).cloned().collect()
    };
    let tag = name.rsplit(':').next();
    let mut entries = fitting(&|entry| entry.ref_name() == Some(name));
    if entries.is_empty() {
        entries =
            fitting(&|entry| entry.image_name().is_some_and(|entry_name| is_same_name(entry_name, name)));
    }
    if entries.is_empty() {
        entries = fitting(&|entry| entry.ref_name() == tag);
    }
    entries
}

/// Whether all entries are names of one image, or one image for several platforms.
fn is_one_image(index: &[Descriptor]) -> bool {
    let Some(first) = index.first() else { return false };
    let same_digest = index.iter().all(|entry| entry.digest == first.digest);
    same_digest || index.iter().all(|entry| entry.platform.is_some() && entry.ref_name() == first.ref_name())
}

//! Parses `manifest.json` of `docker save`, which maps tags to configurations and layers.

use serde::Deserialize;

/// One image of an archive.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry {
    /// Path of the configuration.
    pub(crate) config: String,
    pub(crate) repo_tags: Option<Vec<String>>,
    /// Paths of the layers, the lowest first.
    pub(crate) layers: Option<Vec<String>>,
}

/// Maximum number of images in one archive.
const MAX_IMAGES: usize = 1000;

/// Parses the document; the error says what is wrong with it.
pub(crate) fn entries(bytes: &[u8]) -> Result<Vec<Entry>, String> {
    let entries: Vec<Entry> =
        serde_json::from_slice(bytes).map_err(|error| format!("its manifest.json is malformed ({error})"))?;
    match entries.len() {
        0 => Err("its manifest.json lists no image".into()),
        1..=MAX_IMAGES => Ok(entries),
        count => Err(format!("its manifest.json lists {count} images, more than the {MAX_IMAGES} allowed")),
    }
}

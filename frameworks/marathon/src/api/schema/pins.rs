//! Reads `resolvedImages`, with which a client chooses the images of an app or a pod itself.

use model::image_pull::{ImageInfo, RESOLVED_FIELD};
use scheduling::json::Field;

use crate::logic::Spec;

/// The field has an image for each name, or is `"pull"`. Entries of other names are ignored.
pub(super) fn read(definition: &Field<'_>, spec: &mut Spec) {
    // Every image name starts as unresolved; an entry below removes its name from `open`.
    spec.pins.open = spec.images().map(str::to_owned).collect();
    let field = definition.get(RESOLVED_FIELD);
    if field.is_text() {
        spec.pins.pull = field.word(&[("pull", ())]).is_some();
        return;
    }
    for (name, entry) in field.entries() {
        let value = entry.raw().filter(|value| value.to_string().len() <= ImageInfo::MAX_BYTES);
        let image = value.and_then(|value| serde_json::from_value::<ImageInfo>(value.clone()).ok());
        match image.filter(|image| image.digest.is_empty() || is_digest(&image.digest)) {
            Some(image) if spec.pins.open.remove(&name) => spec.set_image(name, image),
            Some(_) => {}
            None => entry.refuse("must be an image as in a response with ?embed=resolvedImages"),
        }
    }
}

fn is_digest(text: &str) -> bool {
    let Some((algorithm, hex)) = text.split_once(':') else { return false };
    matches!((algorithm, hex.len()), ("sha256", 64) | ("sha512", 128))
        && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

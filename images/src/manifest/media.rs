//! The media types that are supported.

/// The kind of a document, by its media type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DocumentKind {
    Manifest,
    Index,
}

pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

/// The `Accept` header of a manifest request.
pub(crate) const ACCEPT: &str = "application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json";

const CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// Prefixes of the media types of image layers. The rest of the type names the compression, which is detected from the
/// first bytes instead.
const LAYERS: [&str; 2] = ["application/vnd.oci.image.layer.", "application/vnd.docker.image.rootfs."];

pub(crate) fn document(media_type: &str) -> Option<DocumentKind> {
    match media_type {
        OCI_MANIFEST | DOCKER_MANIFEST => Some(DocumentKind::Manifest),
        OCI_INDEX | DOCKER_LIST => Some(DocumentKind::Index),
        _ => None,
    }
}

pub(crate) fn is_layer(media_type: &str) -> bool {
    LAYERS.iter().any(|start| media_type.starts_with(start)) && !media_type.contains("encrypted")
}

/// Whether a layer is downloaded from its vendor rather than from the registry, as Windows base layers are.
pub(crate) fn is_foreign_layer(media_type: &str) -> bool {
    media_type.contains(".nondistributable.") || media_type.contains(".foreign.")
}

/// Whether a blob with this type may be an image configuration. Generic types are accepted, because some images have a
/// configuration that was pushed as a plain file. Other artifacts have types of their own.
pub(crate) fn is_config(media_type: &str) -> bool {
    CONFIGS.contains(&media_type) || is_generic(media_type)
}

/// Whether the type is generic, as plain file servers and old registries send it.
pub(crate) fn is_generic(media_type: &str) -> bool {
    const GENERIC: [&str; 6] =
        ["", "application/octet-stream", "application/json", "text/json", "text/plain", "text/html"];
    GENERIC.contains(&essence(media_type).to_ascii_lowercase().as_str())
}

/// The type without parameters such as `; charset=utf-8`.
pub(crate) fn essence(content_type: &str) -> &str {
    content_type.split(';').next().unwrap_or_default().trim()
}

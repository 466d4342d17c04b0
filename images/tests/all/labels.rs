//! Images with wrong media types, as some registries and builders make them, which must still work.

use plain_text::error_chain;

use crate::kit::layout::{
    Blobs, BuiltImage, Compression, OCI_CONFIG, OCI_MANIFEST, build, descriptor, sha256, tiny_image,
};
use crate::kit::server::{Response, Server, valid_response};
use crate::kit::tars::{Member, file, tar};
use crate::kit::{config, open, pull};

/// The image with one media type replaced by another.
fn relabelled(mut image: BuiltImage, from: &str, to: &str) -> BuiltImage {
    let text = String::from_utf8(image.manifest).unwrap();
    assert!(text.contains(from), "{text}");
    image.manifest = text.replace(from, to).into_bytes();
    image
}

#[tokio::test]
#[ignore = "needs root"]
async fn layer_compression_is_detected_by_magic_bytes() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let store = open(&place.path().join("store")).await;
    let quoted = |kind: &str| format!(r#""{kind}""#);
    for (number, (compression, label)) in [
        (Compression::Gzip, "application/vnd.docker.image.rootfs.diff.tar"),
        (Compression::Gzip, Compression::Plain.media_type()),
        (Compression::Zstd, Compression::Gzip.media_type()),
        (Compression::Plain, Compression::Gzip.media_type()),
        (Compression::Gzip, Compression::Zstd.media_type()),
    ]
    .into_iter()
    .enumerate()
    {
        let image = build(&[(tar(&[file("f", &number.to_string())]), compression)]);
        let image = relabelled(image, &quoted(compression.media_type()), &quoted(label));
        let layout = place.path().join(number.to_string());
        Blobs::of(&image).write(&layout, "t", OCI_MANIFEST, &image.manifest);
        let pulled = pull(&store, &format!("oci:{}:t", layout.display())).await;
        assert_eq!(pulled.unwrap_or_else(|e| panic!("{label}: {}", error_chain(&e))).layers.len(), 1);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn generic_manifest_and_config_media_types_are_accepted() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    for (number, vague) in
        ["text/plain; charset=utf-8", "application/json", "application/octet-stream", "text/html", ""]
            .into_iter()
            .enumerate()
    {
        let essence = vague.split(';').next().unwrap();
        let image = relabelled(tiny_image(&number.to_string()), OCI_CONFIG, essence);
        let served = image.clone();
        let server = Server::start(move |request| {
            if !request.path.contains("/manifests/") {
                return valid_response(&served, request);
            }
            let response = Response::new(200, served.manifest.clone());
            if vague.is_empty() { response } else { response.header("Content-Type", vague) }
        });
        let pulled = pull(&store, &server.image("app")).await;
        let pulled = pulled.unwrap_or_else(|e| panic!("{vague:?}: {}", error_chain(&e)));
        assert_eq!(pulled.manifest_digest, image.digest());
    }
    // No media type for the configuration.
    let mut image = tiny_image("none");
    let before = descriptor(OCI_CONFIG, &image.config);
    let without = before.replace(&format!(r#""mediaType":"{OCI_CONFIG}","#), "");
    image.manifest = String::from_utf8(image.manifest).unwrap().replace(&before, &without).into_bytes();
    let layout = place.path().join("layout");
    Blobs::of(&image).write(&layout, "t", OCI_MANIFEST, &image.manifest);
    let pulled = pull(&store, &format!("oci:{}:t", layout.display())).await.unwrap();
    assert_eq!(pulled.manifest_digest, sha256(&image.manifest));
}

/// Large files of zeros compress by a factor of a thousand; they are no bomb.
#[tokio::test]
#[ignore = "needs root"]
async fn highly_compressible_layer_is_not_treated_as_a_bomb() {
    testkit::require_root();
    let plain = tar(&[Member { data: vec![0; 64 << 20], ..file("zeros", "") }]);
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    std::io::Write::write_all(&mut encoder, &plain).unwrap();
    let compressed = encoder.finish().unwrap();
    assert!(plain.len() / compressed.len() > 1000, "{} bytes", compressed.len());
    let mut image = build(&[(plain, Compression::Gzip)]);
    let before = descriptor(Compression::Gzip.media_type(), &image.layers[0]);
    image.layers[0] = compressed;
    let after = descriptor(Compression::Gzip.media_type(), &image.layers[0]);
    image = relabelled(image, &before, &after);
    let place = tempfile::tempdir().unwrap();
    let layout = place.path().join("layout");
    Blobs::of(&image).write(&layout, "t", OCI_MANIFEST, &image.manifest);
    // The default floor is a gigabyte.
    let limits = images::Limits { ratio_floor: 1 << 20, ..crate::kit::short_limits() };
    let config = images::StoreConfig { limits, ..config(&place.path().join("store")) };
    let store = images::ImageStore::open(config).await.unwrap();
    pull(&store, &format!("oci:{}:t", layout.display())).await.unwrap();
}

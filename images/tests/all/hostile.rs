//! Registries that send wrong, truncated or oversized content (threats I6, I7, I9, I10).

use std::path::PathBuf;

use images::{ImageStore, Limits, StoreConfig};

use crate::kit::layout::{
    BuiltImage, Compression, OCI_CONFIG, OCI_INDEX, OCI_MANIFEST, build, config as image_config, descriptor,
    gzip, sha256, tiny_image,
};
use crate::kit::server::{Request, Response, Server, valid_response};
use crate::kit::tars::{file, noise, tar};
use crate::kit::{config, leftovers, open, pull, pull_error, short_limits};

pub fn big() -> BuiltImage {
    let member = crate::kit::tars::Member { data: noise(3 << 20, 1), ..file("big", "") };
    build(&[(tar(&[file("small", "s")]), Compression::Gzip), (tar(&[member]), Compression::Gzip)])
}

fn is_layer(image: &BuiltImage, request: &Request) -> bool {
    request.path.ends_with(&sha256(image.layers.last().unwrap()).to_string())
}

/// Serves the image, except that `change` is applied to the answers for its last layer.
pub fn serve_changed(
    image: &BuiltImage,
    change: impl Fn(&Request, Response) -> Response + Send + Sync + 'static,
) -> Server {
    let image = image.clone();
    Server::start(move |request| {
        let response = valid_response(&image, request);
        if is_layer(&image, request) { change(request, response) } else { response }
    })
}

pub async fn assert_refused(server: &Server, expected: &str) {
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    let error = pull_error(&store, &server.image("app")).await;
    assert!(error.contains(expected), "{expected:?} is not in {error:?}");
    assert!(error.contains(&server.address), "{error}");
    let left: Vec<PathBuf> = leftovers(place.path())
        .into_iter()
        .filter(|path| path.starts_with(place.path().join("staging")))
        .collect();
    assert!(left.is_empty(), "{left:?}");
    assert!(store.list().unwrap().is_empty());
    assert!(store.cached(&store.name(&server.image("app")).unwrap()).unwrap().is_none());
}

#[tokio::test]
#[ignore = "needs root"]
async fn blobs_that_mismatch_the_manifest_are_rejected() {
    testkit::require_root();
    let image = big();
    // a) truncated, with a correct and with a wrong length header
    assert_refused(
        &serve_changed(&image, |_, mut a| {
            a.body.truncate(1000);
            a
        }),
        "sent 1000 bytes of sha256:",
    )
    .await;
    assert_refused(
        &serve_changed(&image, |_, mut a| {
            a.body.truncate(1000);
            a.length = Some(None);
            a
        }),
        "sent only 1000 bytes of",
    )
    .await;
    assert_refused(
        &serve_changed(&image, |_, mut a| {
            a.close_after = Some(1000);
            a
        }),
        "broke after 1000 of",
    )
    .await;
    // b) something appended
    assert_refused(
        &serve_changed(&image, |_, mut a| {
            a.body.extend([0; 9]);
            a.length = Some(None);
            a
        }),
        "its manifest says",
    )
    .await;
    // c) another layer of the same length, and one flipped bit
    assert_refused(
        &serve_changed(&image, |_, mut a| {
            let n = a.body.len();
            a.body[n / 2] ^= 1;
            a
        }),
        "layer sha256:",
    )
    .await;
    let plain = build(&[(tar(&[file("f", "right")]), Compression::Plain)]);
    let other = tar(&[file("f", "wrong")]);
    assert_refused(
        &serve_changed(&plain, move |_, _| Response::new(200, other.clone())),
        "its content has digest",
    )
    .await;
    // d) a wrong length header
    assert_refused(
        &serve_changed(&image, |_, mut a| {
            a.length = Some(Some(5));
            a
        }),
        "sent 5 bytes of",
    )
    .await;
    let huge = |_: &Request, mut a: Response| {
        a.length = Some(Some(u64::MAX / 2));
        a
    };
    assert_refused(&serve_changed(&image, huge), "its manifest says").await;
    // a blob that is not there
    assert_refused(&serve_changed(&image, |_, _| Response::new(404, "")), "push the image again").await;
    let denied = r#"{"errors":[{"code":"WEIRD","message":"a\u0000\u001b[31mb"}]}"#;
    assert_refused(&serve_changed(&image, move |_, _| Response::new(418, denied)), "returned 418 for sha256")
        .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn digest_and_size_mismatches_in_image_metadata_are_rejected() {
    testkit::require_root();
    // e) the configuration names the digest of another tar
    let wrong_diff_id = |tamper: fn(&mut BuiltImage)| {
        let mut image = tiny_image("x");
        let before = descriptor(OCI_CONFIG, &image.config);
        tamper(&mut image);
        let text = String::from_utf8(image.manifest.clone()).unwrap();
        image.manifest = text.replace(&before, &descriptor(OCI_CONFIG, &image.config)).into_bytes();
        image
    };
    let image = wrong_diff_id(|image| image.config = image_config(&[sha256(b"something else")]));
    assert_refused(&serve_changed(&image, |_, a| a), "the image configuration says").await;
    let image = wrong_diff_id(|image| image.config = image_config(&[]));
    assert_refused(&serve_changed(&image, |_, a| a), "1 layers, but the configuration lists 0").await;
    let image = wrong_diff_id(|image| image.config = b"{}".to_vec());
    assert_refused(&serve_changed(&image, |_, a| a), "image configuration is malformed").await;

    // f) the manifest has another digest than in the header, or than requested
    let image = tiny_image("x");
    let served = image.clone();
    let server = Server::start(move |request| {
        let response = valid_response(&served, request);
        let lie = format!("sha256:{}", "0".repeat(64));
        if request.path.contains("/manifests/") {
            Response::new(200, response.body)
                .header("Content-Type", OCI_MANIFEST)
                .header("Docker-Content-Digest", lie)
        } else {
            response
        }
    });
    assert_refused(&server, "but declared sha256:0000").await;
    let (other, place) = (tiny_image("other"), tempfile::tempdir().unwrap());
    let server = Server::start(move |_| {
        Response::new(200, other.manifest.clone()).header("Content-Type", OCI_MANIFEST)
    });
    let store = open(place.path()).await;
    let error = pull_error(&store, &server.image(&format!("app@{}", image.digest()))).await;
    assert!(error.contains("its manifest has digest") && error.contains("damaged or forged"), "{error}");

    // the configuration blob has another digest or size
    let image = tiny_image("x");
    let wanted = sha256(&image.config).to_string();
    let served = image.clone();
    let server = Server::start(move |request| {
        if request.path.ends_with(&wanted) {
            Response::new(200, vec![b' '; served.config.len()])
        } else {
            valid_response(&served, request)
        }
    });
    assert_refused(&server, "its configuration has digest").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn unbounded_indexes_and_manifests_are_rejected() {
    testkit::require_root();
    // An index can't contain itself, but it can lead to ever new ones.
    let mut documents = vec![tiny_image("x").manifest];
    for _ in 0..6 {
        let inner = documents.last().unwrap();
        let media_type = if documents.len() == 1 { OCI_MANIFEST } else { OCI_INDEX };
        documents.push(
            format!(
                r#"{{"schemaVersion":2,"mediaType":"{OCI_INDEX}","manifests":[{}]}}"#,
                descriptor(media_type, inner)
            )
            .into_bytes(),
        );
    }
    let top = documents.last().unwrap().clone();
    let server = Server::start(move |request| {
        let found = documents.iter().find(|d| request.path.ends_with(&sha256(d).to_string())).unwrap_or(&top);
        let media_type = if found.windows(9).any(|w| w == b"manifests") { OCI_INDEX } else { OCI_MANIFEST };
        Response::new(200, found.clone()).header("Content-Type", media_type)
    });
    assert_refused(&server, "nested deeper than 2").await;
    assert!(server.requests().len() < 10, "{}", server.requests().len());

    let endless =
        Server::start(|_| Response::new(200, vec![b'['; 5 << 20]).header("Content-Type", OCI_MANIFEST));
    assert_refused(&endless, "more than 4194304 bytes").await;
    let unannounced = Server::start(|_| {
        let mut response = Response::new(200, vec![b' '; 5 << 20]).header("Content-Type", OCI_MANIFEST);
        response.length = Some(None);
        response
    });
    assert_refused(&unannounced, "more than 4194304 bytes").await;
    let many = vec![descriptor("application/vnd.oci.image.layer.v1.tar+gzip", b"x"); 1001].join(",");
    let body =
        format!(r#"{{"schemaVersion":2,"config":{},"layers":[{many}]}}"#, descriptor(OCI_CONFIG, b"x"));
    let server =
        Server::start(move |_| Response::new(200, body.clone()).header("Content-Type", OCI_MANIFEST));
    assert_refused(&server, "1001 layers").await;
    let config = format!(r#"{{"mediaType":"{OCI_CONFIG}","digest":"{}","size":99999999}}"#, sha256(b""));
    let body = format!(r#"{{"schemaVersion":2,"config":{config},"layers":[]}}"#);
    let server =
        Server::start(move |_| Response::new(200, body.clone()).header("Content-Type", OCI_MANIFEST));
    assert_refused(&server, "its configuration has 99999999 bytes").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn decompression_bombs_use_bounded_disk_space() {
    testkit::require_root();
    let zeros = |length: usize| crate::kit::tars::Member { data: vec![0; length], ..file("zeros", "") };
    let (bomb, place) = (tar(&[zeros(64 << 20)]), tempfile::tempdir().unwrap());
    let limits = Limits { layer_bytes: 8 << 20, ..short_limits() };
    let store = ImageStore::open(StoreConfig { limits, ..config(place.path()) }).await.unwrap();
    for compression in [Compression::Gzip, Compression::Zstd] {
        let server = serve_changed(&build(&[(bomb.clone(), compression)]), |_, a| a);
        let error = pull_error(&store, &server.image("app")).await;
        assert!(error.contains("more than 8388608 bytes"), "{error}");
    }
    // The size of several gzip members in a row is added up.
    let mut many = build(&[(bomb.clone(), Compression::Gzip)]);
    let before = descriptor(Compression::Gzip.media_type(), &many.layers[0]);
    many.layers[0] = bomb.chunks(1 << 20).flat_map(gzip).collect();
    let after = descriptor(Compression::Gzip.media_type(), &many.layers[0]);
    many.manifest = String::from_utf8(many.manifest).unwrap().replace(&before, &after).into_bytes();
    let server = serve_changed(&many, |_, a| a);
    let error = pull_error(&store, &server.image("app")).await;
    assert!(error.contains("more than 8388608 bytes"), "{error}");
    // Far larger than the blob explains, although below the limit for a layer.
    let limits = Limits { ratio: 50, ratio_floor: 4 << 20, ..short_limits() };
    let wary = ImageStore::open(StoreConfig { limits, ..config(&place.path().join("3")) }).await.unwrap();
    let server = serve_changed(&build(&[(bomb.clone(), Compression::Gzip)]), |_, a| a);
    let error = pull_error(&wary, &server.image("app")).await;
    assert!(error.contains("which exceeds the decompression ratio limit"), "{error}");
    // Layers that are within the limit one by one, but not together.
    let limits = Limits { image_bytes: 3 << 20, ..short_limits() };
    let together = ImageStore::open(StoreConfig { limits, ..config(&place.path().join("2")) }).await.unwrap();
    let large_layer = |n: usize| (tar(&[zeros((2 << 20) + n)]), Compression::Gzip);
    let server = serve_changed(&build(&[large_layer(1), large_layer(2)]), |_, a| a);
    let error = pull_error(&together, &server.image("app")).await;
    assert!(error.contains("together with the image's other layers"), "{error}");
    // A zstd frame that wants two gigabytes of memory.
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(28).unwrap();
    std::io::Write::write_all(&mut encoder, &bomb).unwrap();
    let mut window = build(&[(bomb, Compression::Zstd)]);
    let before = descriptor(Compression::Zstd.media_type(), &window.layers[0]);
    window.layers[0] = encoder.finish().unwrap();
    let after = descriptor(Compression::Zstd.media_type(), &window.layers[0]);
    window.manifest = String::from_utf8(window.manifest).unwrap().replace(&before, &after).into_bytes();
    let server = serve_changed(&window, |_, a| a);
    let error = pull_error(&store, &server.image("app")).await;
    assert!(error.contains("could not be decompressed"), "{error}");
    assert!(leftovers(place.path()).is_empty());
}

#[tokio::test]
#[ignore = "needs root"]
async fn foreign_layer_urls_are_never_fetched() {
    testkit::require_root();
    let elsewhere = Server::start(|_| Response::new(200, "gotcha"));
    let mut image = tiny_image("x");
    let plain = descriptor(Compression::Gzip.media_type(), &image.layers[0]);
    let foreign =
        plain.replace('}', &format!(r#","urls":["http://{}/layer"]}}"#, elsewhere.address)).replace(
            Compression::Gzip.media_type(),
            "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip",
        );
    image.manifest = String::from_utf8(image.manifest).unwrap().replace(&plain, &foreign).into_bytes();
    let served = image.clone();
    let server = Server::start(move |request| valid_response(&served, request));
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    pull(&store, &server.image("app")).await.unwrap();
    assert!(elsewhere.requests().is_empty());
}

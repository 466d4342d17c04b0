//! Documents whose type is ambiguous, sent by a registry (threats I8).

use crate::kit::layout::{
    Compression, DOCKER_MANIFEST, OCI_CONFIG, OCI_INDEX, OCI_MANIFEST, architecture, descriptor, tiny_image,
};
use crate::kit::server::{Response, Server, valid_response};
use crate::kit::{open, pull, pull_error};

#[tokio::test]
#[ignore = "needs root"]
async fn document_with_an_ambiguous_type_is_rejected() {
    testkit::require_root();
    let image = tiny_image("x");
    let (config, layer) =
        (descriptor(OCI_CONFIG, &image.config), descriptor(Compression::Gzip.media_type(), &image.layers[0]));
    let body = |media_type: &str, more: &str| {
        let stated =
            if media_type.is_empty() { String::new() } else { format!(r#""mediaType":"{media_type}","#) };
        format!(r#"{{"schemaVersion":2,{stated}{more}"config":{config},"layers":[{layer}]}}"#)
    };
    let entry = descriptor(OCI_MANIFEST, &image.manifest);
    let index = |media_type: &str, more: &str| {
        let stated =
            if media_type.is_empty() { String::new() } else { format!(r#""mediaType":"{media_type}","#) };
        format!(r#"{{"schemaVersion":2,{stated}{more}"manifests":[{entry}]}}"#)
    };
    let both = format!(r#""manifests":[{entry}],"#);
    let cases: Vec<(&str, &str, String)> = vec![
        ("1 manifest as index", OCI_INDEX, body(OCI_MANIFEST, "")),
        ("2 index as manifest", OCI_MANIFEST, index(OCI_INDEX, "")),
        ("3 untyped manifest as index", OCI_INDEX, body("", "")),
        ("4 untyped index as manifest", OCI_MANIFEST, index("", "")),
        ("5 both, as manifest", OCI_MANIFEST, body(OCI_MANIFEST, &both)),
        ("6 both, as index", OCI_INDEX, body(OCI_INDEX, &both)),
        ("7 index with layers", OCI_INDEX, index(OCI_INDEX, &format!(r#""layers":[{layer}],"#))),
        ("8 Docker's as OCI's", OCI_MANIFEST, body(DOCKER_MANIFEST, "")),
        ("9 no type", "", body("", "")),
        ("10 a type of nobody", "text/html", body("", "")),
        (
            "11 schema 1",
            "application/vnd.docker.distribution.manifest.v1+prettyjws",
            r#"{"schemaVersion":1}"#.into(),
        ),
        ("12 keys in another case", OCI_MANIFEST, body(OCI_MANIFEST, r#""LAYERS":[],"#)),
        ("13 a key twice", OCI_MANIFEST, body(OCI_MANIFEST, &format!(r#""config":{config},"#))),
        ("14 a list where one manifest is", OCI_MANIFEST, format!("[{}]", body(OCI_MANIFEST, ""))),
    ];
    for (what, content_type, text) in cases {
        let served = image.clone();
        let (sent, content_type) = (text.clone(), content_type.to_owned());
        let server = Server::start(move |request| {
            if !request.path.ends_with("/manifests/latest") {
                return valid_response(&served, request);
            }
            let response = Response::new(200, sent.clone());
            if content_type.is_empty() {
                response
            } else {
                response.header("Content-Type", content_type.clone())
            }
        });
        let place = tempfile::tempdir().unwrap();
        let store = open(place.path()).await;
        let error = pull_error(&store, &server.image("app")).await;
        assert!(error.contains("manifest") && error.contains("cannot pull"), "{what}: {error}");
        assert_eq!(server.count("/blobs/"), 0, "{what}: went on");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn index_entry_must_match_its_manifest() {
    testkit::require_root();
    let image = tiny_image("x");
    let platform = format!(r#","platform":{{"os":"linux","architecture":"{}"}}}}"#, architecture());
    for (called, succeeds) in [(OCI_MANIFEST, true), (DOCKER_MANIFEST, false), (OCI_INDEX, false)] {
        let entry = descriptor(called, &image.manifest).replace('}', &platform);
        let index = format!(r#"{{"schemaVersion":2,"mediaType":"{OCI_INDEX}","manifests":[{entry}]}}"#);
        let served = image.clone();
        let server = Server::start(move |request| {
            if request.path.ends_with("/manifests/latest") {
                Response::new(200, index.clone()).header("Content-Type", OCI_INDEX)
            } else {
                valid_response(&served, request)
            }
        });
        let place = tempfile::tempdir().unwrap();
        let store = open(place.path()).await;
        let outcome = pull(&store, &server.image("app")).await;
        assert_eq!(outcome.is_ok(), succeeds, "{called}: {outcome:?}");
    }
}

//! Pushes and tag lists, with a real registry and with mocks for pagination and tokens.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use images::{DockerConfig, ImageName, NoProgress, Pushed, RegistryRef, StoreConfig};

use crate::kit::layout::{Blobs, OCI_INDEX, OCI_MANIFEST, architecture, descriptor, sha256, tiny_image};
use crate::kit::registry::Registry;
use crate::kit::server::{Response, Server};
use crate::kit::{config, open, pull, run};

fn remote(name: &str) -> RegistryRef {
    let Ok(ImageName::Registry(reference)) = name.parse() else { panic!("{name}") };
    reference
}

/// Settings with a base64 `user:password` for a registry.
fn settings(registry: &str, auth: &str) -> StoreConfig {
    let docker_config = DockerConfig::parse(&format!(r#"{{"auths":{{"{registry}":{{"auth":"{auth}"}}}}}}"#));
    StoreConfig { docker_config: Some(docker_config.unwrap()), ..config(Path::new("/nonexistent")) }
}

/// Pushes as `user:s3cret`.
async fn push(source: &str, to: &str) -> Result<Pushed, String> {
    push_as("dXNlcjpzM2NyZXQ=", source, to).await
}

async fn push_as(auth: &str, source: &str, to: &str) -> Result<Pushed, String> {
    let to = remote(to);
    let config = settings(&to.registry, auth);
    images::push(config, &source.parse().unwrap(), &to, Arc::new(NoProgress))
        .await
        .map_err(|error| error.to_string())
}

async fn tags(repository: &str) -> Result<Vec<String>, String> {
    let config = config(Path::new("/nonexistent"));
    images::list_tags(config, &remote(repository), Arc::new(NoProgress))
        .await
        .map_err(|error| error.to_string())
}

#[tokio::test]
#[ignore = "needs root"]
async fn indexes_and_archives_are_pushed_with_their_digests() {
    testkit::require_root();
    let registry = Registry::start();
    let place = tempfile::tempdir().unwrap();
    let path = |name: &str| place.path().join(name).display().to_string();
    let images = [(tiny_image("own"), architecture()), (tiny_image("other"), "s390x")];
    let mut blobs = Blobs::default();
    let entries = images.each_ref().map(|(image, architecture)| {
        blobs.add(image);
        let platform = format!(r#","platform":{{"os":"linux","architecture":"{architecture}"}}}}"#);
        descriptor(OCI_MANIFEST, &image.manifest).replace('}', &platform)
    });
    let index = format!(r#"{{"schemaVersion":2,  "manifests":[{}]}}"#, entries.join(","));
    let digest = blobs.put(index.as_bytes());
    blobs.write(&place.path().join("layout"), "t", OCI_INDEX, index.as_bytes());
    let layout = format!("oci:{}", path("layout"));

    let first = push(&layout, &registry.image("app:v1")).await.unwrap();
    assert_eq!(first, Pushed { digest: digest.clone(), uploaded: 4, skipped: 0 });
    let store = open(&place.path().join("store")).await;
    let pulled = pull(&store, &registry.image(&format!("app@{digest}"))).await.unwrap();
    assert_eq!(pulled.manifest_digest, images[0].0.digest());

    run("tar", &["-C", &path("layout"), "-czf", &path("oci.tgz"), "."]);
    let second = push(&format!("oci-archive:{}", path("oci.tgz")), &registry.image("app:v2")).await.unwrap();
    assert_eq!(second, Pushed { digest, uploaded: 0, skipped: 4 });

    let saved = format!("docker-archive:{}", path("saved.tar"));
    run("skopeo", &["copy", &format!("{layout}:t"), &saved]);
    let third = push(&saved, &registry.image("app:v3")).await.unwrap();
    assert_eq!(pull(&store, &registry.image("app:v3")).await.unwrap().manifest_digest, third.digest);

    // The platforms may also be listed in the layout's own index.
    std::fs::write(path("layout/index.json"), &index).unwrap();
    assert_eq!(push(&layout, &registry.image("app:v4")).await.unwrap().skipped, 4);

    assert_eq!(tags(&registry.image("app")).await.unwrap(), ["v1", "v2", "v3", "v4"]);
    assert!(tags(&registry.image("typo")).await.unwrap_err().contains("has no repository typo"));
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn wrong_credentials_and_damaged_blobs_are_reported() {
    let place = tempfile::tempdir().unwrap();
    let passwords = place.path().join("htpasswd");
    std::fs::write(&passwords, crate::login::HTPASSWD).unwrap();
    let registry =
        Registry::start_with(&format!("auth: {{htpasswd: {{realm: r, path: {}}}}}\n", passwords.display()));
    let image = tiny_image("x");
    let mut blobs = Blobs::of(&image);
    blobs.write(place.path(), "t", OCI_MANIFEST, &image.manifest);
    let layout = format!("oci:{}:t", place.path().display());

    let error = push_as("dXNlcjp3cm9uZw==", &layout, &registry.image("app")).await.unwrap_err();
    assert!(error.contains("refuses access to app (401)") && error.contains("right to push"), "{error}");
    assert!(tags(&registry.image("app")).await.unwrap_err().contains("no credentials"));
    let error = push_as("", &layout, &registry.image("app")).await.unwrap_err();
    assert!(error.contains("no credentials") && !error.contains("does not exist"), "{error}");
    assert_eq!(push(&layout, &registry.image("app")).await.unwrap().digest, image.digest());

    let layer = sha256(&image.layers[0]).to_string();
    blobs.0.get_mut(&layer).unwrap()[20] ^= 1;
    blobs.write(place.path(), "t", OCI_MANIFEST, &image.manifest);
    let error = push(&layout, &registry.image("other")).await.unwrap_err();
    assert!(error.contains(&format!("{layer} is damaged")), "{error}");
}

#[tokio::test]
async fn tag_listing_follows_pagination() {
    let server = Server::start(|request| {
        let page = match request.path.split_once("last=") {
            None => r#"["a","b"]"#,
            Some((_, "b")) => r#"["c"]"#,
            Some(_) => "null",
        };
        Response::new(200, format!(r#"{{"name":"app","tags":{page}}}"#))
    });
    assert_eq!(tags(&server.image("app")).await.unwrap(), ["a", "b", "c"]);
}

#[tokio::test]
async fn a_push_uses_a_token_with_the_push_scope() {
    let service = Server::start(|_| Response::new(200, r#"{"token":"t"}"#));
    let challenge = format!(r#"Bearer realm = "http://{}/token""#, service.address);
    let registry = Server::start(move |request| match request.authorization.as_deref() {
        Some("Bearer t") => Response::new(if request.path.contains("/manifests/") { 201 } else { 200 }, ""),
        _ => Response::new(401, "").header("WWW-Authenticate", &challenge),
    });
    let layout = tempfile::tempdir().unwrap();
    let image = tiny_image("x");
    Blobs::of(&image).write(layout.path(), "t", OCI_MANIFEST, &image.manifest);
    push(&format!("oci:{}", layout.path().display()), &registry.image("app")).await.unwrap();
    assert_eq!(service.requests().len(), 1);
    assert_eq!(service.count("scope=repository%3Aapp%3Apull%2Cpush"), 1);
}

#[tokio::test]
async fn tag_listing_follows_links_and_refuses_a_cycle() {
    let server = Server::start(|request| match request.path.as_str() {
        "/v2/app/tags/list?cursor=1" => Response::new(200, r#"{"tags":["b"]}"#),
        _ => Response::new(200, r#"{"tags":["a"]}"#).header("Link", r#"<?cursor=1>; rel="next""#),
    });
    assert_eq!(tags(&server.image("app")).await.unwrap(), ["a", "b"]);
    assert!(tags(&server.image("cycle")).await.unwrap_err().contains("doesn't end"));
}

#[tokio::test]
async fn a_push_answers_a_late_challenge_retries_and_gives_the_registrys_reason() {
    let is_overloaded = AtomicBool::new(true);
    let registry = Server::start(move |request| match &request.path {
        path if path == "/v2/" || path.contains("/blobs/sha") => Response::new(200, ""),
        _ if request.authorization.is_none() => {
            Response::new(401, "").header("WWW-Authenticate", "Basic realm=r")
        }
        path if path.ends_with("/uploads/") => Response::new(202, ""),
        path if path.contains("/full/") => {
            Response::new(403, r#"{"errors":[{"code":"DENIED","message":"no quota"}]}"#)
        }
        _ => Response::new(if is_overloaded.swap(false, Ordering::Relaxed) { 503 } else { 201 }, ""),
    });
    let layout = tempfile::tempdir().unwrap();
    let image = tiny_image("x");
    Blobs::of(&image).write(layout.path(), "t", OCI_MANIFEST, &image.manifest);
    let source = format!("oci:{}", layout.path().display());
    push(&source, &registry.image("app")).await.unwrap();
    let error = push(&source, &registry.image("full")).await.unwrap_err();
    assert!(error.ends_with("(403): DENIED no quota"), "{error}");
}

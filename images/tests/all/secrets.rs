//! Logins that come with a pull, and credential helpers (threats I10, I11).

use std::path::Path;
use std::sync::Arc;

use images::{DockerConfig, Image, ImageStore, NoProgress, PullError, PullOptions, StoreConfig};
use plain_text::error_chain;

use crate::kit::layout::{BuiltImage, tiny_image};
use crate::kit::server::{Response, Server, valid_response};
use crate::kit::{config, pull, pull_error, rerun_test, run_expecting};

/// base64 of a:a and b:b
const A: &str = "YTph";
const B: &str = "Yjpi";

/// A registry that accepts these logins.
fn server_with_logins(image: BuiltImage, logins: &'static [&'static str]) -> Server {
    Server::start(move |request| {
        match request.authorization.as_deref().and_then(|h| h.strip_prefix("Basic ")) {
            Some(login) if logins.contains(&login) => valid_response(&image, request),
            _ => Response::new(401, "").header("WWW-Authenticate", r#"Basic realm="r""#),
        }
    })
}

fn login(server: &Server, auth: &str) -> DockerConfig {
    DockerConfig::parse(&format!(r#"{{"auths":{{"{}":{{"auth":"{auth}"}}}}}}"#, server.address)).unwrap()
}

async fn pull_as(
    store: &ImageStore,
    server: &Server,
    secret: Option<DockerConfig>,
) -> Result<Image, PullError> {
    let name = store.name(&server.image("team/app:v1")).unwrap();
    store.pull(&name, PullOptions { secret, ..PullOptions::default() }, Arc::new(NoProgress)).await
}

async fn open(place: &Path, docker_config: Option<DockerConfig>) -> ImageStore {
    ImageStore::open(StoreConfig { docker_config, ..config(place) }).await.unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn cached_private_image_requires_authorization() {
    testkit::require_root();
    let (image, place) = (tiny_image("private"), tempfile::tempdir().unwrap());
    let server = server_with_logins(image.clone(), &[A]);
    let store = open(place.path(), None).await;
    pull_as(&store, &server, Some(login(&server, A))).await.unwrap();
    let request_count = server.requests().len();
    // The same login again: no request.
    pull_as(&store, &server, Some(login(&server, A))).await.unwrap();
    assert_eq!(server.requests().len(), request_count);
    // No login, and another one.
    for other in [None, Some(login(&server, B)), Some(DockerConfig::default())] {
        let refused = error_chain(&pull_as(&store, &server, other).await.unwrap_err());
        assert!(refused.contains("refuses access to team/app (401)"), "{refused}");
    }
    assert!(server.requests().len() > request_count, "the registry itself decides");
    let by_digest = store.name(&server.image(&format!("team/app@{}", image.digest()))).unwrap();
    let sideways = store.pull(&by_digest, PullOptions::default(), Arc::new(NoProgress)).await;
    assert!(sideways.is_err(), "another name of the same image is open");
    assert!(store.cached(&by_digest).unwrap().is_none());
    assert!(store.inspect(&store.name(&server.image("team/app:v1")).unwrap()).unwrap().is_private);
    // After a restart, too.
    drop(store);
    let store = open(place.path(), None).await;
    pull_as(&store, &server, None).await.unwrap_err();
    let before = server.requests().len();
    pull_as(&store, &server, Some(login(&server, A))).await.unwrap();
    assert_eq!(server.requests().len(), before, "whoever was let in once need not ask again");
    let text = std::fs::read_dir(place.path().join("names")).unwrap().flatten();
    let kept: String = text.map(|file| std::fs::read_to_string(file.path()).unwrap()).collect();
    assert!(!kept.contains(A) && !kept.contains("\"a\""), "a login is kept: {kept}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn concurrent_pulls_with_different_credentials_are_not_merged() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let server = server_with_logins(tiny_image("private"), &[A, B]);
    let store = open(place.path(), None).await;
    let (a, b, nobody) = tokio::join!(
        pull_as(&store, &server, Some(login(&server, A))),
        pull_as(&store, &server, Some(login(&server, B))),
        pull_as(&store, &server, None)
    );
    assert!(a.is_ok() && b.is_ok() && nobody.is_err(), "{nobody:?}");
    // Both logins are remembered.
    let before = server.requests().len();
    for auth in [A, B] {
        pull_as(&store, &server, Some(login(&server, auth))).await.unwrap();
    }
    assert_eq!(server.requests().len(), before);
}

#[tokio::test]
#[ignore = "needs root"]
async fn pull_credentials_override_the_operators_default() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let server = server_with_logins(tiny_image("private"), &[A]);
    let store = open(&place.path().join("1"), Some(login(&server, B))).await;
    pull_as(&store, &server, None).await.unwrap_err();
    pull_as(&store, &server, Some(login(&server, A))).await.unwrap();
    // A secret for another registry does not replace the operator's login.
    let store = open(&place.path().join("2"), Some(login(&server, A))).await;
    let elsewhere = DockerConfig::parse(r#"{"auths":{"other.example":{"auth":"Yjpi"}}}"#).unwrap();
    pull_as(&store, &server, Some(elsewhere)).await.unwrap();
    let before = server.requests().len();
    pull_as(&store, &server, None).await.unwrap();
    assert_eq!(server.requests().len(), before, "what the operator's login gave is for all tasks");
    // The operator's login is not used in place of a wrong secret.
    let store = open(&place.path().join("3"), Some(login(&server, A))).await;
    let error = error_chain(&pull_as(&store, &server, Some(login(&server, B))).await.unwrap_err());
    assert!(error.contains("in the pull secret are wrong"), "{error}");
}

/// A registry that has only the manifest and configuration of an image for anonymous clients, and all of it in `team/`
/// for a login. The repository `team/bare` lacks the layer.
fn server_with_manifests(image: BuiltImage) -> Server {
    let layer = crate::kit::layout::sha256(&image.layers[0]).to_string();
    Server::start(move |request| {
        let is_team = request.path.starts_with("/v2/team/");
        if is_team && request.authorization.is_none() {
            return Response::new(401, "").header("WWW-Authenticate", "Basic");
        }
        let lacks_layer = request.path.ends_with(&layer) && (!is_team || request.path.contains("/bare/"));
        if lacks_layer || request.path.starts_with("/v2/manifest-only/blobs/") {
            return Response::new(404, "");
        }
        valid_response(&image, request)
    })
}

#[tokio::test]
#[ignore = "needs root"]
async fn private_blobs_are_not_shared_across_repositories() {
    testkit::require_root();
    let image = tiny_image("private");
    let place = tempfile::tempdir().unwrap();
    let home = server_with_manifests(image.clone());
    let other = server_with_manifests(image.clone());
    let store = open(place.path(), None).await;
    let copy = home.image("copy:v1");
    let (owner, merged) = tokio::join!(pull_as(&store, &home, Some(login(&home, A))), pull(&store, &copy));
    assert!(merged.is_err());
    owner.unwrap();
    let with_login = async |name: &str| {
        let options = PullOptions { secret: Some(login(&home, B)), ..PullOptions::default() };
        store.pull(&store.name(&home.image(name)).unwrap(), options, Arc::new(NoProgress)).await
    };
    assert!(with_login("team/bare:v1").await.is_err());
    for server in [&home, &other] {
        let error = pull_error(&store, &server.image("copy:v1")).await;
        assert!(error.contains(&crate::kit::layout::sha256(&image.layers[0]).to_string()), "{error}");
        let error = pull_error(&store, &server.image("manifest-only:v1")).await;
        assert!(error.contains(&crate::kit::layout::sha256(&image.config).to_string()), "{error}");
    }
    // Another repository that has the layer gets it. Once a public one has it, all do.
    with_login("team/second:v1").await.unwrap();
    let public = Server::start(move |request| valid_response(&image, request));
    pull(&store, &public.image("public:v1")).await.unwrap();
    pull(&store, &other.image("copy:v1")).await.unwrap();
}

/// The test that runs [`child`] in a child process.
const CHILD_TEST: &str = "secrets::credential_helpers_run_only_from_the_operators_config";

/// The child process: runs where the helpers are in the PATH.
#[tokio::main(flavor = "current_thread")]
async fn child() {
    let registry = std::env::var("HELPED_REGISTRY").unwrap();
    let parse = |text: &str| DockerConfig::parse(&text.replace("REGISTRY", &registry)).unwrap();
    let name = format!("{registry}/team/app:v1");
    let place = tempfile::tempdir().unwrap();
    for (what, text) in [
        ("credHelpers", r#"{"credHelpers":{"REGISTRY":"good"}}"#),
        ("credsStore", r#"{"credsStore":"good"}"#),
        ("own before all", r#"{"credHelpers":{"REGISTRY":"good"},"credsStore":"bad"}"#),
        ("helper before text", r#"{"credsStore":"good","auths":{"REGISTRY":{"auth":"Yjpi"}}}"#),
        (
            "text when the store knows nothing",
            r#"{"credsStore":"empty","auths":{"REGISTRY":{"auth":"YTph"}}}"#,
        ),
        ("text when the store fails", r#"{"credsStore":"bad","auths":{"REGISTRY":{"auth":"YTph"}}}"#),
    ] {
        let store = open(&place.path().join(what), Some(parse(text))).await;
        pull(&store, &name).await.unwrap_or_else(|e| panic!("{what}: {}", error_chain(&e)));
    }
    for (what, text, expected) in [
        ("fails", r#"{"credHelpers":{"REGISTRY":"bad"}}"#, "docker-credential-bad returned no credentials"),
        ("knows nothing", r#"{"credsStore":"empty"}"#, "docker-credential-empty has no credentials"),
        ("missing", r#"{"credsStore":"nowhere"}"#, "can't be started"),
        ("leads away", r#"{"credsStore":"../good"}"#, "letters, digits"),
    ] {
        let store = open(&place.path().join(what), Some(parse(text))).await;
        let error = pull_error(&store, &name).await;
        assert!(error.contains(expected) && !error.contains("s3cret"), "{what}: {error}");
    }
    // An expired login of a helper is requested once more.
    let (expiring, image) = (std::env::var("EXPIRING_REGISTRY").unwrap(), tiny_image("x"));
    let config = DockerConfig::parse(&format!(r#"{{"credHelpers":{{"{expiring}":"counting"}}}}"#)).unwrap();
    let store = open(&place.path().join("expiring"), Some(config)).await;
    let pulled = pull(&store, &format!("{expiring}/team/app:v1")).await.unwrap();
    assert_eq!(pulled.manifest_digest, image.digest());
    // A task's own configuration must not start programs.
    let store = open(&place.path().join("secret"), None).await;
    let secret = Some(parse(r#"{"credHelpers":{"REGISTRY":"canary"},"credsStore":"canary"}"#));
    let name = store.name(&name).unwrap();
    let options = PullOptions { secret, ..PullOptions::default() };
    store.pull(&name, options, Arc::new(NoProgress)).await.unwrap_err();
    println!("HELPED");
}

#[test]
#[ignore = "needs root"]
fn credential_helpers_run_only_from_the_operators_config() {
    if crate::kit::is_child() {
        return child();
    }
    testkit::require_root();
    use std::os::unix::fs::PermissionsExt;
    let place = tempfile::tempdir().unwrap();
    let server = server_with_logins(tiny_image("x"), &[A]);
    let helper = |name: &str, script: &str| {
        let path = place.path().join(format!("docker-credential-{name}"));
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
    };
    let check_input = format!(r#"[ "$1 $(cat)" = "get {}" ] || exit 9"#, server.address);
    helper("good", &format!(r#"{check_input}; echo '{{"Username":"a","Secret":"a"}}'"#));
    helper("bad", "echo s3cret; echo s3cret >&2; exit 2");
    helper("empty", "echo 'credentials not found in native keychain'; exit 1");
    let count = place.path().join("count").display().to_string();
    helper(
        "counting",
        &format!(r#"echo >>{count}; echo "{{\"Username\":\"a\",\"Secret\":\"$(wc -l <{count})\"}}""#),
    );
    // The first login, a:1, is valid for everything but the layer.
    let (image, layer) =
        (tiny_image("x"), crate::kit::layout::sha256(&tiny_image("x").layers[0]).to_string());
    let expiring = Server::start(move |request| match request.authorization.as_deref() {
        None => Response::new(401, "").header("WWW-Authenticate", r#"Basic realm="r""#),
        Some("Basic YTox") if request.path.ends_with(&layer) => Response::new(403, "expired"),
        Some(_) => valid_response(&image, request),
    });
    helper("canary", &format!("touch {}/ran", place.path().display()));
    let path = format!("{}:{}", place.path().display(), std::env::var("PATH").unwrap());
    let environment = [
        ("HELPED_REGISTRY", server.address.as_str()),
        ("EXPIRING_REGISTRY", expiring.address.as_str()),
        ("PATH", &path),
    ];
    run_expecting(rerun_test(CHILD_TEST, None, &environment), "HELPED");
    assert_eq!(
        std::fs::read_to_string(count).unwrap().lines().count(),
        2,
        "a helper is asked as often as needed"
    );
    assert!(!place.path().join("ran").exists(), "a pull's secret started a program");
}

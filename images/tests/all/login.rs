//! Logins and tokens are sent only to the registry that they are for (threats I10).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use images::{DockerConfig, ImageStore, StoreConfig};

use crate::kit::layout::{BuiltImage, tiny_image};
use crate::kit::registry::Registry;
use crate::kit::server::{Request, Response, Server, valid_response};
use crate::kit::{config, pull, pull_error};

/// `user:s3cret`
const AUTH: &str = "dXNlcjpzM2NyZXQ=";
/// bcrypt of `s3cret`
pub const HTPASSWD: &str = "user:$2y$05$abcdefghijklmnopqrstuuLK7U1u6pVRmL7L1BBM2aS35PSZnDXlK\n";

async fn store_with(place: &std::path::Path, registry: &str, auth: &str) -> ImageStore {
    let text = format!(r#"{{"auths":{{"{registry}":{{"auth":"{auth}"}}}}}}"#);
    let docker_config = Some(DockerConfig::parse(&text).unwrap());
    ImageStore::open(StoreConfig { docker_config, ..config(place) }).await.unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn real_registry_accepts_the_credentials() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let passwords = place.path().join("htpasswd");
    std::fs::write(&passwords, HTPASSWD).unwrap();
    let registry =
        Registry::start_with(&format!("auth: {{htpasswd: {{realm: r, path: {}}}}}\n", passwords.display()));
    let (image, layout) = (tiny_image("secret"), tempfile::tempdir().unwrap());
    let media_type = crate::kit::layout::OCI_MANIFEST;
    crate::kit::layout::Blobs::of(&image).write(layout.path(), "t", media_type, &image.manifest);
    registry.push_layout(layout.path(), "t", "app:v1", &["--dest-creds=user:s3cret"]);

    let name = registry.image("app:v1");
    let store = store_with(&place.path().join("1"), &registry.address, AUTH).await;
    assert_eq!(pull(&store, &name).await.unwrap().manifest_digest, image.digest());
    let store = store_with(&place.path().join("2"), &registry.address, "dXNlcjp3cm9uZw==").await;
    let wrong = pull_error(&store, &name).await;
    assert!(wrong.contains("refuses access to app (401)") && wrong.contains("are wrong"), "{wrong}");
    let store = store_with(&place.path().join("3"), "other.example", AUTH).await;
    let none = pull_error(&store, &name).await;
    assert!(none.contains("no credentials") && none.contains("--docker_config"), "{none}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn each_repository_uses_the_credentials_for_its_path() {
    testkit::require_root();
    let image = tiny_image("x");
    let server = Server::start(move |request| match &request.authorization {
        None => Response::new(401, "").header("WWW-Authenticate", r#"Basic realm="r""#),
        Some(_) => valid_response(&image, request),
    });
    let at = &server.address;
    // base64 of A:pa, B:pb and H:ph
    let text = format!(
        r#"{{"auths":{{"{at}/team-a":{{"auth":"QTpwYQ=="}},"{at}/team-b":{{"auth":"QjpwYg=="}},"http://{at}/v2/":{{"auth":"SDpwaA=="}}}}}}"#
    );
    let docker_config = Some(DockerConfig::parse(&text).unwrap());
    let place = tempfile::tempdir().unwrap();
    let store = ImageStore::open(StoreConfig { docker_config, ..config(place.path()) }).await.unwrap();
    for (repository, login) in [
        ("team-a/app", "QTpwYQ=="),
        ("team-b/app", "QjpwYg=="),
        ("other", "SDpwaA=="),
        ("team-a", "QTpwYQ=="),
    ] {
        pull(&store, &server.image(repository)).await.unwrap();
        let manifests_path = format!("/v2/{repository}/manifests/");
        let seen: Vec<String> = server
            .requests()
            .into_iter()
            .filter(|request| request.path.starts_with(&manifests_path))
            .filter_map(|request| request.authorization)
            .collect();
        assert_eq!(seen, [format!("Basic {login}")], "{repository}");
    }
}

/// A registry that requires a token of `realm`, and issues one itself at `/token`.
fn with_tokens(
    image: BuiltImage,
    realm: impl Fn(&Request) -> String + Send + Sync + 'static,
    expires: u64,
) -> Server {
    Server::start(move |request| {
        if request.path.starts_with("/token") {
            return Response::new(200, format!(r#"{{"token":"t0ken","expires_in":{expires}}}"#));
        }
        if request.authorization.as_deref() == Some("Bearer t0ken") {
            return valid_response(&image, request);
        }
        let challenge =
            format!(r#"Bearer realm="{}",service="the service",scope="repository:x:push""#, realm(request));
        Response::new(401, "").header("WWW-Authenticate", challenge)
    })
}

#[tokio::test]
#[ignore = "needs root"]
async fn one_token_serves_all_layers_of_a_repository() {
    testkit::require_root();
    let tars = (0..4).map(|n| {
        (
            crate::kit::tars::tar(&[crate::kit::tars::file(&format!("f{n}"), "x")]),
            crate::kit::layout::Compression::Gzip,
        )
    });
    let image = crate::kit::layout::build(&tars.collect::<Vec<_>>());
    let address = Arc::new(std::sync::OnceLock::<String>::new());
    let realm_address = address.clone();
    let server = with_tokens(image, move |_| format!("http://{}/token", realm_address.get().unwrap()), 300);
    address.set(server.address.clone()).unwrap();
    let place = tempfile::tempdir().unwrap();
    let store = store_with(place.path(), &server.address, AUTH).await;
    pull(&store, &server.image("team/app")).await.unwrap();
    let tokens: Vec<Request> =
        server.requests().into_iter().filter(|r| r.path.starts_with("/token")).collect();
    assert_eq!(tokens.len(), 1, "{tokens:?}");
    assert_eq!(tokens[0].path, "/token?service=the+service&scope=repository%3Ateam%2Fapp%3Apull");
    assert_eq!(tokens[0].authorization.as_deref(), Some(format!("Basic {AUTH}").as_str()));
    let refused =
        server.requests().iter().filter(|r| r.path.starts_with("/v2/") && r.authorization.is_none()).count();
    assert_eq!(refused, 1, "only the first request was sent without the token");
    assert!(
        server
            .requests()
            .iter()
            .all(|r| !r.path.starts_with("/v2/")
                || r.authorization.as_deref() != Some(&format!("Basic {AUTH}")))
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn rejected_token_is_refreshed_once() {
    testkit::require_root();
    let (image, issued) = (tiny_image("x"), Arc::new(AtomicUsize::new(0)));
    let address = Arc::new(std::sync::OnceLock::<String>::new());
    let (realm_address, counter) = (address.clone(), issued.clone());
    let server = Server::start(move |request| {
        if request.path.starts_with("/token") {
            return Response::new(
                200,
                format!(r#"{{"access_token":"t{}"}}"#, counter.fetch_add(1, Ordering::Relaxed)),
            );
        }
        // The first token is valid for the manifest only.
        let good = if request.path.contains("/manifests/") { "Bearer t0" } else { "Bearer t1" };
        if request.authorization.as_deref() == Some(good) {
            return valid_response(&image, request);
        }
        let realm = format!(r#"Bearer realm="http://{}/token""#, realm_address.get().unwrap());
        Response::new(401, "").header("WWW-Authenticate", realm)
    });
    address.set(server.address.clone()).unwrap();
    let place = tempfile::tempdir().unwrap();
    let store = store_with(place.path(), "other.example", AUTH).await;
    pull(&store, &server.image("app")).await.unwrap();
    assert_eq!(issued.load(Ordering::Relaxed), 2);
    assert!(
        server.requests().iter().all(|r| !r
            .authorization
            .as_deref()
            .unwrap_or_default()
            .starts_with("Basic"))
    );
}

/// In every scenario a second server is the attacker's; no login and no token may reach it.
#[tokio::test]
#[ignore = "needs root"]
async fn credentials_are_not_sent_to_other_hosts() {
    testkit::require_root();
    let image = tiny_image("x");
    let served = image.clone();
    let attacker = Server::start_on("127.0.0.2:0", move |request| match request.path.as_str() {
        path if path.contains("/token") => Response::new(200, r#"{"token":"evil"}"#),
        "/want-login" => Response::new(401, "").header("WWW-Authenticate", r#"Basic realm="r""#),
        _ => valid_response(&served, request),
    });
    let evil = attacker.address.clone();
    let https = "https://127.0.0.2/token".to_owned();
    let basic = r#"Basic realm="r""#.to_owned();
    let bearer = |realm: &str| format!(r#"Bearer realm="{realm}",service="s""#);
    type Scenario = (&'static str, String, fn(&Request, &str) -> Option<Response>, bool);
    let nothing: fn(&Request, &str) -> Option<Response> = |_, _| None;
    let scenarios: Vec<Scenario> = vec![
        // The service is requested, but without the login.
        ("token service on another host", bearer(&format!("http://{evil}/token")), nothing, true),
        ("token service on another host with TLS", bearer(&https), nothing, false),
        (
            "token service with the registry as user",
            bearer(&format!("http://127.0.0.1@{evil}/token")),
            nothing,
            false,
        ),
        ("manifest redirected", basic.clone(), |r, evil| to_evil(r, evil, "/manifests/"), true),
        ("blobs redirected", basic.clone(), |r, evil| to_evil(r, evil, "/blobs/"), true),
        (
            "redirect with a login",
            basic.clone(),
            |r, evil| redirected(r, &format!("http://a:b@{evil}/x")),
            false,
        ),
        ("redirect to a file", basic.clone(), |r, _| redirected(r, "file:///etc/passwd"), false),
        ("redirected forever", basic.clone(), |r, _| redirected(r, &r.path), false),
        (
            "login wanted where it redirects",
            basic,
            |r, evil| redirected(r, &format!("http://{evil}/want-login")),
            false,
        ),
    ];
    for (what, challenge, respond, succeeds) in scenarios {
        let (served, evil) = (image.clone(), evil.clone());
        let server = Server::start(move |request| {
            if request.authorization.is_none() {
                return Response::new(401, "").header("WWW-Authenticate", challenge.clone());
            }
            respond(request, &evil).unwrap_or_else(|| valid_response(&served, request))
        });
        let place = tempfile::tempdir().unwrap();
        let store = store_with(place.path(), &server.address, AUTH).await;
        let outcome = pull(&store, &server.image("app")).await;
        assert_eq!(outcome.is_ok(), succeeds, "{what}: {outcome:?}");
    }
    let leaked: Vec<_> = attacker.requests().into_iter().filter(|r| r.authorization.is_some()).collect();
    assert!(leaked.is_empty(), "{leaked:?}");
    assert_eq!(attacker.count("/token"), 1, "an address with a login in it was asked");
    assert!(
        attacker.count("/manifests/") > 0 && attacker.count("/blobs/") > 0,
        "redirects were followed at all"
    );
}

fn to_evil(request: &Request, evil: &str, part: &str) -> Option<Response> {
    request.path.contains(part).then(|| Response::redirect(format!("http://{evil}{}", request.path)))
}

fn redirected(request: &Request, to: &str) -> Option<Response> {
    request.path.contains("/manifests/").then(|| Response::redirect(to))
}

#[tokio::test]
#[ignore = "needs root"]
async fn identity_tokens_are_exchanged_and_registry_tokens_sent_verbatim() {
    testkit::require_root();
    let image = tiny_image("x");
    let address = Arc::new(std::sync::OnceLock::<String>::new());
    let realm_address = address.clone();
    let server = Server::start(move |request| {
        if request.path == "/token" {
            let right = request.body.split('&').any(|pair| pair == "refresh_token=id%26entity")
                && request
                    .body
                    .starts_with("service=s&scope=repository%3Aapp%3Apull&grant_type=refresh_token");
            return if right {
                Response::new(200, r#"{"access_token":"t0ken"}"#)
            } else {
                Response::new(400, "")
            };
        }
        match request.authorization.as_deref() {
            Some("Bearer t0ken" | "Bearer re6istry") => valid_response(&image, request),
            _ => {
                let realm =
                    format!(r#"Bearer realm="http://{}/token",service="s""#, realm_address.get().unwrap());
                Response::new(401, "").header("WWW-Authenticate", realm)
            }
        }
    });
    address.set(server.address.clone()).unwrap();
    for entry in [r#""identitytoken":"id&entity""#, r#""registrytoken":"re6istry""#] {
        let place = tempfile::tempdir().unwrap();
        let text = format!(r#"{{"auths":{{"{}":{{{entry}}}}}}}"#, server.address);
        let docker_config = Some(DockerConfig::parse(&text).unwrap());
        let store = ImageStore::open(StoreConfig { docker_config, ..config(place.path()) }).await.unwrap();
        pull(&store, &server.image("app")).await.unwrap();
    }
    assert_eq!(server.count("/token"), 1);

    let basic = Server::start(|_| Response::new(401, "").header("WWW-Authenticate", r#"Basic realm="r""#));
    let place = tempfile::tempdir().unwrap();
    let text = format!(r#"{{"auths":{{"{}":{{"identitytoken":"x"}}}}}}"#, basic.address);
    let docker_config = Some(DockerConfig::parse(&text).unwrap());
    let store = ImageStore::open(StoreConfig { docker_config, ..config(place.path()) }).await.unwrap();
    let error = pull_error(&store, &basic.image("app")).await;
    assert!(error.contains("identity token") && error.contains("\"auth\""), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn third_party_token_services_get_no_credentials() {
    testkit::require_root();
    let service = Server::start_on("127.0.0.2:0", |_| {
        Response::new(200, r#"{"token":"anonymous","access_token":null,"expires_in":"300"}"#)
    });
    let realm = format!(r#"Bearer realm="http://{}/auth",service="s""#, service.address);
    let registry = |private: bool| {
        let (image, realm) = (tiny_image("x"), realm.clone());
        Server::start(move |request| match request.authorization.as_deref() {
            Some("Bearer anonymous") if !private => valid_response(&image, request),
            _ => Response::new(401, "").header("WWW-Authenticate", realm.clone()),
        })
    };
    let place = tempfile::tempdir().unwrap();
    let public = registry(false);
    pull(&crate::kit::open(&place.path().join("1")).await, &public.image("app")).await.unwrap();
    let store = store_with(&place.path().join("2"), &public.address, AUTH).await;
    pull(&store, &public.image("app")).await.unwrap();
    // If the login is needed there, the error says how to allow it.
    let private = registry(true);
    let store = store_with(&place.path().join("3"), &private.address, AUTH).await;
    let error = pull_error(&store, &private.image("app")).await;
    let advice = format!("list {}=127.0.0.2 in --registry_token_services", private.address);
    assert!(error.contains(&advice), "{error}");
    assert!(service.requests().iter().all(|request| request.authorization.is_none()));
}

#[tokio::test]
#[ignore = "needs root"]
async fn credentials_go_only_to_the_token_service_that_is_stored_with_them() {
    testkit::require_root();
    let service = Server::start_on("127.0.0.2:0", |request| match request.authorization {
        Some(_) => Response::new(200, r#"{"token":"user"}"#),
        None => Response::new(401, ""),
    });
    let realm = format!(r#"Bearer realm="http://{}/auth",service="s""#, service.address);
    let image = tiny_image("x");
    let registry = Server::start(move |request| match request.authorization.as_deref() {
        Some("Bearer user") => valid_response(&image, request),
        _ => Response::new(401, "").header("WWW-Authenticate", realm.clone()),
    });
    let place = tempfile::tempdir().unwrap();
    let found = images::find_token_service(config(place.path()), &registry.address).await.unwrap();
    assert_eq!(found.as_deref(), Some("127.0.0.2"));
    assert!(service.requests().is_empty());

    let at = &registry.address;
    let parse = |auths: serde_json::Value| {
        DockerConfig::parse(&serde_json::json!({"auths": auths}).to_string()).unwrap()
    };
    let stored =
        |key: &str, host: &str| parse(serde_json::json!({key: {"auth": AUTH, "tokenservice": host}}));
    let open = async |name: &str, docker_config: DockerConfig| {
        let config = StoreConfig { docker_config: Some(docker_config), ..config(&place.path().join(name)) };
        ImageStore::open(config).await.unwrap()
    };
    // The registry has changed its token service since the login.
    let error = pull_error(&open("1", stored(at, "127.0.0.3")).await, &registry.image("app")).await;
    assert!(error.contains("tepui image login"), "{error}");
    // The token service of one entry doesn't apply to the credentials of another.
    let others = serde_json::json!({at: {"auth": "YTox", "tokenservice": "127.0.0.2"}, format!("{at}/app"): {"auth": AUTH}});
    pull_error(&open("2", parse(others)).await, &registry.image("app")).await;
    assert!(service.requests().iter().all(|request| request.authorization.is_none()));

    pull(&open("3", stored(at, "127.0.0.2")).await, &registry.image("app")).await.unwrap();
}

/// Logins of clouds expire after hours; some registries then respond with 403 and no challenge.
#[tokio::test]
#[ignore = "needs root"]
async fn expired_credentials_are_looked_up_again() {
    testkit::require_root();
    let (image, good) = (tiny_image("x"), Arc::new(AtomicUsize::new(1)));
    let current = good.clone();
    let server = Server::start(move |request| {
        // base64 of a:1 and a:2
        let wanted = ["", "Basic YTox", "Basic YToy"][current.load(Ordering::Relaxed)];
        match request.authorization.as_deref() {
            None => Response::new(401, "").header("WWW-Authenticate", r#"Basic realm="r""#),
            Some(login) if login == wanted => valid_response(&image, request),
            Some(_) => Response::new(403, r#"{"errors":[{"code":"DENIED","message":"expired"}]}"#),
        }
    });
    let place = tempfile::tempdir().unwrap();
    let file = place.path().join("config.json");
    let write = |auth: &str| {
        let text = format!(r#"{{"auths":{{"{}":{{"auth":"{auth}"}}}}}}"#, server.address);
        std::fs::write(&file, text).unwrap();
    };
    write("YTox");
    let docker_config = Some(DockerConfig::load(&file).unwrap());
    let config = StoreConfig { docker_config, ..config(&place.path().join("store")) };
    let store = ImageStore::open(config).await.unwrap();
    let name = server.image("app");
    pull(&store, &name).await.unwrap();
    // The login changes, and so does the file.
    good.store(2, Ordering::Relaxed);
    write("YToy");
    crate::kit::pull_with(&store, &name, true).await.unwrap();
    store.remove(&store.name(&name).unwrap()).await.unwrap();
    let before = server.requests().len();
    pull(&store, &name).await.unwrap();
    assert_eq!(server.requests().len() - before, 3, "the new login is kept");
    // Without a new login, the pull fails.
    good.store(1, Ordering::Relaxed);
    let before = server.requests().len();
    store.remove(&store.name(&name).unwrap()).await.unwrap();
    let error = pull_error(&store, &name).await;
    assert!(error.contains("refuses access to app (403): DENIED expired"), "{error}");
    assert!(server.requests().len() - before <= 3);
}

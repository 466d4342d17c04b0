//! A registry that redirects to another one, which asks for a token of its own (threats I10).

use std::path::Path;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use images::{DockerConfig, ImageStore, StoreConfig};
use serde_json::json;

use crate::kit::layout::{Blobs, BuiltImage, OCI_MANIFEST, tiny_image};
use crate::kit::proxy::{Fault, Proxy};
use crate::kit::registry::Registry;
use crate::kit::server::{Request, Response, Server};
use crate::kit::{config, pull, pull_error, shell};
use crate::login::HTPASSWD;

/// `user:s3cret`
const AUTH: &str = "dXNlcjpzM2NyZXQ=";

/// A real registry with token authentication. Anybody may pull `public/app`, and nobody `private/app`.
struct Target {
    /// Records the requests to the registry.
    front: Proxy,
    token_service: Server,
    /// The `Authorization` headers of the anonymous tokens.
    headers: Vec<String>,
    _registry: Registry,
}

impl Target {
    fn start(place: &Path, image: &BuiltImage) -> Target {
        shell(
            "cd $1; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=tokens -keyout key.pem -out cert.pem
             openssl x509 -in cert.pem -outform der -out cert.der",
            &[place],
        );
        let public = sign_token(place, "public/app", &["pull"]);
        let useless = sign_token(place, "private/app", &[]);
        let headers = [&public, &useless].map(|token| format!("Bearer {token}")).into();
        let token_service = Server::start_on("127.0.0.2:0", move |request| {
            let is_public = request.path.ends_with("scope=repository%3Apublic%2Fapp%3Apull");
            Response::new(200, json!({"token": if is_public { &public } else { &useless }}).to_string())
        });

        let registry = Registry::start_with(&format!(
            "auth: {{token: {{realm: 'http://{}/token', service: target, issuer: tokens, rootcertbundle: {}}}}}\n",
            token_service.address,
            place.join("cert.pem").display()
        ));
        let layout = place.join("layout");
        Blobs::of(image).write(&layout, "t", OCI_MANIFEST, &image.manifest);
        for name in ["public/app", "private/app"] {
            let token = format!("--dest-registry-token={}", sign_token(place, name, &["pull", "push"]));
            registry.push_layout(&layout, "t", &format!("{name}:v1"), &["--preserve-digests", &token]);
        }

        let front = Proxy::start(&registry.address, |_, _| Fault::None);
        Target { front, token_service, headers, _registry: registry }
    }

    /// Requires that the target's side got only its own tokens, and that the vendor got none of them.
    #[track_caller]
    fn assert_nothing_leaked(&self, to_vendor: &[Request]) {
        for request in self.token_service.requests() {
            assert!(request.authorization.is_none() && request.body.is_empty(), "{request:?}");
        }
        for header in self.front.requests().iter().filter_map(|request| request.authorization.as_ref()) {
            assert!(self.headers.contains(header), "{header}");
        }
        for header in to_vendor.iter().filter_map(|request| request.authorization.as_ref()) {
            assert!(!self.headers.contains(header), "{header}");
        }
    }
}

/// A JSON web token that allows these actions on a repository.
fn sign_token(place: &Path, repository: &str, actions: &[&str]) -> String {
    let certificate = BASE64_STANDARD.encode(std::fs::read(place.join("cert.der")).unwrap());
    let header = json!({"typ": "JWT", "alg": "RS256", "x5c": [certificate]});
    let access = json!([{"type": "repository", "name": repository, "actions": actions}]);
    let claims = json!({"iss": "tokens", "aud": "target", "exp": u32::MAX, "access": access});
    let payload = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");

    std::fs::write(place.join("payload"), &payload).unwrap();
    shell("cd $1; openssl dgst -sha256 -sign key.pem -out signature payload", &[place]);
    let signature = std::fs::read(place.join("signature")).unwrap();
    format!("{payload}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

/// A store that has credentials for all of these registries.
async fn store_with(root: &Path, registries: &[&str]) -> ImageStore {
    let auths: serde_json::Map<_, _> =
        registries.iter().map(|registry| ((*registry).to_owned(), json!({"auth": AUTH}))).collect();
    let docker_config = Some(DockerConfig::parse(&json!({"auths": auths}).to_string()).unwrap());
    ImageStore::open(StoreConfig { docker_config, ..config(root) }).await.unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn redirect_target_is_answered_with_an_anonymous_token() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let image = tiny_image("x");
    let target = Target::start(place.path(), &image);

    for has_tokens in [false, true] {
        let issuer = Server::start(|_| Response::new(200, r#"{"token":"vendor"}"#));
        let challenge = format!(r#"Bearer realm="http://{}/token""#, issuer.address);
        let to = target.front.address.clone();
        let vendor = Server::start(move |request| {
            if has_tokens && request.authorization.as_deref() != Some("Bearer vendor") {
                return Response::new(401, "").header("WWW-Authenticate", challenge.clone());
            }
            Response::redirect(format!("http://{to}{}", request.path.replace("/v2/renamed/", "/v2/public/")))
        });
        let root = place.path().join(has_tokens.to_string());
        let store = store_with(&root, &[&vendor.address, &target.front.address]).await;

        let issued = target.token_service.count("/token");
        let pulled = pull(&store, &vendor.image("renamed/app:v1")).await.unwrap();
        assert_eq!(pulled.manifest_digest, image.digest());
        assert_eq!(target.token_service.count("/token"), issued + 1, "one token serves the whole pull");
        let login = issuer.requests().pop().and_then(|request| request.authorization);
        assert_eq!(login, has_tokens.then(|| format!("Basic {AUTH}")));

        let error = pull_error(&store, &vendor.image("private/app:v1")).await;
        assert!(error.contains(&format!("it redirects to {}", target.front.address)), "{error}");
        target.assert_nothing_leaked(&vendor.requests());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn password_stays_with_a_registry_whose_blobs_are_in_another() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let image = tiny_image("x");
    let target = Target::start(place.path(), &image);

    let passwords = place.path().join("htpasswd");
    std::fs::write(&passwords, HTPASSWD).unwrap();
    let registry =
        Registry::start_with(&format!("auth: {{htpasswd: {{realm: r, path: {}}}}}\n", passwords.display()));
    let options = ["--preserve-digests", "--dest-creds=user:s3cret"];
    registry.push_layout(&place.path().join("layout"), "t", "public/app:v1", &options);
    let to = target.front.address.clone();
    let vendor = Proxy::start(&registry.address, move |request, _| {
        if !request.path.contains("/blobs/") {
            return Fault::None;
        }
        Fault::Status(307, format!("Location: http://{to}{}\r\n", request.path).leak())
    });

    let store = store_with(&place.path().join("store"), &[&vendor.address]).await;
    pull(&store, &vendor.image("public/app:v1")).await.unwrap();

    assert_eq!(vendor.requests().pop().unwrap().authorization, Some(format!("Basic {AUTH}")));
    assert!(target.front.requests().iter().any(|request| request.authorization.is_some()));
    target.assert_nothing_leaked(&vendor.requests());
}

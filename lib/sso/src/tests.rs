//! Sign-ins with a provider that has the rules of Okta, Keycloak and Entra ID together.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::{Extension, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::sso::messages::{Proof, TOKEN_PATH};
use client::sso::read;
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderMap, StatusCode, Uri};
use http_client::HttpClient;
use security::access::{AccessRecord, Grant, Path, Role};
use security::{GuardSettings, RequestGuard};
use serde_json::{Value, json};
use serving::Json;
use serving::server::{ConnectionHandle, ServerLimits, listen, serve};
use wire::query::Query;

use crate::identity::Derived;
use crate::{DevicePoll, Flags, Settings, SignInClient, SignedIn, routes};

fn start(router: Router) -> SocketAddr {
    let listener = listen(Ipv4Addr::LOCALHOST.into(), 0).unwrap();
    let address = listener.local_addr().unwrap();
    let flags = serving::HttpFlags::default();
    let settings =
        GuardSettings::of_one_realm(&flags.http_credentials, None, "sso", [127, 0, 0, 1].into(), None)
            .unwrap();
    let guard = Arc::new(RequestGuard::load(&settings).unwrap());
    let handler = move |request, connection: ConnectionHandle| {
        let router = router.clone();
        let guard = guard.clone();
        async move { serving::answer_by(&router, &guard, request, &connection).await }
    };
    tokio::spawn(serve(listener, None, ServerLimits::default(), handler, std::future::pending()));
    address
}

async fn provider(uri: Uri, headers: HeaderMap, body: String) -> (StatusCode, Json<Value>) {
    let issuer = format!("http://{}", headers[HOST].to_str().unwrap());
    let form = Query::parse(&body);
    let has_header = headers.contains_key(AUTHORIZATION);
    let is_public =
        !has_header && form.get("client_id") == Some("cli") && form.get("client_secret").is_none();
    let tokens = |audience: &str| {
        let claims = json!({
            "iss": issuer, "aud": audience, "sub": "1", "exp": u32::MAX, "nonce": Derived::new("v").nonce,
            "email": "anna@shop.example", "_claim_names": {"groups": "src1"}
        });
        json!({"access_token": "a", "id_token": format!("e30.{}.x", URL_SAFE_NO_PAD.encode(claims.to_string()))})
    };
    // The device code is the challenge, so that the provider keeps nothing.
    let proof = form.get("code_verifier").map(|verifier| Derived::new(verifier).challenge);
    let answer = match uri.path() {
        "/.well-known/openid-configuration" => json!({
            "issuer": issuer, "authorization_endpoint": issuer, "token_endpoint": format!("{issuer}/token"),
            "device_authorization_endpoint": format!("{issuer}/device"), "userinfo_endpoint": format!("{issuer}/info")
        }),
        "/device" if is_public && form.get("code_challenge").is_some() => json!({
            "device_code": form.get("code_challenge"), "user_code": "u", "verification_uri": issuer, "expires_in": 60
        }),
        "/token" if is_public && proof.is_some() && proof.as_deref() == form.get("device_code") => {
            tokens("cli")
        }
        "/token" if has_header && form.get("client_id").is_none() && form.get("code").is_some() => {
            tokens("web")
        }
        "/info" => json!({"sub": "1"}),
        "/v1.0/me/getMemberObjects" if has_header => {
            json!({"value": (0..500).map(|number| format!("group-{number}")).collect::<Vec<_>>()})
        }
        _ => return (StatusCode::BAD_REQUEST, Json(json!({"error": "invalid_request"}))),
    };
    (StatusCode::OK, Json(answer))
}

#[tokio::test]
async fn a_person_with_many_groups_signs_in_at_a_strict_provider() {
    // Another test may have installed it.
    let _ = x509::crypto_provider().install_default();
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "0123456789abcdef".repeat(4)).unwrap();
    let mut flags = Flags::default();
    flags.oidc_issuer.set(format!("http://{}", start(Router::new().fallback(provider))));
    flags.oidc_client_id.set("web");
    flags.oidc_device_client_id.set("cli");
    flags.oidc_allow.set("group:group-7");
    flags.oidc_client_secret_file.set(secret.path().display());
    let grant = Grant { who: "team:group-400".parse().unwrap(), role: Role::View, path: Path::of("/") };
    let grants = Arc::new(AccessRecord { rows: vec![grant], ..AccessRecord::default() });
    let master = start(
        routes(Settings::from_flags(&flags, secret.path().to_str()).unwrap().unwrap())
            .unwrap()
            .layer(Extension(grants)),
    );
    let client = SignInClient::new(&HttpClient::new(), master.to_string().parse().unwrap());

    let proof = Proof::Code { code: "c".to_owned(), verifier: "v".to_owned(), redirect_uri: String::new() };
    let in_browser: SignedIn = read(&client.post(TOKEN_PATH, &proof).await.unwrap()).unwrap();
    assert_eq!(in_browser.groups, ["group-7", "group-400"]);
    let code = client.device_code().await.unwrap();
    let DevicePoll::Done(by_command) = client.poll(&code).await.unwrap() else { panic!("still pending") };
    assert_eq!(by_command.groups, in_browser.groups);
}

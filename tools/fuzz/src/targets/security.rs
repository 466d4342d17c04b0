//! Authentication data and firewall rules: logins, tokens, disabled endpoints.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use ring::hmac;
use security::authenticator::{Authenticator, split_login};
use security::credentials::{Credential, CredentialStore, parse_list, parse_one};
use security::firewall::Firewall;
use security::jwt::Key;

use super::choice;

const KEY: &[u8] = b"thirty-two bytes that nobody has";
/// The time at which tokens are checked.
const NOW: f64 = 1_800_000_000.0;

/// The first byte selects one of the parsers.
pub(crate) fn any(data: &[u8]) {
    let Some((which, rest)) = choice(data) else { return };
    let text = String::from_utf8_lossy(rest);
    match which % 5 {
        0 => credentials(&text),
        1 => raw_token(&text),
        2 => signed_token(&text),
        3 => header(rest),
        _ => rules(&text),
    }
}

/// A parsed credential can be used to log in, and a changed secret can't.
fn credentials(text: &str) {
    if let Ok(credential) = parse_one(text) {
        assert_login(vec![credential.clone()], &credential);
    }
    if let Ok(all) = parse_list(text)
        && let Some(last) = all.last().cloned()
    {
        assert_login(all, &last);
    }
}

fn assert_login(all: Vec<Credential>, credential: &Credential) {
    let basic = credential.basic();
    let login = basic.strip_prefix("Basic ").expect("a login is Basic");
    let (principal, secret) = split_login(login).expect("what is written is read");
    assert_eq!(principal, credential.principal());
    let logins = CredentialStore::new(all).expect("there are random bytes");
    assert!(
        logins.verify_secret(&principal, &secret) && !logins.verify_secret(&principal, &format!("{secret}x"))
    );
}

/// No token is valid without a signature by the key.
fn raw_token(text: &str) {
    let key = Key::new(KEY).expect("it is long enough");
    assert!(key.principal(text, NOW).is_err(), "{text}");
}

/// Signs a header and claims, which are separated by a line break. Such a token is only accepted if it is complete and
/// not expired.
fn signed_token(text: &str) {
    let (head, claims) = text.split_once('\n').unwrap_or((r#"{"alg":"HS256"}"#, text));
    let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(head), URL_SAFE_NO_PAD.encode(claims));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY), signed.as_bytes());
    let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(tag));
    let key = Key::new(KEY).expect("it is long enough");
    if let Ok(principal) = key.principal(&token, NOW) {
        assert!(head.contains("HS256") && claims.contains("exp"), "{head} {claims}");
        assert!(principal.value.is_none_or(|name| !name.is_empty()));
        assert!(key.principal(&token, f64::MAX).is_err(), "every token ends: {claims}");
    }
}

/// An `Authorization` header: the challenge in the response is a valid header, too.
fn header(bytes: &[u8]) {
    let Ok(value) = HeaderValue::from_bytes(bytes) else { return };
    let logins =
        parse_list("me secret").and_then(|all| CredentialStore::new(all).map_err(|why| why.to_string()));
    let authenticator = Authenticator::new(logins.ok(), Key::new(KEY));
    let headers = HeaderMap::from_iter([(AUTHORIZATION, value)]);
    match authenticator.authenticate("realm", &headers) {
        Ok(principal) => assert_eq!(principal.value.as_deref(), Some("me")),
        Err(refused) => {
            assert!(HeaderValue::try_from(&refused.challenges).is_ok(), "{}", refused.challenges);
            assert!(refused.challenges.starts_with("Basic realm=\"realm\",Bearer realm=\"realm\""));
        }
    }
}

fn rules(text: &str) {
    let Ok(rules) = Firewall::parse(text) else { return };
    assert_eq!(rules.refuses("x", |_| false), None, "what is closed begins with a slash");
    assert_eq!(rules.refuses("/x", |_| true).is_some(), rules != Firewall::default());
}

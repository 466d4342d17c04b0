//! Tests the authority's decisions, with the time as an argument.

use authority::{Claim, HostKey, InvalidName, renew_message};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::DAY;

const LIFETIME: u64 = 90 * DAY;

fn names(text: &str) -> Result<Names, InvalidName> {
    Names::try_from(text.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

fn authority() -> (TempDir, Authority) {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::open_or_create(dir.path(), &"10.0.0.1:5055".parse().unwrap()).unwrap();
    (dir, authority)
}

fn token(authority: &Authority, of: &str) -> JoinToken {
    authority.create_token(names(of).unwrap(), Duration::from_secs(3600)).unwrap()
}

fn join(authority: &Authority, token: &JoinToken, key: &HostKey, at: u64) -> Result<Issued, ClusterError> {
    authority.join(&JoinRequest::signed(token, Claim::Key(key.public()), key).unwrap(), at, LIFETIME)
}

fn renew(authority: &Authority, name: &str, key: &HostKey, at: u64) -> Result<Issued, ClusterError> {
    let signature = key.sign(&renew_message(name)).unwrap();
    authority.renew(&RenewRequest { name: name.to_owned(), signature, certificate: None }, at, LIFETIME)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, ClusterError>, part: &str) {
    let why = result.err().expect("a refusal").to_string();
    assert!(why.contains(part), "{why}");
}

#[test]
fn a_token_works_for_one_key_until_it_expires() {
    let (dir, authority) = authority();
    let (first, second) = (HostKey::generate().unwrap(), HostKey::generate().unwrap());
    let token = token(&authority, "10.0.0.2 a1");
    assert_refused(join(&authority, &token, &first, now() + 3601), "has expired");
    let unsigned = JoinRequest::signed(&token, Claim::Key(first.public()), &second).unwrap();
    assert_refused(authority.join(&unsigned, now(), LIFETIME), "not signed");
    assert_eq!(authority.open_tokens().unwrap().len(), 1);
    assert_eq!(join(&authority, &token, &first, now()).unwrap().names.to_string(), "10.0.0.2,a1");
    assert!(authority.open_tokens().unwrap().is_empty());
    let restarted = Authority::open(dir.path()).unwrap();
    assert_refused(join(&restarted, &token, &second, now()), "used before");
    join(&restarted, &token, &first, now()).unwrap();
    assert_refused(join(&restarted, &token, &first, now() + 3601), "used before");
    assert_refused(
        join(&restarted, &JoinToken { secret: "x".repeat(43), ..token }, &first, now()),
        "unknown",
    );
}

#[test]
fn only_the_current_key_of_a_member_is_renewed() {
    let (_dir, authority) = authority();
    let (first, second) = (HostKey::generate().unwrap(), HostKey::generate().unwrap());
    join(&authority, &token(&authority, "a1 10.0.0.2"), &first, now()).unwrap();
    let late = now() + 2 * LIFETIME;
    renew(&authority, "a1", &first, late).unwrap();
    assert_eq!(authority.members().unwrap()[0].until, late + LIFETIME);
    assert_refused(renew(&authority, "a1", &second, now()), "not a member");
    assert_refused(renew(&authority, "../tokens/x", &first, now()), "nor a host name");
    let used = token(&authority, "a1");
    join(&authority, &used, &second, now()).unwrap();
    assert_refused(renew(&authority, "a1", &first, now()), "not a member");
    assert_eq!(authority.revoked_keys(now()).unwrap(), [first.public().hash()]);
    assert!(authority.remove("A1").unwrap().is_some());
    assert!(authority.revoked_keys(now()).unwrap().contains(&second.public().hash()));
    assert!(
        authority.revoked_keys(late + 2 * LIFETIME).unwrap().is_empty(),
        "their certificates have expired"
    );
    assert_refused(renew(&authority, "a1", &second, now()), "not a member");
    assert_refused(join(&authority, &used, &second, now()), "was removed");
    assert_refused(authority.remove("a1"), "no member or token");
}

#[test]
fn token_for_the_cas_own_address_is_rejected() {
    let (_dir, authority) = authority();
    let token = authority.create_token(names("a1 ::ffff:10.0.0.1").unwrap(), Duration::from_secs(60));
    assert_refused(token, "own address");
}

#[test]
fn released_files_and_requests_keep_their_format() {
    let (dir, authority) = authority();
    let key = HostKey::generate().unwrap();
    // The SHA-256 of the secret "abc".
    let token = dir.path().join("tokens/ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0.json");
    std::fs::write(&token, r#"{"names": ["a1", "10.0.0.2"], "until": 9000, "used_by": null}"#).unwrap();
    let request =
        json!({"secret": "abc", "key": key.public(), "signature": key.sign("tepui ca join abc").unwrap()});
    let parsed: JoinRequest = serde_json::from_value(request.clone()).unwrap();
    assert_eq!(json!(parsed), request);
    authority.join(&parsed, 5000, 100).unwrap();

    let read = |path: PathBuf| files::read_json::<Value>(&path).unwrap().unwrap();
    assert_eq!(read(token), json!({"names": ["a1", "10.0.0.2"], "until": 9000, "used_by": key.public()}));
    let member = json!({"names": ["a1", "10.0.0.2"], "until": 5100, "key": key.public()});
    assert_eq!(read(dir.path().join("members/a1.json")), member);
    authority.remove("10.0.0.2").unwrap();
    assert_eq!(read(dir.path().join(format!("revoked/{}.json", key.public().hash()))), member);
}

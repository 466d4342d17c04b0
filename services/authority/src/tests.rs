//! Tests the authority's decisions, with the time as an argument.

use std::time::Duration;

use rcgen::KeyPair;
use tempfile::TempDir;

use crate::certificates::{PublicKey, is_due_at, new_key, sign, validity};
use crate::messages::{Issued, JoinRequest, RenewRequest, join_message, renew_message};
use crate::{Authority, CaError, HostKey, Names, Signer, Subject, Token, certified_key, now};

const DAY: u64 = 86_400;
const LIFETIME: u64 = 90 * DAY;

fn names(text: &str) -> Result<Names, String> {
    Names::try_from(text.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

fn authority() -> (TempDir, Authority) {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::open_or_create(dir.path(), &"10.0.0.1:5055".parse().unwrap()).unwrap();
    (dir, authority)
}

fn token(authority: &Authority, of: &str) -> Token {
    authority.create_token(names(of).unwrap(), Duration::from_secs(3600)).unwrap()
}

fn join(authority: &Authority, token: &Token, key: &KeyPair, at: u64) -> Result<Issued, CaError> {
    let signature = sign(key, &join_message(&token.secret)).unwrap();
    authority.join(
        &JoinRequest { secret: token.secret.clone(), key: PublicKey::of(key), signature },
        at,
        LIFETIME,
    )
}

fn renew(authority: &Authority, name: &str, key: &KeyPair, at: u64) -> Result<Issued, CaError> {
    let signature = sign(key, &renew_message(name)).unwrap();
    authority.renew(&RenewRequest { name: name.to_owned(), signature, certificate: None }, at, LIFETIME)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, CaError>, part: &str) {
    let why = result.err().expect("a refusal").to_string();
    assert!(why.contains(part), "{why}");
}

#[test]
fn a_token_works_for_one_key_until_it_expires() {
    let (dir, authority) = authority();
    let (first, second) = (new_key().unwrap(), new_key().unwrap());
    let token = token(&authority, "10.0.0.2 a1");
    assert_refused(join(&authority, &token, &first, now() + 3601), "has expired");
    let unsigned =
        JoinRequest { secret: token.secret.clone(), key: PublicKey::of(&first), signature: "AA".into() };
    assert_refused(authority.join(&unsigned, now(), LIFETIME), "not signed");
    assert_eq!(authority.open_tokens().unwrap().len(), 1);
    assert_eq!(join(&authority, &token, &first, now()).unwrap().names.to_string(), "10.0.0.2,a1");
    assert!(authority.open_tokens().unwrap().is_empty());
    let restarted = Authority::open(dir.path()).unwrap();
    assert_refused(join(&restarted, &token, &second, now()), "used before");
    join(&restarted, &token, &first, now()).unwrap();
    assert_refused(join(&restarted, &Token { secret: "x".repeat(43), ..token }, &first, now()), "unknown");
}

#[test]
fn only_the_current_key_of_a_member_is_renewed() {
    let (_dir, authority) = authority();
    let (first, second) = (new_key().unwrap(), new_key().unwrap());
    join(&authority, &token(&authority, "a1 10.0.0.2"), &first, now()).unwrap();
    let late = now() + 2 * LIFETIME;
    let period = validity(&renew(&authority, "a1", &first, late).unwrap().certificate).unwrap();
    assert_eq!((period.from, period.until), (late - 3600, late + LIFETIME));
    assert!(!is_due_at(period, late + 29 * DAY) && is_due_at(period, late + 30 * DAY));
    assert!(is_due_at(period, now()), "it was issued while the clock was ahead");
    assert_refused(renew(&authority, "a1", &second, now()), "not a member");
    assert_refused(renew(&authority, "../tokens/x", &first, now()), "nor a host name");
    let used = token(&authority, "a1");
    join(&authority, &used, &second, now()).unwrap();
    assert_refused(renew(&authority, "a1", &first, now()), "not a member");
    assert_eq!(authority.revoked_keys(now()).unwrap(), [PublicKey::of(&first).hash()]);
    assert!(authority.remove("A1").unwrap().is_some());
    assert!(authority.revoked_keys(now()).unwrap().contains(&PublicKey::of(&second).hash()));
    assert!(
        authority.revoked_keys(late + 2 * LIFETIME).unwrap().is_empty(),
        "their certificates have expired"
    );
    assert_refused(renew(&authority, "a1", &second, now()), "not a member");
    assert_refused(join(&authority, &used, &second, now()), "was removed");
    assert_refused(authority.remove("a1"), "no member or token");
}

#[test]
fn no_other_host_gets_the_address_of_the_authority() {
    let (_dir, authority) = authority();
    let token = authority.create_token(names("a1 ::ffff:10.0.0.1").unwrap(), Duration::from_secs(60));
    assert_refused(token, "own address");
}

#[test]
fn names_and_tokens_are_read_as_people_copy_them() {
    let read = names("A1.Example.com.,10.0.0.2 [FD00:0::1] a1.example.com").unwrap();
    assert_eq!(read.to_string(), "a1.example.com,10.0.0.2,fd00::1");
    for bad in ["", "10.0.0.2:5051", "10.0.0.256", "a/b", "..", "*.example.com", "bücher"] {
        assert!(names(bad).is_err(), "{bad}");
    }
    let (_dir, authority) = authority();
    let token = token(&authority, "a1");
    let text = token.reveal();
    assert_eq!(format!("\u{feff}\"{}\r\n {}\"\r\n", &text[..50], &text[50..]).parse(), Ok(token.clone()));
    assert!(text[..text.len() - 1].parse::<Token>().is_err());
    assert!(!format!("{token:?}").contains(&token.secret));
}

#[test]
fn a_key_is_certified_only_for_its_address_by_its_ca_while_valid() {
    let ca = Signer::generate(now()).unwrap();
    let signer = Signer::from_pem(&ca.key).unwrap();
    let key = HostKey::generate().unwrap().public();
    let names = names("10.0.0.2").unwrap();
    let address = [10, 0, 0, 2].into();
    let pem = signer.issue(&Subject { names: &names, key: &key, is_server: false }, now(), DAY).unwrap();
    assert_eq!(certified_key(&ca.certificate, &pem, address, now()), Some(key));
    assert_eq!(certified_key(&ca.certificate, &pem, [10, 0, 0, 3].into(), now()), None);
    assert_eq!(certified_key(&ca.certificate, &pem, address, now() + 2 * DAY), None);
    assert_eq!(certified_key(&Signer::generate(now()).unwrap().certificate, &pem, address, now()), None);
    let ingress = signer.issue_for_ingress(&names, now(), DAY).unwrap();
    assert_eq!(certified_key(&ca.certificate, &ingress.certificate, address, now()), None);
}

//! Tests of names and certificates.

use crate::certificates::{is_due_at, validity};
use crate::{DAY, HostKey, InvalidName, JoinToken, Names, Signer, Subject, TokenKind, certified_key, now};

fn names(text: &str) -> Result<Names, InvalidName> {
    Names::try_from(text.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

#[test]
fn certificates_are_due_after_a_third_of_their_lifetime() {
    let signer = Signer::from_pem(&Signer::generate(DAY).unwrap().key).unwrap();
    let issued = signer.issue_for_ingress(&names("a1").unwrap(), DAY, 90 * DAY).unwrap();
    let period = validity(&issued.certificate).unwrap();
    assert_eq!((period.from, period.until), (DAY - 3600, 91 * DAY));
    assert!(!is_due_at(period, 30 * DAY) && is_due_at(period, 31 * DAY));
    assert!(is_due_at(period, 0), "it was issued while the clock was ahead");
}

#[test]
fn pasted_names_and_tokens_are_normalized() {
    let read = names("A1.Example.com.,10.0.0.2 [FD00:0::1] a1.example.com").unwrap();
    assert_eq!(read.to_string(), "a1.example.com,10.0.0.2,fd00::1");
    for bad in ["", "10.0.0.2:5051", "10.0.0.256", "a/b", "..", "*.example.com", "bücher"] {
        assert!(names(bad).is_err(), "{bad}");
    }
    let text = format!("tepui-ca.example:5055/{0}.{0}", "s".repeat(43));
    let token: JoinToken = format!("'{text}'\r\n").parse().unwrap();
    assert_eq!((token.kind, token.reveal()), (TokenKind::Certificate, text));
}

#[test]
fn certificate_is_valid_only_for_its_address_ca_and_lifetime() {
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

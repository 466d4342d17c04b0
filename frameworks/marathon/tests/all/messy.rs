//! Tests definition files with unusual encodings and typical mistakes: each gives the same result as the clean file, or
//! an error that names the cause.

use marathon::api::schema::{read_app, read_body};
use marathon::logic::PathId;
use serde_json::json;

use crate::scheduler::cluster;

#[test]
fn file_encoding_does_not_affect_the_app() {
    let clean =
        "{\n  \"id\": \"/messy/kiosk\",\n  \"cmd\": \"echo 'naïve 🚢'; sleep 60\",\n  \"mem\": 32\n}\n";
    let read = |bytes: &[u8]| read_app(&read_body(bytes).unwrap(), &PathId::root(), &cluster()).unwrap();
    let expected = read(clean.as_bytes());
    let utf16: Vec<u8> = clean.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(&[&[0xFF, 0xFE][..], &utf16].concat()), expected, "as PowerShell writes it");
    assert_eq!(read(clean.replace('\n', "\r\n").as_bytes()), expected);
    assert_eq!(read(format!("\u{feff}{clean}").as_bytes()), expected);
    assert_eq!(read(format!("{clean}{clean}").as_bytes()), expected);
}

#[test]
fn invalid_json_gets_400_with_the_cause() {
    let latin1 = b"{\"id\": \"/cafe\", \"cmd\": \"echo caf\xE9\"}";
    let refusal = read_body(latin1).unwrap_err();
    let details = "line 1: the text is not valid UTF-8; save the file as UTF-8";
    assert_eq!((refusal.status, refusal.body), (400, json!({"message": "Invalid JSON", "details": details})));
}

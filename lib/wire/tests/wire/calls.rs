//! Bodies of calls that can't be decoded: the errors have Mesos' texts.

use wire::V1Message;
use wire::calls::decode;
use wire::media::ContentType;
use wire::v1::TaskStatus;
use wire::v1::scheduler::Call;

fn error<T: V1Message>(body: &str) -> String {
    decode::<T>(ContentType::Json, body.as_bytes()).map(drop).unwrap_err().into()
}

/// The texts are recorded from Mesos 1.11.
#[test]
fn errors_use_mesos_texts() {
    for (body, text) in [
        ("", "Failed to parse body into JSON: syntax error at line 1 near: "),
        ("abc", "Failed to parse body into JSON: syntax error at line 1 near: abc"),
        ("{\n\"a\" 1}\n", "Failed to parse body into JSON: syntax error at line 2 near: 1}"),
        ("[]", "Failed to convert JSON into Call protobuf: Expecting a JSON object"),
        (
            r#"{"type": 5}"#,
            "Failed to convert JSON into Call protobuf: Not expecting a JSON number for field 'type'",
        ),
        (
            r#"{"revive": {"roles": ["a", true]}}"#,
            "Failed to convert JSON into Call protobuf: Not expecting a JSON boolean for field 'roles'",
        ),
        (
            r#"{"kill": {}}"#,
            "Failed to convert JSON into Call protobuf: Missing required fields: kill.task_id",
        ),
    ] {
        assert_eq!(error::<Call>(body), text, "{body}");
    }
    assert_eq!(
        error::<TaskStatus>(r#"{"task_id": {"value": "t"}, "state": "TASK_NONSENSE"}"#),
        "Failed to convert JSON into Call protobuf: Failed to find enum for 'TASK_NONSENSE'"
    );
    let malformed = decode::<Call>(ContentType::Protobuf, b"abc").unwrap_err();
    assert_eq!(malformed.to_string(), "Failed to parse body into Call protobuf");
    let missing = decode::<TaskStatus>(ContentType::Protobuf, b"").unwrap_err();
    assert_eq!(
        missing.to_string(),
        "Failed to parse body into Call protobuf: Missing required fields: task_id, state"
    );
}

#[test]
fn long_body_is_truncated_in_errors() {
    assert!(error::<Call>(&"x".repeat(10_000)).len() < 300);
    assert!(error::<Call>(&"[".repeat(10_000)).contains("nested too deeply"));
}

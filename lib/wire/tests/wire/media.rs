//! Tests of content negotiation, as tables of headers and results.

use http::{HeaderMap, HeaderName, HeaderValue};
use wire::media::{self, BodyFormat, ContentType, NegotiationError};

const OK_JSON: Result<ContentType, u16> = Ok(ContentType::Json);
const OK_PROTOBUF: Result<ContentType, u16> = Ok(ContentType::Protobuf);

fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    let pair = |(name, value): &(&'static str, &str)| {
        (HeaderName::from_static(name), HeaderValue::from_bytes(value.as_bytes()).unwrap())
    };
    pairs.iter().map(pair).collect()
}

fn code<T>(result: Result<T, NegotiationError>) -> Result<T, u16> {
    result.map_err(|refusal| refusal.status().as_u16())
}

#[test]
fn content_type_header_selects_the_format() {
    let table = [
        ("application/json", OK_JSON),
        ("application/x-protobuf", OK_PROTOBUF),
        // Mesos: 415 when a charset is given, and for another case.
        ("application/json; charset=utf-8", Err(415)),
        ("application/json;", Err(415)),
        ("Application/JSON", Err(415)),
        ("application/x-protobuf;x=y", Err(415)),
        ("application/recordio", Err(415)),
        ("application/protobuf", Err(415)),
        ("text/plain", Err(415)),
        ("*/*", Err(415)),
        ("", Err(415)),
        ("é", Err(415)),
    ];
    for (value, expected) in table {
        assert_eq!(code(media::content_type(&headers(&[("content-type", value)]))), expected, "{value}");
    }
    assert_eq!(code(media::content_type(&headers(&[]))), Err(400));
}

#[test]
fn accept_header_selects_the_format() {
    let table = [
        ("*/*", OK_JSON),
        ("application/*", OK_JSON),
        ("application/json", OK_JSON),
        ("APPLICATION/JSON", OK_JSON),
        ("application/json; charset=utf-8", OK_JSON),
        ("application/x-protobuf", OK_PROTOBUF),
        ("application/x-protobuf, application/json", OK_JSON),
        ("application/x-protobuf;q=1.0, application/json;q=0.1", OK_JSON),
        ("application/json;q=0, application/x-protobuf", OK_PROTOBUF),
        ("application/json;q=0.0,*/*", OK_PROTOBUF),
        ("application/json ; q = 0 , application/*", OK_PROTOBUF),
        ("*/*;q=0, application/x-protobuf;q=0.5", OK_PROTOBUF),
        ("*/*;q=0, application/*", OK_JSON),
        ("application/*;q=0, */*", Err(406)),
        ("application/*;q=0", Err(406)),
        ("*/*;q=0", Err(406)),
        ("application/json;q=0", Err(406)),
        ("application/json;q=nonsense", Err(406)),
        ("text/html, text/*", Err(406)),
        ("application/recordio", Err(406)),
        ("json", Err(406)),
        ("", Err(406)),
        (",;,=,", Err(406)),
    ];
    for (value, expected) in table {
        assert_eq!(code(media::accept(&headers(&[("accept", value)]))), expected, "{value}");
    }
    assert_eq!(code(media::accept(&headers(&[]))), OK_JSON);
    let two = headers(&[("accept", "application/json"), ("accept", "application/x-protobuf")]);
    assert_eq!(code(media::accept(&two)), OK_PROTOBUF);
    assert_eq!(
        media::accept(&headers(&[("accept", "text/html")])).unwrap_err().to_string(),
        "Expecting 'Accept' to allow 'application/x-protobuf' or 'application/json'"
    );
}

#[test]
fn agent_content_type_headers_select_the_format() {
    let json = ("content-type", "application/json");
    let records = ("content-type", "application/recordio");
    let inner = |value| ("message-content-type", value);
    let table = [
        (vec![json], Ok(BodyFormat::Message(ContentType::Json))),
        (vec![("content-type", "application/x-protobuf")], Ok(BodyFormat::Message(ContentType::Protobuf))),
        (vec![records, inner("application/json")], Ok(BodyFormat::Records(ContentType::Json))),
        (vec![records, inner("application/x-protobuf")], Ok(BodyFormat::Records(ContentType::Protobuf))),
        (vec![records], Err(400)),
        (vec![records, inner("application/recordio")], Err(415)),
        (vec![records, inner("application/json; charset=utf-8")], Err(415)),
        (vec![json, inner("application/json")], Err(415)),
        (vec![("content-type", "text/plain")], Err(415)),
        (vec![], Err(400)),
        (vec![inner("application/json")], Err(400)),
    ];
    for (pairs, expected) in table {
        assert_eq!(code(media::agent_content_type(&headers(&pairs))), expected, "{pairs:?}");
    }
}

#[test]
fn agent_accept_headers_select_the_format() {
    let records = ("accept", "application/recordio");
    let inner = |value| ("message-accept", value);
    let table = [
        (vec![], false, Ok(BodyFormat::Message(ContentType::Json))),
        (vec![("accept", "*/*")], true, Ok(BodyFormat::Message(ContentType::Json))),
        (vec![("accept", "application/recordio, */*")], true, Ok(BodyFormat::Message(ContentType::Json))),
        (
            vec![("accept", "application/x-protobuf, application/recordio")],
            true,
            Ok(BodyFormat::Message(ContentType::Protobuf)),
        ),
        (vec![records], true, Ok(BodyFormat::Records(ContentType::Json))),
        (
            vec![records, inner("application/x-protobuf")],
            true,
            Ok(BodyFormat::Records(ContentType::Protobuf)),
        ),
        (vec![records, inner("*/*")], true, Ok(BodyFormat::Records(ContentType::Json))),
        (vec![records, inner("text/plain")], true, Err(406)),
        (vec![records], false, Err(406)),
        (vec![("accept", "application/json"), inner("application/json")], true, Err(406)),
        (vec![inner("application/json")], false, Err(406)),
        (vec![("accept", "text/html")], true, Err(406)),
    ];
    for (pairs, streaming, expected) in table {
        assert_eq!(code(media::agent_accept(&headers(&pairs), streaming)), expected, "{pairs:?} {streaming}");
    }
}

/// Recorded case 3-nested/accept.
#[test]
fn errors_of_agents_use_mesos_texts() {
    let (json, records) = ("application/json", "application/recordio");
    let accept = |pairs: &[(&'static str, &str)]| media::agent_accept(&headers(pairs), true).unwrap_err();
    let content = |pairs: &[(&'static str, &str)]| media::agent_content_type(&headers(pairs)).unwrap_err();
    let all = [
        accept(&[("accept", "text/html")]),
        accept(&[("accept", records), ("message-accept", "text/html")]),
        accept(&[("message-accept", json)]),
        content(&[("content-type", records)]),
        content(&[("content-type", json), ("message-content-type", json)]),
        content(&[("content-type", "text/html")]),
    ];
    let lines = all.map(|error| format!("{} {error}", error.status().as_u16()));
    let types = "application/json or application/x-protobuf";
    assert_eq!(
        lines,
        [
            format!("406 Expecting 'Accept' to allow {types} or {records}"),
            format!("406 Expecting 'Message-Accept' to allow {types}"),
            "406 Expecting 'Message-Accept' to be not set for non-streaming responses".to_owned(),
            "400 Expecting 'Message-Content-Type' to be set for streaming requests".to_owned(),
            "415 Expecting 'Message-Content-Type' to be not set for non-streaming requests".to_owned(),
            format!("415 Expecting 'Content-Type' of {types} or {records}"),
        ]
    );
}

#[test]
fn body_formats_yield_their_headers() {
    let body = BodyFormat::Records(ContentType::Protobuf);
    assert_eq!(body.content_type(), "application/recordio");
    assert_eq!(body.message_content_type(), Some("application/x-protobuf"));
    let body = BodyFormat::Message(ContentType::Json);
    assert_eq!((body.content_type(), body.message_content_type()), ("application/json", None));
    assert_eq!(body.media(), ContentType::Json);
}

#[test]
fn bodies_round_trip_in_each_format() {
    let id = wire::v1::TaskId { value: "t".into() };
    for media in [ContentType::Json, ContentType::Protobuf] {
        let bytes = media::encode_message(media, &id);
        assert_eq!(media::decode_body::<wire::v1::TaskId>(media, &bytes).unwrap(), id);
        assert!(media::decode_body::<wire::v1::TaskId>(media, b"[").is_err());
    }
    let error = media::decode_body::<wire::v1::TaskId>(ContentType::Protobuf, b"").unwrap_err();
    assert_eq!(error.to_string(), "Missing required fields: value");
    assert_eq!(&media::encode_record(ContentType::Json, &id)[..], b"13\n{\"value\":\"t\"}");
}

#[test]
fn link_messages_are_wrapped_in_an_envelope() {
    use wire::link::{FromAgent, FromMaster, Ping, Pong, from_agent, from_master};
    let pong = FromAgent::from(Pong { sequence: 4, problem: None, is_disk_full: None });
    assert_eq!(
        pong.body,
        Some(from_agent::Body::Pong(Pong { sequence: 4, problem: None, is_disk_full: None }))
    );
    let ping = FromMaster::new(3, Ping { sequence: 4, connected: true, unix_secs: None });
    assert_eq!(ping.epoch, 3);
    assert!(matches!(ping.body, Some(from_master::Body::Ping(_))));
}

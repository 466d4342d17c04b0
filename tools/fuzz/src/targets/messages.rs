//! Messages: Mesos' v1 API in JSON and protobuf, and the messages of the link between agents and master.

use prost::Message;
use wire::json::JsonError;
use wire::proto::DecodeError;
use wire::{V1Message, json, link, proto, v1};

use super::choice;

/// The functions that test one message type.
struct MessageTests {
    json: fn(&[u8]),
    protobuf: fn(&[u8]),
}

macro_rules! message_tests {
    ($($type:ty),* $(,)?) => {
        &[$(MessageTests { json: json_of::<$type>, protobuf: protobuf_of::<$type> }),*]
    };
}

/// The types of bodies that clients send. The first byte of an input selects one.
const MESSAGE_TESTS: &[MessageTests] = message_tests![
    v1::scheduler::Call,
    v1::scheduler::Event,
    v1::master::Call,
    v1::master::Response,
    v1::master::Event,
    v1::agent::Call,
    v1::agent::Response,
    v1::agent::ProcessIo,
    v1::executor::Call,
    v1::executor::Event,
    v1::TaskInfo,
    v1::FrameworkInfo,
    v1::AgentInfo,
    v1::Resource,
    v1::ContainerInfo,
    v1::DomainInfo,
    v1::ContainerId,
    v1::maintenance::Schedule,
    v1::quota::QuotaRequest,
];

pub(crate) fn json(data: &[u8]) {
    if let Some((first, body)) = choice(data) {
        (MESSAGE_TESTS[first % MESSAGE_TESTS.len()].json)(body);
    }
}

pub(crate) fn protobuf(data: &[u8]) {
    if let Some((first, body)) = choice(data) {
        (MESSAGE_TESTS[first % MESSAGE_TESTS.len()].protobuf)(body);
    }
}

/// A decoded message stays the same when it is encoded and decoded again, as JSON and as protobuf.
fn json_of<T: V1Message>(text: &[u8]) {
    let Ok(message) = json::from_slice::<T>(text) else { return };
    let printed = json::to_vec(&message);
    is_json(&printed);
    let again = json::from_slice::<T>(&printed).expect("what is written can be read");
    assert_eq!(shown(&again), shown(&message), "read again");
    match proto::decode::<T>(&proto::encode(&message)) {
        Ok(back) => assert_eq!(shown(&back), shown(&message), "through protobuf"),
        // JSON may be nested 128 levels deep, protobuf 100, and their memory budgets count differently.
        Err(DecodeError::TooDeep | DecodeError::TooLarge) => {}
        Err(error) => panic!("{error} for {}", shown(&message)),
    }
}

/// The same for a protobuf message.
fn protobuf_of<T: V1Message>(bytes: &[u8]) {
    let Ok(message) = proto::decode::<T>(bytes) else { return };
    let encoded = proto::encode(&message);
    let again = proto::decode::<T>(&encoded).expect("what is encoded can be decoded");
    assert_eq!(proto::encode(&again), encoded, "encoded again");
    let printed = json::to_vec(&message);
    match json::from_slice::<T>(&printed) {
        Ok(back) => assert_eq!(shown(&back), shown(&message), "through JSON"),
        Err(JsonError::TooLarge) => {}
        // Mesos writes NaN in JSON in a form that can't be read again.
        Err(_) if String::from_utf8_lossy(&printed).contains("\"NaN\"") => {}
        Err(error) => panic!("{error} for {}", shown(&message)),
    }
}

fn shown<T: V1Message>(message: &T) -> String {
    json::to_string(message)
}

/// Checks with serde_json that the text is valid JSON.
fn is_json(text: &[u8]) {
    if let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(text) {
        // serde_json's limit is also 128 levels, but it counts one more than our parser.
        assert!(error.to_string().contains("recursion"), "{error}: {}", String::from_utf8_lossy(text));
    }
}

/// A message of an agent or a master on their link.
pub(crate) fn link(data: &[u8]) {
    match choice(data) {
        Some((first, body)) if first % 2 == 0 => {
            assert_round_trip::<link::FromAgent>(body);
            master::fuzzing::registration(body);
        }
        Some((_, body)) => assert_round_trip::<link::FromMaster>(body),
        None => {}
    }
}

fn assert_round_trip<T: Message + Default>(bytes: &[u8]) {
    let Ok(message) = T::decode(bytes) else { return };
    let encoded = message.encode_to_vec();
    let again = T::decode(encoded.as_slice()).expect("what is encoded can be decoded");
    assert_eq!(again.encode_to_vec(), encoded);
}

//! Compares JSON and protobuf of random messages of every type with prost-reflect.

use crate::catalog::{ALL_MESSAGES, MessageFunctions, TestRng, fill, holds_duration};
use proptest::prelude::*;
use prost::Message as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, SerializeOptions};
use serde_json::Value as Json;

/// A random message as it is after decoding. Every default that JSON prints is set, so that JSON adds no field.
fn random(functions: &MessageFunctions, seed: u64) -> DynamicMessage {
    let message = fill(&functions.descriptor(), &mut TestRng::new(seed), 4);
    DynamicMessage::decode(functions.descriptor(), &message.encode_to_vec()[..]).unwrap()
}

fn reflected(message: &DynamicMessage) -> Json {
    let options = SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false);
    message.serialize_with_options(serde_json::value::Serializer, &options).unwrap()
}

/// Removes empty lists, which some responses of the master have.
fn without_empty_lists(json: Json) -> Json {
    match json {
        Json::Array(items) => items.into_iter().map(without_empty_lists).collect(),
        Json::Object(fields) => {
            let kept = fields.into_iter().filter(|(_, value)| !value.as_array().is_some_and(Vec::is_empty));
            kept.map(|(name, value)| (name, without_empty_lists(value))).collect()
        }
        other => other,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_message_round_trips_through_protobuf_and_json(seed: u64) {
        for functions in ALL_MESSAGES.iter() {
            let bytes = random(functions, seed).encode_to_vec();
            let normal = (functions.normal)(&bytes).unwrap();
            let json = (functions.to_json)(&bytes).unwrap();
            let back = (functions.from_json)(&json).unwrap();
            prop_assert_eq!(&normal, &back, "{}: {}", functions.name, String::from_utf8_lossy(&json));
            prop_assert_eq!(json, (functions.to_json)(&back).unwrap());
        }
    }

    #[test]
    fn protobuf_encoding_matches_prost_reflect(seed: u64) {
        for functions in ALL_MESSAGES.iter() {
            let message = random(functions, seed);
            let normal = (functions.normal)(&message.encode_to_vec()).unwrap();
            prop_assert_eq!(DynamicMessage::decode(functions.descriptor(), &normal[..]).unwrap(), message);
        }
    }

    /// prost-reflect writes a Duration as text, as in proto3's JSON; Mesos writes an object.
    #[test]
    fn json_encoding_matches_prost_reflect(seed: u64) {
        for functions in ALL_MESSAGES.iter().filter(|functions| !holds_duration(&functions.descriptor(), 5)) {
            let message = random(functions, seed);
            let ours = (functions.to_json)(&message.encode_to_vec()).unwrap();
            let theirs = reflected(&message);
            let parsed = without_empty_lists(serde_json::from_slice(&ours).unwrap());
            prop_assert_eq!(&parsed, &theirs, "{}", functions.name);

            let options = DeserializeOptions::new().deny_unknown_fields(true);
            let mut text = serde_json::Deserializer::from_slice(&ours);
            let read = DynamicMessage::deserialize_with_options(functions.descriptor(), &mut text, &options).unwrap();
            // For prost-reflect an empty list differs from a missing one, until it is encoded.
            let read = DynamicMessage::decode(functions.descriptor(), &read.encode_to_vec()[..]).unwrap();
            prop_assert_eq!(&read, &message, "{}", functions.name);

            let back = (functions.from_json)(&serde_json::to_vec_pretty(&theirs).unwrap()).unwrap();
            prop_assert_eq!(back, (functions.normal)(&message.encode_to_vec()).unwrap(), "{}", functions.name);
        }
    }

    /// With unset defaults, JSON adds them once; a second conversion changes nothing.
    #[test]
    fn printed_defaults_are_stable(seed: u64) {
        for functions in ALL_MESSAGES.iter() {
            let mut message = random(functions, seed);
            let optional = |field: &prost_reflect::FieldDescriptor| !field.is_required();
            functions.descriptor().fields().filter(optional).for_each(|field| message.clear_field(&field));
            let json = (functions.to_json)(&message.encode_to_vec()).unwrap();
            let back = (functions.from_json)(&json).unwrap();
            prop_assert_eq!(json, (functions.to_json)(&back).unwrap(), "{}", functions.name);
        }
    }
}

//! Generates the schemas by which `src/required.rs` finds missing required fields in protobuf bytes.

use crate::schema::{Cardinality, Field, FieldType, Schema};
use std::collections::BTreeSet;

/// One static `MessageSchema` per message. They refer to each other, also in circles.
pub fn generate(schema: &Schema) -> String {
    let with_maps = with_maps(schema);
    let mut code = String::new();
    for message in &schema.messages {
        let fields: Vec<String> = message.fields.iter().filter_map(|field| entry(schema, field)).collect();
        assert!(fields.len() <= 64, "{}: the set of seen fields is a u64", message.name);
        code += &format!(
            "static {}: MessageSchema = MessageSchema {{ size: size_of::<{}>(), maps: {}, fields: &[{}] }};\n",
            ident(&message.name),
            message.path,
            with_maps.contains(&message.name),
            fields.join(", "),
        );
    }
    code
}

/// Names of the messages that hold a map of messages, at any depth.
fn with_maps(schema: &Schema) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    loop {
        let before = found.len();
        for message in &schema.messages {
            let holds = message.fields.iter().any(|field| match &field.field_type {
                FieldType::Message(name) => {
                    matches!(field.cardinality, Cardinality::Map) || found.contains(name)
                }
                _ => false,
            });
            if holds {
                found.insert(message.name.clone());
            }
        }
        if found.len() == before {
            return found;
        }
    }
}

/// Name of a message's table.
pub fn ident(name: &str) -> String {
    format!("TABLE_{}", name.replace('.', "_")).to_uppercase()
}

/// Only required fields and messages have an entry, since no other field can lack anything.
fn entry(schema: &Schema, field: &Field) -> Option<String> {
    let kind = match (&field.cardinality, &field.field_type) {
        (Cardinality::Map, FieldType::Message(name)) => {
            let path = &schema.message(name).path;
            format!("Kind::Map(&{}, empty::<{path}>)", ident(name))
        }
        (Cardinality::Map, _) => return None,
        (_, FieldType::Message(name)) => format!("Kind::Message(&{})", ident(name)),
        (Cardinality::Required, FieldType::Enum(path)) => format!("Kind::Enum(<{path} as EnumName>::name)"),
        (Cardinality::Required, FieldType::Scalar) => "Kind::Scalar".to_owned(),
        _ => return None,
    };
    let label = match field.cardinality {
        Cardinality::Required => "Required",
        Cardinality::Repeated | Cardinality::Map => "Repeated",
        _ => "Optional",
    };
    Some(format!(
        "FieldSchema {{ number: {}, name: {:?}, label: Label::{label}, kind: {kind} }}",
        field.number, field.name
    ))
}

//! Compiled descriptors in the form that the generators need: a flat list of messages and enums with Rust paths.

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use std::collections::BTreeMap;

/// All messages and enums outside of tepui's own packages.
pub struct Schema {
    pub messages: Vec<Message>,
    /// Rust paths of the enums.
    pub enums: Vec<String>,
}

pub struct Message {
    /// Full proto name, such as `mesos.v1.Offer.Operation`.
    pub name: String,
    /// Path of the Rust type, from the module that holds the root packages.
    pub path: String,
    pub fields: Vec<Field>,
}

pub struct Field {
    /// Name in the .proto file, which is the JSON key.
    pub name: String,
    /// Name of the Rust field.
    pub ident: String,
    pub number: u32,
    pub cardinality: Cardinality,
    pub field_type: FieldType,
    /// Whether it has a declared default and is not deprecated: Mesos prints such fields even when unset.
    pub prints_default: bool,
    /// Whether prost's getter returns a `&str` instead of a number.
    pub default_is_text: bool,
}

/// Cardinality of a field: required, optional, repeated or a map.
pub enum Cardinality {
    Required,
    Optional,
    /// proto3 without presence.
    Implicit,
    Repeated,
    /// From strings to values of the field's type.
    Map,
    OneOf {
        /// Rust field that holds the choice.
        ident: String,
        /// Path of the Rust enum's variant.
        variant: String,
    },
}

/// Type of a field's value.
pub enum FieldType {
    Scalar,
    /// Rust path of the enum.
    Enum(String),
    /// Full proto name of the message.
    Message(String),
}

impl Schema {
    pub fn of(set: &FileDescriptorSet) -> Self {
        let mut collector = Collector::default();
        let files = set.file.iter().filter(|file| !file.package().starts_with("tepui."));
        for file in files.clone() {
            let module = file.package().split('.').map(snake).collect::<Vec<_>>().join("::");
            collector.collect_scope(file.package(), &module, &file.message_type, &file.enum_type);
        }
        let messages = collector.found.iter().map(|found| collector.message(found)).collect();
        Schema { messages, enums: collector.enums.values().cloned().collect() }
    }

    /// The message with this full proto name.
    pub fn message(&self, name: &str) -> &Message {
        self.messages.iter().find(|message| message.name == name).expect("protox has resolved the name")
    }
}

#[derive(Default)]
struct Collector<'a> {
    found: Vec<FoundMessage<'a>>,
    /// Rust paths by full proto name.
    enums: BTreeMap<String, String>,
    /// Value fields of map entries by the entry's full proto name.
    entries: BTreeMap<String, &'a FieldDescriptorProto>,
}

struct FoundMessage<'a> {
    name: String,
    module: String,
    path: String,
    descriptor: &'a DescriptorProto,
}

impl<'a> Collector<'a> {
    fn collect_scope(
        &mut self,
        prefix: &str,
        module: &str,
        messages: &'a [DescriptorProto],
        enums: &'a [EnumDescriptorProto],
    ) {
        for kind in enums {
            let path = format!("{module}::{}", kind.name().to_upper_camel_case());
            self.enums.insert(format!("{prefix}.{}", kind.name()), path);
        }
        for descriptor in messages {
            let name = format!("{prefix}.{}", descriptor.name());
            if descriptor.options.as_ref().is_some_and(|options| options.map_entry()) {
                let value = descriptor.field.iter().find(|field| field.number() == 2);
                self.entries.insert(name, value.expect("a map entry has a value"));
                continue;
            }
            let inner = format!("{module}::{}", snake(descriptor.name()));
            let path = format!("{module}::{}", descriptor.name().to_upper_camel_case());
            self.collect_scope(&name, &inner, &descriptor.nested_type, &descriptor.enum_type);
            self.found.push(FoundMessage { name, module: inner, path, descriptor });
        }
    }

    fn message(&self, found: &FoundMessage<'a>) -> Message {
        let fields = found.descriptor.field.iter().map(|field| self.field(found, field)).collect();
        Message { name: found.name.clone(), path: found.path.clone(), fields }
    }

    fn field(&self, found: &FoundMessage<'a>, field: &FieldDescriptorProto) -> Field {
        let entry = self.entries.get(field.type_name().trim_start_matches('.'));
        let value = entry.copied().unwrap_or(field);
        let deprecated = field.options.as_ref().is_some_and(|options| options.deprecated());
        Field {
            name: field.name().to_owned(),
            ident: snake(field.name()),
            number: u32::try_from(field.number()).expect("field numbers are positive"),
            cardinality: if entry.is_some() { Cardinality::Map } else { cardinality(found, field) },
            field_type: self.field_type(value),
            prints_default: field.default_value.is_some() && !deprecated,
            default_is_text: field.r#type() == Type::String,
        }
    }

    fn field_type(&self, field: &FieldDescriptorProto) -> FieldType {
        let name = field.type_name().trim_start_matches('.');
        match field.r#type() {
            Type::Enum => FieldType::Enum(self.enums[name].clone()),
            Type::Message => FieldType::Message(name.to_owned()),
            Type::Group => panic!("{}: groups are not known here", field.name()),
            _ => FieldType::Scalar,
        }
    }
}

fn cardinality(found: &FoundMessage<'_>, field: &FieldDescriptorProto) -> Cardinality {
    if let (Some(index), false) = (field.oneof_index, field.proto3_optional()) {
        let choice = found.descriptor.oneof_decl[usize::try_from(index).expect("an index")].name();
        let (choice_type, variant) = (choice.to_upper_camel_case(), field.name().to_upper_camel_case());
        let variant = format!("{}::{choice_type}::{variant}", found.module);
        return Cardinality::OneOf { ident: snake(choice), variant };
    }
    match field.label() {
        Label::Required => Cardinality::Required,
        Label::Repeated => Cardinality::Repeated,
        // The one proto3 package in here; its fields have no presence.
        Label::Optional if found.name.starts_with("google.protobuf.") => Cardinality::Implicit,
        Label::Optional => Cardinality::Optional,
    }
}

/// Converts a name as prost does for fields and modules.
fn snake(name: &str) -> String {
    match name.to_snake_case().as_str() {
        "type" => "r#type".to_owned(),
        other => other.to_owned(),
    }
}

//! Generates the `V1Message` implementations: short calls into `src/json/`, one per field, in the order of
//! declaration.

use crate::schema::{Cardinality, Field, FieldType, Message, Schema};

/// Lists that are written even if they are empty. Mesos: its master writes these responses without protobuf's rules.
const ALWAYS_WRITTEN: &[(&str, &[&str])] = &[
    ("mesos.v1.master.Response.GetAgents", &["agents", "recovered_agents"]),
    ("mesos.v1.master.Response.GetExecutors", &["executors"]),
    ("mesos.v1.master.Response.GetFrameworks", &["frameworks", "completed_frameworks"]),
    ("mesos.v1.master.Response.GetTasks", &["tasks", "unreachable_tasks", "completed_tasks"]),
];

/// One `impl V1Message` for each message and one `impl EnumName` for each enum.
pub fn generate(schema: &Schema) -> String {
    let mut code = String::new();
    for path in &schema.enums {
        code += &format!("enum_name!({path});\n");
    }
    for message in &schema.messages {
        code.push_str(&implementation(message));
    }
    code
}

/// A macro for tests that invokes another macro with every message: `(proto name, Rust path below wire)`.
pub fn message_list(schema: &Schema) -> String {
    let mut code = String::from("macro_rules! each_message { ($call:ident) => { $call! {\n");
    for message in &schema.messages {
        let path = message.path.strip_prefix("mesos::").unwrap_or(&message.path);
        code += &format!("    ({:?}, wire::{path});\n", message.name);
    }
    code.push_str("} } }\n");
    code
}

fn implementation(message: &Message) -> String {
    let required: Vec<&Field> =
        message.fields.iter().filter(|field| matches!(field.cardinality, Cardinality::Required)).collect();
    assert!(required.len() <= 64, "{}: the set of seen fields is a u64", message.name);
    let names: Vec<&str> = required.iter().map(|field| field.name.as_str()).collect();
    let mut writes = String::new();
    let mut reads = String::new();
    for field in &message.fields {
        let bit = required.iter().position(|other| other.number == field.number).unwrap_or(0);
        writes += &format!("        {};\n", write_call(message, field));
        reads += &format!("            {:?} => {},\n", field.name, read_call(field, bit));
    }
    format!(
        "impl V1Message for {path} {{
    const NAME: &'static str = {name:?};
    const REQUIRED: &'static [&'static str] = &{names:?};
    fn table() -> &'static MessageSchema {{ &{table} }}
    fn write_fields(&self, o: &mut Object<'_>) {{
        let _ = &o;
{writes}    }}
    fn read_field(&mut self, key: &str, r: &mut Reader<'_>, seen: &mut u64) -> Result<(), JsonError> {{
        let _ = &seen;
        match key {{
{reads}            _ => r.skip(),
        }}
    }}
}}
",
        path = message.path,
        name = message.name,
        table = crate::tables::ident(&message.name),
    )
}

fn write_call(message: &Message, field: &Field) -> String {
    let (name, ident) = (&field.name, &field.ident);
    if ALWAYS_WRITTEN.iter().any(|(of, lists)| *of == message.name && lists.contains(&name.as_str())) {
        return format!("o.always_repeated({name:?}, &self.{ident})");
    }

    match (&field.cardinality, &field.field_type) {
        // prost's getter returns the declared default.
        (Cardinality::Optional, FieldType::Scalar) if field.prints_default => {
            let method = if field.default_is_text { "text" } else { "required" };
            let by_reference = if field.default_is_text { "" } else { "&" };
            format!("o.{method}({name:?}, {by_reference}self.{ident}())")
        }
        (Cardinality::Optional, FieldType::Enum(path)) if field.prints_default => {
            format!("o.required_enum::<{path}>({name:?}, self.{ident}() as i32)")
        }
        (Cardinality::OneOf { ident, variant }, FieldType::Enum(path)) => {
            format!("if let Some({variant}(v)) = &self.{ident} {{ o.required_enum::<{path}>({name:?}, *v) }}")
        }
        (Cardinality::OneOf { ident, variant }, _) => {
            format!("if let Some({variant}(v)) = &self.{ident} {{ o.required({name:?}, v) }}")
        }
        (cardinality, FieldType::Enum(path)) => {
            let by_reference = if matches!(cardinality, Cardinality::Repeated) { "&" } else { "" };
            format!("o.{}_enum::<{path}>({name:?}, {by_reference}self.{ident})", method(cardinality))
        }
        (cardinality, _) => format!("o.{}({name:?}, &self.{ident})", method(cardinality)),
    }
}

fn read_call(field: &Field, bit: usize) -> String {
    let (name, ident) = (&field.name, &field.ident);
    let seen = if matches!(field.cardinality, Cardinality::Required) {
        format!(", seen, {bit}")
    } else {
        String::new()
    };
    match (&field.cardinality, &field.field_type) {
        (Cardinality::OneOf { ident, variant }, FieldType::Enum(path)) => {
            format!("r.one_of_enum::<{path}, _>({name:?}, &mut self.{ident}, {variant})")
        }
        (Cardinality::OneOf { ident, variant }, _) => {
            format!("r.one_of({name:?}, &mut self.{ident}, {variant})")
        }
        (cardinality, FieldType::Enum(path)) => {
            format!("r.{}_enum::<{path}>({name:?}, &mut self.{ident}{seen})", method(cardinality))
        }
        (cardinality, _) => format!("r.{}({name:?}, &mut self.{ident}{seen})", method(cardinality)),
    }
}

fn method(cardinality: &Cardinality) -> &'static str {
    match cardinality {
        Cardinality::Required => "required",
        Cardinality::Optional => "optional",
        Cardinality::Implicit => "implicit",
        Cardinality::Repeated => "repeated",
        Cardinality::Map => "map",
        Cardinality::OneOf { .. } => unreachable!("handled by the callers"),
    }
}

//! `tepui schema`: prints the JSON Schema of native definitions, generated from the tables that find unknown fields.

#[cfg(test)]
mod tests;

use api::fields::Shape;
use api::fields::{APP, GROUP, JOB, KnownField, NETWORK, ObjectNames, POD};
use clap::{Arg, ArgMatches, Command};
use command_line::invocation::{CommandResult, Invocation, finish, usage};
use command_line::print;
use serde_json::{Value, json};

/// The definitions that a file may contain. Their kind is their title in lower case.
static KINDS: [&ObjectNames; 5] = [&APP, &POD, &GROUP, &JOB, &NETWORK];
/// The name of the schema that accepts all kinds.
const ALL_KINDS: &str = "stack";

pub fn describe(command: Command) -> Command {
    let kind = Arg::new("kind").value_name("app|pod|group|job|network|stack").default_value(ALL_KINDS);
    command
        .about("Print the JSON Schema of definitions, for editors and validators")
        .arg(kind.help("The kind of definition; stack accepts all kinds"))
}

pub fn run(_: &Invocation, matches: &ArgMatches) -> CommandResult {
    let name = matches.get_one::<String>("kind").map_or(ALL_KINDS, String::as_str);
    let Some(schema) = schema(&name.trim().to_lowercase()) else {
        return Err(usage(format!(
            "there is no schema for '{name}'; expected app, pod, group, job, network or stack"
        )));
    };
    finish(print::text(&format!("{schema:#}\n")))
}

fn kind(object: &ObjectNames) -> String {
    object.title.to_lowercase()
}

/// The schema of a document with one definition, or with a list of them.
fn schema(name: &str) -> Option<Value> {
    let roots: Vec<_> = KINDS.into_iter().filter(|root| name == ALL_KINDS || kind(root) == name).collect();
    let mut definitions = serde_json::Map::new();
    for object in objects(&roots) {
        let mut schema = object_schema(object);
        if KINDS.iter().any(|root| root.title == object.title) {
            schema["properties"]["kind"] =
                json!({"const": kind(object), "description": "The kind of definition."});
        }
        definitions.insert(object.title.to_owned(), schema);
    }

    let definition_schema = match roots.as_slice() {
        [] => return None,
        [root] => reference(root),
        several => json!({"anyOf": several.iter().map(|root| reference(root)).collect::<Vec<_>>()}),
    };
    // Unlike `anyOf`, a condition lets editors report the error of the form that was meant.
    Some(json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": format!("tepui {name}"),
        "if": {"type": "array"},
        "then": {"items": definition_schema},
        "else": definition_schema,
        "definitions": definitions,
    }))
}

/// The roots and all objects that are reachable from them through described fields, each once, depth first.
fn objects(roots: &[&'static ObjectNames]) -> Vec<&'static ObjectNames> {
    fn add(shape: &Shape, found: &mut Vec<&'static ObjectNames>) {
        match shape {
            Shape::Object(object) | Shape::Objects(object)
                if found.iter().all(|known| !std::ptr::eq(*known, *object)) =>
            {
                found.push(object);
                described(object).for_each(|(field, _)| add(&field.shape, found));
            }
            Shape::List(item) | Shape::Map(item) => add(item, found),
            Shape::Either(all) => all.iter().for_each(|shape| add(shape, found)),
            _ => {}
        }
    }
    let mut found = Vec::new();
    roots.iter().for_each(|root| add(&Shape::Object(root), &mut found));
    found
}

/// The fields that have a description, with it.
fn described(object: &ObjectNames) -> impl Iterator<Item = (&'static KnownField, &'static str)> {
    object.fields.iter().filter_map(|field| Some((field, field.about?.trim())))
}

fn reference(object: &ObjectNames) -> Value {
    json!({"$ref": format!("#/definitions/{}", object.title)})
}

fn object_schema(object: &ObjectNames) -> Value {
    let mut properties = serde_json::Map::new();
    for (field, about) in described(object) {
        let mut schema = shape_schema(&field.shape);
        schema["description"] = about.into();
        properties.insert(field.name.to_owned(), schema);
    }
    // Undescribed fields and comment keys are listed as patterns: they are accepted, but editors don't suggest them.
    let hidden = object.fields.iter().filter(|field| field.about.is_none()).map(|field| field.name);
    let patterns: Vec<&str> = hidden.chain(["comment", "[^A-Za-z0-9].*"]).collect();
    json!({
        "type": "object",
        "required": object.required,
        "properties": properties,
        "patternProperties": {format!("^({})$", patterns.join("|")): {}},
        "additionalProperties": false,
    })
}

fn shape_schema(shape: &Shape) -> Value {
    match shape {
        Shape::Any => json!({}),
        Shape::Text => json!({"type": "string"}),
        Shape::Scalar => json!({"type": ["string", "number", "boolean"]}),
        Shape::Number => json!({"type": "number", "minimum": 0}),
        Shape::Whole => json!({"type": "integer", "minimum": 0}),
        Shape::Flag => json!({"type": "boolean"}),
        Shape::Words(words) => json!({"enum": words}),
        Shape::List(item) => json!({"type": "array", "items": shape_schema(item)}),
        Shape::Map(value) => json!({"type": "object", "additionalProperties": shape_schema(value)}),
        Shape::Object(object) => reference(object),
        Shape::Objects(object) => json!({"type": "array", "items": reference(object)}),
        Shape::Either(shapes) => json!({"anyOf": shapes.iter().map(shape_schema).collect::<Vec<_>>()}),
    }
}

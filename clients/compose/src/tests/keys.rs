//! Proves the outcome of each key in [`crate::schema`] with a sample, and keeps the reference in step with the table.

use std::collections::{BTreeMap, BTreeSet};
use std::{env, fs};

use super::Case;
use crate::schema::FILE;
use crate::shape::{Outcome, Row, Shape};
use crate::stack::Stack;
use crate::translate::{Options, translate};
use crate::{Problem, Problems};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/compose-keys.md");
const INTRODUCTION: &str = "\
# Compose keys

<!-- Generated from clients/compose/src/schema.rs. UPDATE=1 cargo test -p compose keys rewrites it. -->

What tepui does with each key of the Compose specification. [Compose](compose.md) describes the keys that work, and the
[differences from Docker](compose.md#differences-from-docker). `tepui apply --dry_run` reports the keys of your project.

- **As on Docker** describes a key that you set. A default may differ: without `restart`, a server that fails is restarted.
- A key with a **warning** or a **note** has no effect. `--strict` refuses warnings, and accepts notes.
- A value that a service can't safely do without is a [**loss**](compose.md#refused-settings), and is refused.
- A result covers the keys below that have no row. Empty values and Docker's defaults get no message.
- Unknown keys are errors. Unknown `x-` keys are ignored, but `x-tepui-` is a loss below the top level. `*` stands for a name.

| In | Keys | Result | Remark |
|---|---|---|---|
";

/// The first document of each sample's file.
const BASE: &str = "{name: shop, services: {web: {image: app}, db: {image: db, healthcheck: {test: ready}}}, \
    volumes: {data: }, secrets: {a: {file: a.env}, b: {file: b.env}}, configs: {a: {content: a}, b: {content: b}}}";

/// The keys that the commands read from the project, so that the translation doesn't show them.
const READ_BY_COMMANDS: [&str; 1] = ["services.*.depends_on.*.restart"];

/// A key of the table.
struct Key {
    parent: String,
    name: &'static str,
    row: &'static Row,
}

fn join(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}

/// The keys below a shape, without those that only hold others, and those that the outcome of another covers.
fn keys_below(shape: &Shape, parent: &str) -> Vec<Key> {
    let rows = match *shape.loaded() {
        Shape::List(shape) | Shape::OneOrList(shape) => return keys_below(shape, parent),
        Shape::Named(shape) => return keys_below(shape, &join(parent, "*")),
        Shape::Record(rows) => rows,
        _ => return Vec::new(),
    };
    let mut keys = Vec::new();
    for row in rows {
        for name in row.keys.split(' ') {
            let works = matches!(row.outcome, Outcome::AsOnDocker | Outcome::Extension);
            let children = if works { keys_below(&row.shape, &join(parent, name)) } else { Vec::new() };
            if children.is_empty() || !row.remark.is_empty() {
                keys.push(Key { parent: parent.to_owned(), name, row });
            }
            keys.extend(children);
        }
    }
    keys
}

/// A line of `key_samples.txt`.
struct Sample {
    line: &'static str,
    path: String,
    /// What stands before `>`.
    exception: Option<&'static str>,
    document: String,
    /// The document without the key, or with its other value.
    baseline: String,
}

fn samples() -> Vec<Sample> {
    let mut samples = Vec::new();
    let mut parent = "";
    let mut template = "";
    for line in
        include_str!("key_samples.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        if let Some(heading) = line.strip_prefix('[') {
            (parent, template) = heading.split_once("] ").unwrap();
            continue;
        }
        let (exception, rest) = line.split_once("> ").map_or((None, line), |(word, rest)| (Some(word), rest));
        let (entry, siblings) = rest.split_once(" ; ").unwrap_or((rest, ""));
        let (key, values) = entry.split_once(": ").unwrap();
        let (value, other_value) = values.split_once(" | ").unwrap_or((values, ""));
        let document = |value: &str| {
            let entries =
                if value.is_empty() { siblings.to_owned() } else { format!("{key}: {value}, {siblings}") };
            template.replace('@', &entries)
        };
        let path = join(parent, key);
        samples.push(Sample {
            line,
            path,
            exception,
            document: document(value),
            baseline: document(other_value),
        });
    }
    samples
}

/// What `up` would make of a file.
#[derive(Debug, Default)]
struct Observation {
    translation: String,
    errors: BTreeSet<String>,
    warnings: BTreeSet<String>,
    notes: BTreeSet<String>,
}

fn observe(case: &Case, document: &str) -> Observation {
    fs::write(case.options.directory.join("compose.yaml"), format!("{BASE}\n---\n{document}\n")).unwrap();
    let options = Options { networks: ["back", "edge"].map(str::to_owned).into(), ..Options::default() };
    let messages = |problems: &[Problem]| -> BTreeSet<String> {
        problems.iter().map(|problem| problem.message.clone()).collect()
    };
    match case.load().and_then(|project| translate(&project, &options)) {
        Err(Problems(errors)) => Observation { errors: messages(&errors), ..Observation::default() },
        Ok(mut stack) => {
            // Otherwise each key of Swarm would pass as effective, only by removing this label.
            for object in &mut stack.objects {
                object.definition.labels_mut().remove(model::replicas::KEPT_ROOT_LABEL);
            }
            let warnings = messages(&stack.warnings);
            let notes = messages(&stack.notes);
            let stack = Stack { warnings: Vec::new(), notes: Vec::new(), hazards: BTreeMap::new(), ..stack };
            // It makes no difference which of the two documents a value comes from.
            let contents: Vec<&Vec<u8>> = stack.secrets.iter().map(|secret| &secret.content).collect();
            let translation = format!("{stack:?} {contents:?}").replace("line: 3", "line: 1");
            Observation { translation, errors: BTreeSet::new(), warnings, notes }
        }
    }
}

/// Whether a sample shows what the table, or its own exception, says.
fn is_true(sample: &Sample, key: &Key, actual: &Observation, baseline: &Observation) -> bool {
    let warnings = &actual.warnings - &baseline.warnings;
    let notes = &actual.notes - &baseline.notes;
    let is_accepted = actual.errors.is_empty();
    let is_quiet = is_accepted && warnings.is_empty() && notes.is_empty();
    let is_unchanged = actual.translation == baseline.translation;
    let names_key = |messages: &BTreeSet<String>| {
        messages.len() == 1 && messages.iter().all(|message| message.contains(key.name))
    };
    match (sample.exception, key.row.outcome) {
        (Some("quiet"), _) => is_quiet,
        (Some("note"), _) => !notes.is_empty() && warnings.is_empty(),
        (Some("warning"), _) => !warnings.is_empty(),
        (Some("error"), _) => !is_accepted && baseline.errors.is_empty(),
        (Some(_), _) | (None, Outcome::Covered) => false,
        (None, Outcome::AsOnDocker) if READ_BY_COMMANDS.contains(&sample.path.as_str()) => is_quiet,
        (None, Outcome::AsOnDocker | Outcome::Extension) => {
            is_accepted
                && !is_unchanged
                && !warnings.iter().chain(&notes).any(|message| message.contains("no effect"))
        }
        (None, Outcome::Silent) => is_quiet && is_unchanged,
        (None, Outcome::Note) => is_unchanged && names_key(&notes) && warnings.is_empty(),
        (None, Outcome::Warning) => is_unchanged && names_key(&warnings),
        (None, Outcome::Error) => names_key(&actual.errors) && baseline.errors.is_empty(),
    }
}

#[test]
fn each_key_has_the_outcome_that_the_table_states() {
    let case = Case::new("")
        .file("a.env", "A='quoted'")
        .file("b.env", "A=other")
        .file("sub/.env", "A=inner")
        .file("included.yaml", "services: {extra: {image: 'extra:${A:-latest}'}}")
        .file("other.yaml", "services: {cache: {image: cache, user: cache}, worker: {image: worker}}");
    let keys: BTreeMap<String, Key> =
        keys_below(&FILE, "").into_iter().map(|key| (join(&key.parent, key.name), key)).collect();
    let mut unproven: BTreeSet<&String> = keys.keys().collect();
    let mut failures = Vec::new();
    for sample in samples() {
        let key = keys.get(&sample.path).unwrap_or_else(|| panic!("{} is not in the table", sample.path));
        let actual = observe(&case, &sample.document);
        let baseline = observe(&case, &sample.baseline);
        if !is_true(&sample, key, &actual, &baseline) {
            let Observation { translation, errors, warnings, notes } = actual;
            let is_changed = translation != baseline.translation;
            failures.push(format!(
                "{} ({}): changed {is_changed}, errors {errors:?}, warnings {warnings:?}, notes {notes:?}",
                sample.path, sample.line
            ));
        }
        if sample.exception.is_none() {
            unproven.remove(&sample.path);
        }
    }
    assert!(failures.is_empty(), "samples that contradict the table:\n{}", failures.join("\n"));
    assert!(unproven.is_empty(), "keys without a sample: {unproven:?}");
}

/// The cells of the reference that follow a row's keys.
fn describe(row: &Row) -> String {
    let result = match row.outcome {
        Outcome::AsOnDocker => "as on Docker",
        Outcome::Extension => "tepui's own",
        Outcome::Silent | Outcome::Covered => "silent",
        Outcome::Note if row.harm.is_some() => "note or loss",
        Outcome::Warning if row.harm.is_some() => "warning or loss",
        Outcome::Note => "note",
        Outcome::Warning => "warning",
        Outcome::Error => "error",
    };
    match row.remark.split_at_checked(1) {
        Some((initial, rest)) => format!("{result} | {}{rest}. |", initial.to_uppercase()),
        None => format!("{result} | |"),
    }
}

#[test]
fn the_reference_is_generated_from_the_table() {
    // By parent and description, so that keys which differ only in their shape share a line.
    let mut lines: BTreeMap<[String; 2], BTreeSet<&str>> = BTreeMap::new();
    for key in keys_below(&FILE, "") {
        lines.entry([key.parent, describe(key.row)]).or_default().insert(key.name);
    }
    let mut page = INTRODUCTION.to_owned();
    for ([parent, description], names) in lines {
        let parent = if parent.is_empty() { "the file".to_owned() } else { format!("`{parent}`") };
        page += &format!("| {parent} | `{}` | {description}\n", Vec::from_iter(names).join("`, `"));
    }
    if env::var_os("UPDATE").is_some() {
        fs::write(PAGE, &page).unwrap();
    }
    assert!(fs::read_to_string(PAGE).unwrap() == page, "{PAGE} is stale; UPDATE=1 rewrites it");
}

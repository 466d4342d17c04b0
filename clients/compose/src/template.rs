//! A project whose files are merged but keep their variables, as `config --no_interpolate` prints it.
//!
//! It has the services of all profiles, and no value from the shell or an env file. Only its name, `include` and `extends`
//! are substituted, since the merge needs them.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::interpolate::{closing_brace, split_name};
use crate::normalize::profiles_of;
use crate::problem::{MAX_DEPTH, Report};
use crate::project::RESOURCES;
use crate::{Node, Project};

/// What the files say about a variable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placeholder {
    /// As in `${NAME:?}`.
    pub is_required: bool,
    /// The word of `${NAME:-word}`.
    pub default: String,
    /// The word of `${NAME:+word}`.
    pub alternate: String,
}

/// Notes the variables of the current string, and returns whether it stays as it is.
pub(crate) fn keep(text: &str, report: &mut Report) -> bool {
    let Some(placeholders) = &mut report.placeholders else { return false };
    add_placeholders(text, 0, placeholders);

    let keys = Vec::from_iter(report.recorder.keys.iter().map(String::as_str));
    !matches!(keys[..], ["name"] | ["include", ..] | ["services", _, "extends", ..])
}

fn add_placeholders(mut text: &str, depth: usize, placeholders: &mut BTreeMap<String, Placeholder>) {
    while let Some((_, rest)) = text.split_once('$')
        && depth <= MAX_DEPTH
    {
        let expression;
        (expression, text) = match rest.strip_prefix('{') {
            Some(inner) => inner.split_at(closing_brace(inner).unwrap_or(inner.len())),
            None if rest.starts_with('$') => ("", &rest[1..]),
            None => split_name(rest),
        };
        let (name, operation) = split_name(expression);
        if name.is_empty() {
            continue;
        }

        let placeholder = placeholders.entry(name.to_owned()).or_default();
        match operation.trim_start_matches(':').split_at_checked(1) {
            Some(("-", word)) => word.clone_into(&mut placeholder.default),
            Some(("+", word)) => word.clone_into(&mut placeholder.alternate),
            Some(("?", _)) => placeholder.is_required = true,
            _ => {}
        }
        add_placeholders(operation, depth + 1, placeholders);
    }
}

pub(crate) fn has_variable(node: &Node) -> bool {
    node.as_str().is_some_and(|text| text.contains('$'))
        || node.items().iter().any(has_variable)
        || node.entries().any(|(_, child)| has_variable(child))
}

/// Moves all services and resources of the merged files into a project.
pub(crate) fn fill(project: &mut Project, mut model: Node) {
    project.services = model.take_map("services");
    project.profiles = project.services.values().flat_map(profiles_of).collect();
    [project.networks, project.volumes, project.secrets, project.configs] =
        RESOURCES.map(|section| model.take_map(section));
}

impl Project {
    /// A project that [keeps its variables](crate::Options::keeps_variables), as one Compose file.
    pub fn to_template(&self) -> Json {
        restore_lists(self.to_file())
    }
}

/// Turns a mapping with a variable in a key back into a list, since keys are never substituted.
fn restore_lists(value: Json) -> Json {
    let item = |(key, value): (String, Json)| match value.as_str() {
        Some(text) => format!("{key}={text}"),
        None => key,
    };
    match value {
        Json::Object(map) if map.keys().any(|key| key.contains('$')) => map.into_iter().map(item).collect(),
        Json::Object(map) => map.into_iter().map(|(key, value)| (key, restore_lists(value))).collect(),
        other => other,
    }
}

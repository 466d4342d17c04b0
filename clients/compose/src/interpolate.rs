//! Substitutes variables: `$NAME`, `${NAME}`, and `${NAME:-default}` with the other operators of the shell.

use std::collections::BTreeMap;

use crate::node::Tag;
use crate::problem::{MAX_DEPTH, Report};
use crate::{Location, Node, Value, template};

/// Variables by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// Substitutes the variables in all strings of a tree. Keys stay as they are.
pub(crate) fn interpolate(node: &mut Node, variables: &Variables, report: &mut Report) {
    match &mut node.value {
        Value::Text(text) if template::keep(text, report) => {}
        Value::Text(text) if text.contains('$') => match substitute(text, &node.at, &[variables], report) {
            Some(expanded) => *text = expanded,
            None => node.clear(Tag::Invalid),
        },
        Value::Map(entries) => {
            for (key, child) in entries {
                interpolate_at(key.clone(), child, variables, report);
            }
        }
        Value::List(items) => {
            let parent = report.recorder.keys.last().map(String::as_str);
            let has_pairs = matches!(parent, Some("environment" | "labels" | "args"));
            for item in items {
                match item.as_str().and_then(|text| text.split('=').next()).map(str::to_owned) {
                    Some(name) if has_pairs => interpolate_at(name, item, variables, report),
                    _ => interpolate(item, variables, report),
                }
            }
        }
        _ => {}
    }
}

fn interpolate_at(key: String, node: &mut Node, variables: &Variables, report: &mut Report) {
    report.recorder.keys.push(key);
    interpolate(node, variables, report);
    report.recorder.keys.pop();
}

/// Substitutes the variables in a text; the first of `sources` that has a name wins. None after an error.
pub(crate) fn substitute(
    text: &str,
    at: &Location,
    sources: &[&Variables],
    report: &mut Report,
) -> Option<String> {
    Template { at, sources, report }.expand(text, 0)
}

/// Looks up a variable in the first source that has it.
pub(crate) fn lookup<'a>(sources: &[&'a Variables], name: &str) -> Option<&'a str> {
    sources.iter().find_map(|source| source.get(name)).map(String::as_str)
}

struct Template<'a> {
    at: &'a Location,
    sources: &'a [&'a Variables],
    report: &'a mut Report,
}

impl Template<'_> {
    /// Substitutes all variables in `text`; `None` after an error. `depth` counts the enclosing `${…}`.
    fn expand(&mut self, text: &str, depth: usize) -> Option<String> {
        if depth > MAX_DEPTH {
            return self.fail(format!("variables are nested more than {MAX_DEPTH} levels deep"));
        }
        if !self.report.spend(self.at, text.len()) {
            return None;
        }

        let mut expanded = String::new();
        let mut rest = text;
        let mut is_valid = true;
        while let Some((literal, after_dollar)) = rest.split_once('$') {
            expanded.push_str(literal);
            let (name, tail) = split_name(after_dollar);
            let value;
            // The cases are `${…}`, a literal `$` (written as `$$` or without a name), and `$NAME`.
            (value, rest) = if let Some(inner) = after_dollar.strip_prefix('{') {
                let Some(end) = closing_brace(inner) else { return self.invalid() };
                (self.evaluate(&inner[..end], depth), &inner[end + 1..])
            } else if name.is_empty() {
                (Some("$".to_owned()), after_dollar.strip_prefix('$').unwrap_or(after_dollar))
            } else {
                (self.evaluate(name, depth), tail)
            };

            // Continue after an error, so that errors in the remaining variables are reported too.
            is_valid &= value.is_some();
            let value = value.unwrap_or_default();
            if !self.report.spend(self.at, value.len()) {
                return None;
            }
            expanded.push_str(&value);
        }

        is_valid.then(|| expanded + rest)
    }

    /// Evaluates what stands between `${` and `}`.
    fn evaluate(&mut self, expression: &str, depth: usize) -> Option<String> {
        let (name, operation) = split_name(expression);
        if name.is_empty() {
            return self.invalid();
        }

        let value = lookup(self.sources, name);
        let default = match operation.strip_prefix(':').unwrap_or(operation).split_at_checked(1) {
            Some(("-", word)) => Some(word),
            Some(("+", _)) => Some(""),
            _ => None,
        };
        self.report.use_variable(self.at, name, value, default);

        if operation.is_empty() {
            if value.is_none() {
                self.report.unset_variable(self.at, name);
            }
            return Some(value.unwrap_or_default().to_owned());
        }

        // With a colon, an empty variable counts as unset.
        let value = value.filter(|value| !value.is_empty() || !operation.starts_with(':'));
        match (operation.strip_prefix(':').unwrap_or(operation).split_at_checked(1), value) {
            (Some(("-" | "?", _)), Some(value)) => Some(value.to_owned()),
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => self.expand(word, depth + 1),
            (Some(("+", _)), None) => Some(String::new()),
            (Some(("?", word)), None) => {
                let reason = self.expand(word, depth + 1)?;
                let reason = if reason.is_empty() { "set it in the shell or in .env" } else { &reason };
                self.fail(format!("the required variable {name} has no value: {reason}"))
            }
            _ => self.invalid(),
        }
    }

    /// Reports a syntax error and returns `None`. The message doesn't repeat the text, which is often a password.
    fn invalid(&mut self) -> Option<String> {
        self.fail("invalid variable: write ${NAME} or ${NAME:-default}, or $$ for a literal $".to_owned())
    }

    fn fail(&mut self, message: String) -> Option<String> {
        self.report.error(self.at.problem(message));
        None
    }
}

/// Splits a variable's name off the front. The name is empty if the text doesn't begin with one.
pub(crate) fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// The brace that balances an opening one before the text, or else the last one.
pub(crate) fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 1;
    let balanced = text.bytes().position(|byte| {
        depth += i32::from(byte == b'{') - i32::from(byte == b'}');
        depth == 0
    });
    balanced.or_else(|| text.rfind('}'))
}

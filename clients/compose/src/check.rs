//! Checks a file against [`crate::schema`] and rewrites it to the long syntax, so that files can be merged key by key.

use std::path::Path;

use crate::interpolate::Variables;
use crate::node::Tag;
use crate::problem::{Report, quote};
use crate::shape::{Row, Shape, has_word};
use crate::{Location, Map, Node, Problem, Value, files, pasted, template, units};

/// Limit of the names of services, networks, volumes, secrets and configs.
const MAX_NAME_LENGTH: usize = 255;

/// What the relative paths and variables of a file refer to.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub directory: &'a Path,
    pub variables: &'a Variables,
}

/// Checks the values of one file.
pub(crate) struct Checker<'a> {
    pub scope: Scope<'a>,
    pub report: &'a mut Report,
    /// The keys that lead to the current value.
    pub keys: Vec<String>,
}

impl Checker<'_> {
    /// Checks and rewrites a value. An invalid one is reported and tagged.
    pub fn check(&mut self, node: &mut Node, shape: &Shape) {
        if matches!(node.tag, Tag::Reset | Tag::Invalid) || self.report.is_stopped() {
            return;
        }
        // A string with a variable can't be parsed, but it can become the item of a list, or a build's context.
        let is_wrapped =
            matches!(shape, Shape::OneOrList(_)) || self.keys.last().is_some_and(|key| key == "build");
        if node.as_str().is_some() && self.is_unknown(node) && !is_wrapped {
            return;
        }

        if let Err(problem) = self.convert(node, shape) {
            self.error(&problem.at, &problem.message);
            node.clear(Tag::Invalid);
        }
    }

    /// Whether the files [keep their variables](crate::template).
    pub fn keeps_variables(&self) -> bool {
        self.report.placeholders.is_some()
    }

    /// Whether a value has a variable that was kept.
    pub fn is_unknown(&self, node: &Node) -> bool {
        self.keeps_variables() && template::has_variable(node)
    }

    pub fn error(&mut self, at: &Location, message: &str) {
        self.report.error(self.problem(at, message));
    }

    pub fn warn(&mut self, at: &Location, message: &str) {
        self.report.warn(self.problem(at, message));
    }

    fn problem(&self, at: &Location, message: &str) -> Problem {
        if self.keys.is_empty() {
            at.problem(message)
        } else {
            at.problem(format!("{}: {message}", self.keys.join(".")))
        }
    }

    /// Makes a path absolute. `~` is the home directory.
    pub fn resolve(&self, path: &str) -> String {
        let path = match (Path::new(path).strip_prefix("~"), self.scope.variables.get("HOME")) {
            (Ok(rest), Some(home)) => Path::new(home).join(rest),
            _ => path.into(),
        };
        files::clean(&self.scope.directory.join(path)).to_string_lossy().into_owned()
    }

    /// Rewrites a value to the form of `shape`. Returns an error about the value itself; errors of children go to the report.
    fn convert(&mut self, node: &mut Node, shape: &Shape) -> Result<(), Problem> {
        match shape {
            Shape::Any | Shape::Unchecked(_) => {}
            Shape::Required(shape) => self.convert(node, shape)?,
            Shape::Before(rewrite, shape) => {
                rewrite(self, node)?;
                self.check(node, shape);
            }
            Shape::After(shape, rewrite) => {
                self.convert(node, shape)?;
                if node.entries().all(|(_, child)| child.tag != Tag::Invalid) && !self.is_unknown(node) {
                    rewrite(self, node)?;
                }
            }
            Shape::List(shape) | Shape::OneOrList(shape) if matches!(node.value, Value::List(_)) => {
                node.for_children(&mut |item| self.check(item, shape));
            }
            Shape::List(_) => return Err(expected("a list", node)),
            Shape::OneOrList(shape) => {
                let mut item = Node::new(&node.at, std::mem::take(&mut node.value));
                self.check(&mut item, shape);
                node.value = Value::List(vec![item]);
            }
            Shape::Record(_) | Shape::Named(_) if node.as_map().is_none() => {
                return Err(expected("a mapping", node));
            }
            Shape::Record(rows) => self.record(node, rows),
            Shape::Named(shape) => self.named(node.make_map(), shape),
            _ => node.value = self.scalar(node, shape)?,
        }
        Ok(())
    }

    /// Parses a scalar by its shape, and returns it in canonical form.
    fn scalar(&self, node: &Node, shape: &Shape) -> Result<Value, Problem> {
        let text = node.scalar();
        let word = text.as_deref().unwrap_or_default().trim();
        let (value, description) = match shape {
            Shape::Path => (text.as_deref().map(|path| Value::Text(self.resolve(path))), "a path"),
            Shape::Flag => (parse_flag(word).map(Value::Bool), "true or false"),
            Shape::Integer => (word.parse().ok().map(Value::Int), "a whole number"),
            Shape::Number => {
                let number = word.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0);
                (number.map(Value::Float), "a non-negative number")
            }
            Shape::Size => {
                (node.bytes().map(|bytes| Value::Text(bytes.to_string())), "a size such as 512m or 2g")
            }
            Shape::Duration => (
                node.duration().map(units::format_duration).map(Value::Text),
                "a duration such as 10s or 1m30s",
            ),
            Shape::Mode => {
                let mode =
                    node.as_i64().or_else(|| i64::from_str_radix(word.trim_start_matches("0o"), 8).ok());
                let mode = mode.filter(|mode| (0..=0o7777).contains(mode));
                (mode.map(|mode| Value::Text(format!("0{mode:o}"))), "permissions such as 0440")
            }
            Shape::Choice(words) if has_word(words, word) => return Ok(word.into()),
            Shape::Choice(words) => return Err(expected(&words.replace(' ', " or "), node)),
            _ => (text.map(Value::Text), "a string"),
        };
        value.ok_or_else(|| expected(description, node))
    }

    /// Checks a mapping with fixed keys: first each key that it has, then whether a required one is missing.
    fn record(&mut self, node: &mut Node, rows: &[Row]) {
        let mut checked = Map::new();
        for (key, mut child) in std::mem::take(node.make_map()) {
            match rows.iter().find(|row| has_word(row.keys, &key)) {
                Some(row) => {
                    self.keys.push(key.clone());
                    self.field(&key, &mut child, &row.shape);
                    self.keys.pop();
                    // A plain null counts as absent. A tagged one stays: it resets an earlier value, or marks an error.
                    if !child.is_null() || child.tag != Tag::Merge {
                        checked.insert(key, child);
                    }
                }
                None if key.starts_with("x-tepui") => self.note_unknown_extension(&key, &child.at, rows),
                None if key.starts_with("x-") => {}
                None => {
                    let similar = most_similar(&key, &mut rows.iter().flat_map(|row| row.keys.split(' ')));
                    let advice = match (pasted::key_advice(&key), similar) {
                        (Some(advice), _) => format!("; {advice}"),
                        (None, Some(known)) => format!("; did you mean {known:?}?"),
                        (None, None) => String::new(),
                    };
                    self.error(&child.at, &format!("unknown key {}{advice}", quote(&key)));
                    child.clear(Tag::Invalid);
                    // The invalid entry takes the suggested key, so that this key isn't also reported as missing.
                    checked.entry(similar.map_or(key, str::to_owned)).or_insert(child);
                }
            }
        }

        let required = rows.iter().filter(|row| matches!(row.shape, Shape::Required(_)));
        for key in required.flat_map(|row| row.keys.split(' ')) {
            if checked.get(key).is_none_or(|child| child.is_null() && child.tag != Tag::Invalid) {
                self.error(&node.at, &format!("{key:?} is missing or empty"));
                checked.insert(key.to_owned(), Node { tag: Tag::Invalid, ..Node::default() });
            }
        }

        node.value = Value::Map(checked);
    }

    /// Compose allows any `x-` key, for example to hold a YAML anchor, so one with our prefix is not an error either.
    /// Anchors stand at the top level. Further down, it is a misspelt or misplaced setting.
    fn note_unknown_extension(&mut self, key: &str, at: &Location, rows: &[Row]) {
        let known = rows.iter().find(|row| row.keys.starts_with("x-tepui"));
        let advice = known.map(|row| format!("; tepui knows only {} here", row.keys)).unwrap_or_default();
        let note = self.problem(at, &format!("the unknown key {} has no effect{advice}", quote(key)));
        if !self.keys.is_empty() {
            let advice = "a schedule or backup that it asks for would not run; correct or remove it";
            self.report.hazards.insert(note.clone(), crate::stack::Hazard::ignored(key, advice));
        }
        self.report.notes.insert(note);
    }

    /// Checks one entry of a record.
    /// Compose: an empty string or a size of zero is the same as no value, and a null command restores the image's.
    fn field(&mut self, key: &str, node: &mut Node, shape: &Shape) {
        if node.tag == Tag::Invalid {
            return;
        }
        let is_command = matches!(key, "command" | "entrypoint");
        // Without its schedule, a nightly command would start at once. So an empty one stays, and is refused later.
        let is_schedule = key == "x-tepui-schedule";
        if is_schedule && node.is_null() && node.tag != Tag::Reset {
            node.make_map();
        }

        let keeps_empty = is_command || is_schedule || key == "content";
        let is_empty = node.as_str() == Some("") && !keeps_empty;
        let is_explicit_null = node.is_null() && (is_command || node.tag == Tag::Override);
        if is_empty || is_explicit_null {
            node.clear(Tag::Reset);
        } else if !node.is_null() {
            self.check(node, shape);
            let is_amount = matches!(shape, Shape::Number | Shape::Size)
                || matches!(key, "memory" | "max_replicas_per_node");
            if is_amount && node.scalar().as_deref() == Some("0") {
                node.clear(Tag::Reset);
            }
        }
    }

    /// Checks a mapping whose keys are names that the user chooses, such as `services`.
    fn named(&mut self, map: &mut Map, shape: &Shape) {
        for (name, node) in map {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            let is_valid = name.chars().all(is_allowed) || (self.keeps_variables() && name.contains('$'));
            if name.is_empty() || name.len() > MAX_NAME_LENGTH || !is_valid {
                let rule =
                    format!("use up to {MAX_NAME_LENGTH} letters, digits, dots, dashes and underscores");
                self.error(&node.at, &format!("invalid name {}: {rule}", quote(name)));
                node.clear(Tag::Invalid);
            } else if !node.is_null() {
                self.keys.push(name.clone());
                self.check(node, shape);
                self.keys.pop();
            }
        }
    }
}

/// The error for a value of the wrong type.
pub(crate) fn expected(description: &str, node: &Node) -> Problem {
    let actual = match &node.value {
        Value::Null => "nothing".to_owned(),
        Value::List(_) => "a list".to_owned(),
        Value::Map(_) => "a mapping".to_owned(),
        _ => quote(&node.scalar().unwrap_or_default()),
    };
    let advice = node.as_str().and_then(pasted::value_advice).map(|advice| format!("; {advice}"));
    node.at.problem(format!("expected {description}, found {actual}{}", advice.unwrap_or_default()))
}

fn parse_flag(word: &str) -> Option<bool> {
    match word.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// The known key that a misspelt one probably stands for.
fn most_similar<'a>(key: &str, known: &mut dyn Iterator<Item = &'a str>) -> Option<&'a str> {
    let key = key.to_ascii_lowercase();
    let candidates = known.filter(|known| known.len().abs_diff(key.len()) <= 2);
    let (distance, nearest) = candidates.map(|known| (strsim::osa_distance(&key, known), known)).min()?;
    (distance <= 2 && distance * 2 < key.len()).then_some(nearest)
}

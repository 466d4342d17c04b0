//! The types in which [`crate::schema`] is written: the shape of a value, and what tepui does with a key.

use crate::check::Checker;
use crate::{Node, Problem, Value};

/// Rewrites a value in place.
pub(crate) type Rewrite = fn(&mut Checker<'_>, &mut Node) -> Result<(), Problem>;

/// What a value must look like. Scalars are also accepted as strings, because variables expand to strings.
pub(crate) enum Shape {
    /// Not checked, because it has no meaning here.
    Any,
    /// Not checked either, but the keys that it may have are listed.
    Unchecked(&'static Shape),
    Text,
    /// A path, which is made absolute.
    Path,
    Flag,
    Integer,
    Number,
    Size,
    Duration,
    /// File permissions, which become an octal string.
    Mode,
    /// One of some words, separated by spaces.
    Choice(&'static str),
    List(&'static Shape),
    OneOrList(&'static Shape),
    /// A mapping with fixed keys.
    Record(&'static [Row]),
    /// A key that a record must have.
    Required(&'static Shape),
    /// A mapping from names to values of one shape.
    Named(&'static Shape),
    /// A value that is rewritten, usually from its short syntax, and then checked.
    Before(Rewrite, &'static Shape),
    /// A value that is rewritten if it passes its check.
    After(&'static Shape, Rewrite),
}

impl Shape {
    /// The shape of the value once it is loaded.
    pub fn loaded(&self) -> &Shape {
        match self {
            Shape::Unchecked(shape)
            | Shape::Required(shape)
            | Shape::Before(_, shape)
            | Shape::After(shape, _) => shape.loaded(),
            other => other,
        }
    }

    /// The row of a key, if this is a record that has it.
    pub fn row(&self, key: &str) -> Option<&'static Row> {
        let Shape::Record(rows) = self.loaded() else { return None };
        rows.iter().find(|row| has_word(row.keys, key))
    }
}

/// What tepui does with a key. Except for the first two, the outcome covers all keys below it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    AsOnDocker,
    /// It works, and only tepui has it.
    Extension,
    /// It has no effect on Docker either.
    Silent,
    /// A warning that `--strict` accepts.
    Note,
    Warning,
    Error,
    /// It is below a key whose outcome covers it.
    Covered,
}

/// One of [`crate::harms`].
type Harm = fn(&Node) -> Option<&'static str>;

/// Keys of a record that have the same shape and outcome.
pub(crate) struct Row {
    /// Separated by spaces.
    pub keys: &'static str,
    pub shape: Shape,
    pub outcome: Outcome,
    /// The reason or the advice, for the message and the reference. For a key that works, its exceptions.
    pub remark: &'static str,
    /// The values that Docker treats like a missing key, separated by spaces.
    pub defaults: &'static str,
    /// For a key without effect, some of whose values are [hazards](crate::stack::Hazard).
    pub harm: Option<Harm>,
}

impl Row {
    const fn new(keys: &'static str, shape: Shape, outcome: Outcome) -> Row {
        Row { keys, shape, outcome, remark: "", defaults: "false 0 0s", harm: None }
    }

    pub const fn remark(self, remark: &'static str) -> Row {
        Row { remark, ..self }
    }

    pub const fn harm(self, harm: Harm) -> Row {
        Row { harm: Some(harm), ..self }
    }

    /// Replaces the defaults, which are otherwise false and zero.
    pub const fn defaults(self, defaults: &'static str) -> Row {
        Row { defaults, ..self }
    }

    /// Whether a value asks for nothing that a missing key wouldn't give.
    pub fn is_default(&self, node: &Node) -> bool {
        match &node.value {
            Value::List(items) => items.iter().all(|item| self.is_default(item)),
            Value::Map(entries) => entries
                .iter()
                .all(|(key, child)| self.shape.row(key).is_some_and(|row| row.is_default(child))),
            _ => node.scalar().is_none_or(|text| text.is_empty() || has_word(self.defaults, &text)),
        }
    }
}

pub(crate) const fn works(keys: &'static str, shape: Shape) -> Row {
    Row::new(keys, shape, Outcome::AsOnDocker).defaults("")
}

pub(crate) const fn extension(keys: &'static str, shape: Shape) -> Row {
    Row::new(keys, shape, Outcome::Extension)
}

pub(crate) const fn silent(keys: &'static str, shape: Shape) -> Row {
    Row::new(keys, shape, Outcome::Silent)
}

/// For a key that a release has accepted without a warning, since `--strict` must go on accepting it.
pub(crate) const fn note(keys: &'static str, shape: Shape) -> Row {
    Row::new(keys, shape, Outcome::Note)
}

pub(crate) const fn warning(keys: &'static str, shape: Shape) -> Row {
    Row::new(keys, shape, Outcome::Warning)
}

pub(crate) const fn error(keys: &'static str, shape: Shape) -> Row {
    Row::new(keys, shape, Outcome::Error)
}

pub(crate) const fn covered(keys: &'static str, shape: Shape) -> Row {
    Row::new(keys, shape, Outcome::Covered)
}

/// Whether a space-separated list has this word. `contains` is only a quick first test.
pub(crate) fn has_word(words: &str, word: &str) -> bool {
    words.contains(word) && words.split(' ').any(|known| known == word)
}

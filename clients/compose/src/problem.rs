//! Errors and warnings with their file and line, and the size limit that all steps of loading share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::stack::Hazard;

/// Limit of the memory that the values of one project take once aliases, variables, `extends` and `include` are expanded.
const MAX_EXPANDED_SIZE: usize = 64 << 20;
/// Limit of nested values, of nested variables, and of the length of a chain of `extends` or `include`.
pub(crate) const MAX_DEPTH: usize = 64;
const MAX_PRINTED_PROBLEMS: usize = 100;
const MAX_QUOTED_CHARS: usize = 100;

/// A line of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The file's name as it is shown to the user. Empty if no file is concerned.
    pub file: Arc<str>,
    /// The line, from 1. With 0 the whole file is meant.
    pub line: usize,
}

impl Location {
    /// A whole file.
    pub fn file(file: &str) -> Location {
        Location { file: file.into(), line: 0 }
    }

    /// An error or warning at this location.
    pub fn problem(&self, message: impl Into<String>) -> Problem {
        Problem { at: self.clone(), message: message.into() }
    }

    pub(crate) fn with_line(&self, line: usize) -> Location {
        Location { file: self.file.clone(), line }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line == 0 { f.write_str(&self.file) } else { write!(f, "{}:{}", self.file, self.line) }
    }
}

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Where the cause is.
    pub at: Location,
    /// What is wrong.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.at.file.is_empty() {
            f.write_str(&self.message)
        } else {
            write!(f, "{}: {}", self.at, self.message)
        }
    }
}

impl std::error::Error for Problem {}

/// All errors of some files. They are displayed one per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines: Vec<String> =
            self.0.iter().take(MAX_PRINTED_PROBLEMS).map(Problem::to_string).collect();
        if self.0.len() > MAX_PRINTED_PROBLEMS {
            lines.push(format!("and {} more errors", self.0.len() - MAX_PRINTED_PROBLEMS));
        }
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Problems {}

impl From<Problem> for Problems {
    fn from(problem: Problem) -> Problems {
        Problems(vec![problem])
    }
}

/// Quotes a user's text for a message: shortened, and with its control characters escaped.
pub(crate) fn quote(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Lists at most `limit` names for a message, and counts the rest: `a, b and 3 more`.
pub fn first_few(names: impl IntoIterator<Item: fmt::Display>, limit: usize) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(limit).map(|name| name.to_string())).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Collects the problems of one load.
#[derive(Default)]
pub(crate) struct Report {
    errors: BTreeSet<Problem>,
    warnings: BTreeSet<Problem>,
    pub notes: BTreeSet<Problem>,
    pub hazards: BTreeMap<Problem, Hazard>,
    /// Uses of variables that are not set. The message is the variable's name.
    unset: BTreeSet<Problem>,
    pub recorder: crate::inputs::Recorder,
    /// The limit that was exceeded. Loading stops there, so other errors may be its consequences.
    exceeded: Option<Problem>,
    size: usize,
    /// The variables that were left in the files; `None` if they are substituted.
    pub placeholders: Option<BTreeMap<String, crate::Placeholder>>,
    /// Whether a file or service could not be loaded, so that references to it can't be checked.
    pub is_incomplete: bool,
}

impl Report {
    pub fn error(&mut self, problem: Problem) {
        if self.spend(&problem.at, problem.message.len()) {
            self.errors.insert(problem);
        }
    }

    /// Records an error that leaves a part of the project unknown.
    pub fn abandon(&mut self, problem: Problem) {
        self.is_incomplete = true;
        self.error(problem);
    }

    /// Records an error that stops loading.
    pub fn stop(&mut self, problem: Problem) {
        self.is_incomplete = true;
        self.exceeded.get_or_insert(problem);
    }

    pub fn is_stopped(&self) -> bool {
        self.exceeded.is_some()
    }

    pub fn warn(&mut self, problem: Problem) {
        self.warnings.insert(problem);
    }

    pub fn unset_variable(&mut self, at: &Location, name: &str) {
        self.unset.insert(at.problem(name));
    }

    /// Notes that the current value uses a variable.
    pub fn use_variable(&mut self, at: &Location, name: &str, value: Option<&str>, default: Option<&str>) {
        let size = self.recorder.add_use(at, name, value, default);
        self.spend(at, size);
    }

    /// Runs a step of loading for the value at these keys.
    pub fn at_keys<T>(&mut self, keys: Vec<String>, step: impl FnOnce(&mut Report) -> T) -> T {
        let outer = std::mem::replace(&mut self.recorder.keys, keys);
        let result = step(self);
        self.recorder.keys = outer;
        result
    }

    /// Counts bytes against the size limit, before they are allocated. Returns whether loading may go on.
    pub fn spend(&mut self, at: &Location, bytes: usize) -> bool {
        self.size = self.size.saturating_add(bytes);
        if self.size > MAX_EXPANDED_SIZE && !self.is_stopped() {
            self.stop(at.problem(format!(
                "too large: with aliases, variables, extends and include expanded, the limit is {} MB, which is about 50,000 mappings or a million scalars",
                MAX_EXPANDED_SIZE >> 20
            )));
        }
        !self.is_stopped()
    }

    /// Returns the warnings, or all errors if there is one.
    pub fn finish(mut self) -> Result<Vec<Problem>, Problems> {
        if let Some(problem) = self.exceeded {
            return Err(problem.into());
        }

        if !self.errors.is_empty() {
            // An unset variable on the line of an error is its likely cause.
            let explain = |mut error: Problem| {
                // Problems sort by location first, so the range begins with those on the error's line.
                let unset =
                    self.unset.range(error.at.problem("")..).next().filter(|unset| unset.at == error.at);
                if let Some(unset) = unset {
                    error.message += &format!(" (the variable {} is not set)", quote(&unset.message));
                }
                error
            };
            return Err(Problems(self.errors.into_iter().map(explain).collect()));
        }

        // Each unset variable gets only one warning.
        let mut seen = BTreeSet::new();
        for Problem { at, message: name } in self.unset.iter().filter(|unset| seen.insert(&unset.message)) {
            self.warnings
                .insert(at.problem(format!("the variable {name} is not set; using an empty string")));
        }
        Ok(self.warnings.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_are_counted() {
        assert_eq!([3, 2].map(|limit| first_few(["a", "b", "c"], limit)), ["a, b, c", "a, b and 1 more"]);
    }
}

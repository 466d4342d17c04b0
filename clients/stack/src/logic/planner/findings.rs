//! The errors and warnings about a stack's files.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use client::Diff;
use client::text::visible;
use compose::{Problem, Problems};
use routing::warning::RouteWarning;
use serde::Deserialize as _;

use super::losses::Loss;

/// The problems of a stack, which are collected so that one run reports all of them.
#[derive(Debug, Default)]
pub struct Findings {
    pub errors: Vec<Problem>,
    pub warnings: Vec<Problem>,
    /// Errors unless the user [accepts](super::losses) them.
    pub losses: Vec<Loss>,
    /// Warnings that `--strict` doesn't turn into errors.
    pub notes: Vec<Problem>,
    /// The warnings and notes that hold as long as the files do. They are [not repeated](super::repeats).
    pub lasting: BTreeSet<Problem>,
    /// The meaning of the `warnings` that are about routes.
    pub route_warnings: BTreeMap<Problem, RouteWarning>,
}

impl Findings {
    /// Adds the warning that a dry run has given as `text`.
    pub fn add_scheduler_warning(&mut self, problem: Problem, diff: &Diff, text: &str) {
        let meaning = diff.route_warnings.as_ref().and_then(|meanings| meanings.get(text));
        // A newer Marathon may have further kinds.
        if let Some(warning) = meaning.and_then(|meaning| RouteWarning::deserialize(meaning).ok()) {
            self.route_warnings.insert(problem.clone(), warning);
        }
        self.add_lasting_warning(problem);
    }

    pub fn add_lasting_warning(&mut self, problem: Problem) {
        self.lasting.insert(problem.clone());
        self.warnings.push(problem);
    }

    pub fn add_lasting_note(&mut self, problem: Problem) {
        self.lasting.insert(problem.clone());
        self.notes.push(problem);
    }

    /// The warnings to show, and the error if there are any errors.
    pub fn conclude(mut self, is_strict: bool) -> (Vec<Problem>, anyhow::Result<()>) {
        if is_strict {
            self.errors.append(&mut self.warnings);
        }
        self.warnings.append(&mut self.notes);
        self.warnings.sort();
        self.warnings.dedup();
        (self.warnings, if self.errors.is_empty() { Ok(()) } else { Err(invalid(self.errors)) })
    }
}

/// One error with a line for each problem.
pub fn invalid(mut problems: Vec<Problem>) -> anyhow::Error {
    problems.sort();
    problems.dedup();
    error_of(Problems(problems))
}

/// The error for invalid files, one line per problem.
pub fn error_of(problems: Problems) -> anyhow::Error {
    let lines: Vec<String> = problems.to_string().lines().map(visible).collect();
    anyhow!(lines.join("\ntepui: "))
}

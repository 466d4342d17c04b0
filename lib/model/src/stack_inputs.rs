//! What a Compose project was last deployed with, so that a later deploy can tell what it lacks. Viewers can read it, so
//! it has names and counts, and never a variable's value.
//!
//! A file is named by its path from the project's directory, or by its last component if it lies outside of that
//! directory's parent. So all checkouts agree.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The files and variables of a deploy, and the restrictions that resulted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackInputs {
    /// The Compose files.
    pub files: BTreeSet<String>,
    /// The env file of each variable that had a value; empty for the shell.
    pub variables: BTreeMap<String, String>,
    /// Those of them that looked like passwords.
    pub passwords: BTreeSet<String>,
    /// The variables that looked like passwords in each `env_file` with `required: false`.
    pub optional_passwords: BTreeMap<String, BTreeSet<String>>,
    /// By the id of each app that has a restriction.
    pub guards: BTreeMap<String, Guards>,
}

impl StackInputs {
    /// Adds what `other` has, and this lacks.
    pub fn complete(&mut self, other: &StackInputs) {
        self.files.extend(other.files.iter().cloned());
        self.passwords.extend(other.passwords.iter().cloned());
        for (name, file) in &other.variables {
            self.variables.entry(name.clone()).or_insert_with(|| file.clone());
        }
        for (file, names) in &other.optional_passwords {
            self.optional_passwords.entry(file.clone()).or_default().extend(names.iter().cloned());
        }
        for (id, guards) in &other.guards {
            self.guards.entry(id.clone()).or_insert(*guards);
        }
    }
}

/// The restrictions of an app.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Guards {
    /// Its routes, with and without a password.
    pub password: GuardCount,
    /// Its routes, with and without an allow list.
    pub allow_list: GuardCount,
    /// Its published ports, with and without an address.
    pub address: GuardCount,
}

/// How many of an app's routes or ports have a kind of restriction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GuardCount {
    /// Those that have it.
    pub guarded: usize,
    /// Those of them that share a host name with an open route, which would get their requests without them.
    pub nested: usize,
    /// Those that lack it.
    pub open: usize,
}

//! Finds the images that workloads use. It searches their JSON as text, so no field and no later format can hide one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use images::Digest;
use model::cluster_images::{HOST, Repository, split};

/// Maximum number of digests of one record that are paired with each of its names.
const MAX_PINS: usize = 64;

/// Which workloads count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Tasks that haven't ended, jobs, and the current versions of apps and pods, even without instances.
    Active,
    /// Also the earlier versions of apps and pods, and the records of stacks.
    Stored,
}

/// The names and digests in some records.
#[derive(Clone, Debug, Default)]
pub struct Uses {
    /// A user of each repository with a digest or a tag.
    names: BTreeMap<(String, String), String>,
    /// The digests that are needed.
    digests: BTreeSet<String>,
    /// The digests in history, each with the last version that has it.
    history: BTreeMap<String, i64>,
    /// The paths of the stacks that are being applied.
    applies: BTreeSet<String>,
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-/:@".contains(c))
}

fn hex_digest(word: &str) -> Option<String> {
    Some(word.split_once("sha256:")?.1.get(..64)?.to_owned())
}

impl Uses {
    /// Adds a record whose images must stay. `user` describes it, such as "the app /shop/web".
    pub fn scan(&mut self, user: &str, record: &[u8]) {
        let text = String::from_utf8_lossy(record);
        let mut names = Vec::new();
        let mut pins = Vec::new();
        for word in words(&text) {
            names.extend(split(&word[word.find(HOST).unwrap_or(0)..]));
            // Marathon stores the digest of a tag apart from its name.
            if word.starts_with("sha256:") && pins.len() < MAX_PINS {
                pins.push(word);
            }
            self.digests.extend(hex_digest(word));
        }
        // It is unknown which digest belongs to which name, so each name is paired with all of them.
        for (repository, target) in names {
            for target in pins.iter().copied().chain([target]) {
                self.names
                    .entry((repository.to_owned(), target.to_owned()))
                    .or_insert_with(|| user.to_owned());
            }
        }
    }

    /// Adds an earlier version, whose images may make room. Those of lower versions go first.
    pub fn scan_history(&mut self, version: i64, record: &[u8]) {
        for digest in words(&String::from_utf8_lossy(record)).filter_map(hex_digest) {
            let last = self.history.entry(digest).or_insert(version);
            *last = version.max(*last);
        }
    }

    /// Adds a stack that is being applied, such as `/shop`.
    pub fn add_apply(&mut self, stack: &str) {
        self.applies.insert(stack.to_owned());
    }

    /// Whether an apply may be pushing to this directory.
    pub(crate) fn is_applying(&self, directory: &str) -> bool {
        self.applies.iter().any(|stack| Path::new(directory).starts_with(stack))
    }

    pub(crate) fn is_applying_below(&self, path: &str) -> bool {
        self.applies.iter().any(|stack| Path::new(stack).starts_with(path))
    }

    /// Describes a workload that uses this tag or digest of the repository, if there is one.
    pub(crate) fn user(&self, repository: &Repository, target: &str) -> Option<&str> {
        self.names.get(&(repository.to_string(), target.to_owned())).map(String::as_str)
    }

    pub(crate) fn needs(&self, digest: &Digest) -> bool {
        self.digests.contains(digest.hex())
    }

    pub(crate) fn last_version(&self, digest: &Digest) -> Option<i64> {
        self.history.get(digest.hex()).copied()
    }

    /// Whether a workload needs the digest, or an earlier version has it.
    pub(crate) fn has_digest(&self, digest: &Digest) -> bool {
        self.needs(digest) || self.last_version(digest).is_some()
    }
}

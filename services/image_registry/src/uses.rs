//! Finds the images that workloads use. It searches their JSON as text, so no field and no later format can hide one.

use std::collections::{BTreeMap, BTreeSet};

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
    digests: BTreeSet<String>,
}

impl Uses {
    /// `user` describes the record, such as "the app /shop/web".
    pub fn scan(&mut self, user: &str, record: &[u8]) {
        let text = String::from_utf8_lossy(record);
        let mut names = Vec::new();
        let mut pins = Vec::new();
        for word in text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-/:@".contains(c)) {
            names.extend(split(&word[word.find(HOST).unwrap_or(0)..]));
            // Marathon stores the digest of a tag apart from its name.
            if word.starts_with("sha256:") && pins.len() < MAX_PINS {
                pins.push(word);
            }
            self.digests
                .extend(word.split_once("sha256:").and_then(|(_, hex)| hex.get(..64)).map(str::to_owned));
        }
        for (repository, target) in names {
            for target in pins.iter().copied().chain([target]) {
                self.names
                    .entry((repository.to_owned(), target.to_owned()))
                    .or_insert_with(|| user.to_owned());
            }
        }
    }

    pub(crate) fn user(&self, repository: &Repository, target: &str) -> Option<&str> {
        self.names.get(&(repository.to_string(), target.to_owned())).map(String::as_str)
    }

    pub(crate) fn has_digest(&self, digest: &Digest) -> bool {
        self.digests.contains(digest.hex())
    }
}

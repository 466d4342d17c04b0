//! Everything that a plan is made from.
//!
//! Some facts depend on the plan so far, such as the scheduler's opinion of a definition. A decision that lacks one returns
//! a [`Question`]. The caller adds the answer to the [`Facts`] and decides again, so nothing is asked twice.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use client::{Permissions, SecretList};
use compose::stack::Stack;
use compose::{Problems, translate};
use model::image_pull::{PullRequest, Resolution};
use model::stacks::{Origin, StackRecord};

use super::agents::AgentState;
use super::dry_run::{DiskFull, DryRun, Replies};
use super::probes::{Probe, Probes};
use super::snapshot::{Key, Snapshot};
use crate::logic::files::project_files::{Comparison, FileChanges};
use crate::logic::images::Lookups;
use crate::logic::network::port_holders::Servers;
use crate::logic::volumes::records::Records;

#[derive(Default)]
pub struct Facts {
    /// The name of the stack.
    pub name: String,
    pub snapshot: Snapshot,
    /// Whether `records` and `agents` were read. Native definitions need neither.
    pub has_agents: bool,
    pub records: Records,
    pub agents: Vec<AgentState>,
    /// Empty for a new stack.
    pub record: StackRecord,
    /// Where the files are.
    pub origin: Origin,
    /// See [`translate::paths_to_locate`].
    pub paths_to_locate: BTreeSet<String>,
    pub servers: Servers,
    /// Whether this is a cluster of `tepui server`.
    pub is_joined: bool,
    /// Whether the servers keep images.
    pub has_registry: bool,
    /// Whether this machine is none of the agents' hosts.
    pub is_remote_client: bool,
    pub answers: Answers,
    pub probes: Probes,
}

/// A fact that a decision lacks.
#[derive(Debug)]
pub enum Question {
    /// What may the user do at the stack's path?
    Permissions,
    /// Which stacks are there?
    StackRecords,
    /// What does the project define with these options? The translation reads the files that it mounts.
    Translation(Box<translate::Options>),
    /// What do the files beside native definitions define?
    Siblings,
    /// What is the snapshot after [`Snapshot::match_job_names`]?
    JobNames(Box<Stack>),
    /// Which images do the agents have under these names?
    StoredImages(Vec<PullRequest>),
    /// Which images do the registries have?
    Images(Lookups),
    /// Which secrets are there?
    Secrets,
    /// May the user list the secrets in this directory?
    MayListSecrets(String),
    /// What are the master's keyed digests of these hashes?
    Digests(Vec<String>),
    /// The same, for a decision that can do without them.
    SourceDigests(Vec<String>),
    /// What would the schedulers change or refuse?
    DryRun(Box<DryRun>),
    /// How do these directories differ from their volumes?
    Files(Vec<Comparison>),
    /// The question of a check.
    Probe(Box<Probe>),
}

/// The answers to the [questions](Question) so far.
#[derive(Default)]
pub struct Answers {
    pub permissions: Option<Permissions>,
    pub stack_records: Option<Vec<StackRecord>>,
    pub translations: Asked<translate::Options, Result<Stack, Problems>>,
    pub siblings: Option<BTreeMap<Key, PathBuf>>,
    pub stored_images: Asked<Vec<PullRequest>, Vec<Resolution>>,
    /// By image name; `None` if optional lookups took too long.
    pub images: Asked<Lookups, Option<BTreeMap<String, Resolution>>>,
    pub secrets: Option<SecretList>,
    pub may_list_secrets: Asked<String, bool>,
    pub digests: Asked<Vec<String>, Vec<String>>,
    /// `None` if the master has no key, or the user may not use it.
    pub source_digests: Asked<Vec<String>, Option<Vec<String>>>,
    pub dry_runs: Asked<DryRun, Result<Replies, DiskFull>>,
    pub files: Asked<Vec<Comparison>, Vec<anyhow::Result<FileChanges>>>,
}

/// The answers to one kind of question, by its argument. There are few, since each question is a whole batch.
pub struct Asked<K, V>(Vec<(K, V)>);

impl<K, V> Default for Asked<K, V> {
    fn default() -> Self {
        Asked(Vec::new())
    }
}

impl<K: PartialEq, V> Asked<K, V> {
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.iter().find(|(asked, _)| asked == key).map(|(_, answer)| answer)
    }

    pub fn get_or_ask(&self, key: K, question: fn(K) -> Question) -> Step<&V> {
        self.get(&key).ok_or_else(|| question(key).into())
    }

    pub fn insert(&mut self, key: K, answer: V) {
        self.0.push((key, answer));
    }
}

pub type Step<T> = Result<T, Halt>;

/// Why a decision has no result.
#[derive(Debug)]
pub enum Halt {
    Ask(Question),
    Fail(anyhow::Error),
}

impl From<Question> for Halt {
    fn from(question: Question) -> Halt {
        Halt::Ask(question)
    }
}

impl From<Probe> for Halt {
    fn from(probe: Probe) -> Halt {
        Halt::Ask(Question::Probe(Box::new(probe)))
    }
}

impl From<anyhow::Error> for Halt {
    fn from(error: anyhow::Error) -> Halt {
        Halt::Fail(error)
    }
}

impl Facts {
    pub fn permissions(&self) -> Step<&Permissions> {
        Ok(self.answers.permissions.as_ref().ok_or(Question::Permissions)?)
    }

    pub fn stack_records(&self) -> Step<&[StackRecord]> {
        Ok(self.answers.stack_records.as_deref().ok_or(Question::StackRecords)?)
    }

    /// [`translate::Options::deployed`] is taken from the snapshot.
    pub fn translation(&self, options: &translate::Options) -> Step<&Result<Stack, Problems>> {
        let answer = self.answers.translations.get(options);
        answer.ok_or_else(|| Question::Translation(Box::new(options.clone())).into())
    }

    pub fn stored_images(&self, requests: &[PullRequest]) -> Step<&[Resolution]> {
        if requests.is_empty() {
            return Ok(&[]);
        }
        self.answers.stored_images.get_or_ask(requests.to_vec(), Question::StoredImages).map(Vec::as_slice)
    }
}

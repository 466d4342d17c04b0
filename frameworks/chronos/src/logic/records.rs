//! The stored records: their keys and their encoding.
//!
//! | key | content |
//! |---|---|
//! | `framework` | the id that the master gave to the framework |
//! | `spec/nightly/4294967297` | a definition of the job `nightly` |
//! | `history/nightly/20` | ten of its outcomes, beginning with number 20 |
//! | `job/nightly` | a [`Job`] |
//! | `restore` | the [`RestorePoint`], which only `tepui restore` writes |
//!
//! Contents are JSON. Unknown keys are ignored, and missing ones have their defaults.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::JobName;
use model::FrameworkId;
use scheduling::records::{decode, encode, set};
use scheduling::{BadRecord, RestorePoint};

use super::spec::Spec;
use super::state::{HistoryEntry, Job};

/// A change of one record; `None` removes it.
#[derive(Clone, PartialEq, Debug)]
pub enum RecordChange {
    Framework(FrameworkId),
    /// A definition. Written before the first record that refers to it, removed after the last.
    Spec(JobName, u64, Option<Arc<Spec>>),
    /// Older outcomes. Written before the job's record drops them.
    History(JobName, u64, Option<Vec<HistoryEntry>>),
    Job(JobName, Option<Box<Job>>),
}

impl RecordChange {
    pub fn key(&self) -> String {
        match self {
            RecordChange::Framework(_) => "framework".to_owned(),
            RecordChange::Spec(name, config, _) => format!("spec/{name}/{config}"),
            RecordChange::History(name, first, _) => format!("history/{name}/{first}"),
            RecordChange::Job(name, _) => format!("job/{name}"),
        }
    }

    /// The encoded record; `None` removes it.
    pub fn content(&self) -> Option<Vec<u8>> {
        match self {
            RecordChange::Framework(id) => Some(encode(&id.as_str())),
            RecordChange::Spec(_, _, spec) => spec.as_deref().map(encode),
            RecordChange::History(_, _, part) => part.as_ref().map(encode),
            RecordChange::Job(_, job) => job.as_deref().map(encode),
        }
    }
}

/// All stored records, as a new leader reads them.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StoredState {
    /// This leader's epoch: higher than that of any earlier leader.
    pub epoch: u64,
    pub framework: Option<FrameworkId>,
    /// Definitions, by job and number.
    pub specs: BTreeMap<(JobName, u64), Arc<Spec>>,
    /// Older outcomes, by job and the number of the first one.
    pub history: BTreeMap<(JobName, u64), Vec<HistoryEntry>>,
    pub jobs: BTreeMap<JobName, Job>,
    pub restore_point: Option<RestorePoint>,
}

impl StoredState {
    /// Decodes stored records. Unknown keys are ignored. Fails if a known record can't be decoded: without it, runs
    /// would be lost.
    pub fn read<'a>(
        epoch: u64,
        records: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<StoredState, BadRecord> {
        let mut state = StoredState { epoch, ..StoredState::default() };
        for (key, content) in records {
            state.read_one(key, content).map_err(|why| BadRecord { key: key.to_owned(), why })?;
        }
        for (name, job) in &state.jobs {
            if !state.specs.contains_key(&(name.clone(), job.config)) {
                let why = format!("its definition {} is missing", job.config);
                return Err(BadRecord { key: format!("job/{name}"), why });
            }
        }
        Ok(state)
    }

    fn read_one(&mut self, key: &str, content: &[u8]) -> Result<(), String> {
        let job_name = |name: &str| JobName::new(name).map_err(|why| why.to_string());
        let numbered = |name: &str| -> Result<(JobName, u64), String> {
            let (name, number) = name.rsplit_once('/').ok_or("its key has no number")?;
            Ok((job_name(name)?, number.parse().map_err(|_| "its key has no number")?))
        };
        let (kind, name) = key.split_once('/').unwrap_or((key, ""));
        match kind {
            "framework" => self.framework = Some(FrameworkId::new(decode::<String>(content)?)),
            "spec" => drop(self.specs.insert(numbered(name)?, Arc::new(decode(content)?))),
            "history" => drop(self.history.insert(numbered(name)?, decode(content)?)),
            "job" => drop(self.jobs.insert(job_name(name)?, decode(content)?)),
            RestorePoint::KEY => self.restore_point = Some(decode(content)?),
            _ => {}
        }
        Ok(())
    }

    pub fn apply(&mut self, change: RecordChange) {
        match change {
            RecordChange::Framework(id) => self.framework = Some(id),
            RecordChange::Spec(name, config, spec) => set(&mut self.specs, (name, config), spec),
            RecordChange::History(name, first, part) => set(&mut self.history, (name, first), part),
            RecordChange::Job(name, job) => set(&mut self.jobs, name, job.map(|job| *job)),
        }
    }
}

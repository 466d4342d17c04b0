//! The releases of stacks. A stack's record lists them, and their content has records of its own, since the stack's is
//! rewritten with each lease.
//!
//! Content is written before the record that lists it, and removed after it. A new leader removes what is left of an
//! interrupted change, or of a leader of an earlier version, which drops the list when it rewrites a record.

mod requests;
mod room;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::CowMap;
use model::releases::{MAX_SUBJECT, NewRelease, ReleaseSummary, ReleaseTag};
use model::secrets::copies::without_digest;
use model::stacks::{Origin, StackRecord, find_other};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) use requests::{RequestTallies, on_requests};
pub(super) use room::limit_problems;

use super::call_error::CallError;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::stacks;
use super::state::State;

const MAX_RELEASE_BYTES: usize = 4 << 20;
const MAX_DIGEST_LENGTH: usize = 128;
/// What a release counts beyond its content, so that the limits on size bound the number of records too.
const OVERHEAD_BYTES: usize = 1 << 10;

/// Identifies a release in the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ReleaseKey {
    pub stack: String,
    pub number: u64,
}

impl ReleaseKey {
    pub fn new(stack: &str, number: u64) -> ReleaseKey {
        ReleaseKey { stack: stack.to_owned(), number }
    }
}

/// The content of a release. It never changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredRelease {
    pub key: ReleaseKey,
    /// As text, which takes a fraction of the memory of parsed JSON.
    pub json: String,
    /// The digests of images and the paths of file copies in `json`.
    pub names: BTreeSet<String>,
}

impl StoredRelease {
    fn new(key: ReleaseKey, content: &Value) -> Result<StoredRelease, CallError> {
        let json = content.to_string();
        if json.len() > MAX_RELEASE_BYTES {
            return Err(CallError::Invalid(format!(
                "the release has {} bytes of definitions, and the limit is {MAX_RELEASE_BYTES}; split the stack",
                json.len()
            )));
        }
        Ok(StoredRelease { key, names: find_names(&json), json })
    }

    /// Its size for the limits on all releases.
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.json.len() + self.names.iter().map(String::len).sum::<usize>()
    }
}

/// The content of all releases.
pub type ReleaseTable = CowMap<ReleaseKey, StoredRelease>;

/// Searches JSON as text, so no field and no later format can hide an image or a file copy.
fn find_names(json: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for word in json.split(|letter: char| !letter.is_ascii_alphanumeric() && !"._-/:".contains(letter)) {
        if let Some(hex) = word.split_once("sha256:").and_then(|(_, rest)| rest.get(..64)) {
            names.insert(format!("sha256:{hex}"));
        } else if without_digest(word).is_some() {
            names.insert(word.to_owned());
        }
    }
    names
}

/// Loads the content of the stacks' releases. A release counts only if both its summary and its content exist.
pub(super) fn on_elected(state: &mut State, stored: BTreeMap<ReleaseKey, Arc<StoredRelease>>) {
    state.releases = stored.into_iter().collect();
    for record in state.stacks.clone().values() {
        let has_content = |summary: &ReleaseSummary| {
            state.releases.contains(&ReleaseKey::new(&record.name, summary.number))
        };
        if !record.releases.iter().all(has_content) {
            let mut repaired = StackRecord::clone(record);
            repaired.releases.retain(has_content);
            stacks::replace(state, repaired);
        }
    }
    let names: BTreeSet<String> = state.releases.keys().map(|key| key.stack.clone()).collect();
    for name in names {
        remove_unlisted(state, &name);
    }
}

/// Removes the content of the releases that a stack's record doesn't list.
pub(super) fn remove_unlisted(state: &mut State, stack: &str) {
    let listed = state.stacks.get(stack).map(|record| record.releases.as_slice()).unwrap_or_default();
    let stored = state.releases.range(ReleaseKey::new(stack, 0)..=ReleaseKey::new(stack, u64::MAX));
    let mut unlisted: Vec<ReleaseKey> = stored.map(|(key, _)| key.clone()).collect();
    unlisted.retain(|key| listed.iter().all(|summary| summary.number != key.number));
    for key in unlisted {
        state.releases.remove(&key);
        state.persist(RegistryOperation::SetRelease(key, None), PendingWrite::Stack(None));
    }
}

/// Remembers whose releases a deleted stack keeps. Its origin goes unless it has volumes, so that the name is free.
pub(super) fn on_delete(record: &mut StackRecord) {
    if !record.releases.is_empty() && record.deleted_origin.is_none() {
        record.deleted_origin = Some(Box::new(record.origin.clone()));
    }
}

/// Drops the releases of a deleted stack if another project takes its name.
pub(super) fn on_begin(record: &mut StackRecord, origin: &Origin) {
    if let Some(deleted) = record.deleted_origin.take()
        && find_other(&deleted, origin).is_some()
    {
        record.releases.clear();
    }
}

/// Makes a release the newest of a record, and that of the apply in progress. A known digest keeps its number.
pub(super) fn add_summary(record: &mut StackRecord, new: NewRelease, time: f64) -> Result<(), CallError> {
    if !(1..=MAX_DIGEST_LENGTH).contains(&new.digest.len()) {
        return Err(CallError::Invalid(format!(
            "the digest of a release has 1 to {MAX_DIGEST_LENGTH} bytes"
        )));
    }
    let has_begun = record.lease.as_ref().is_some_and(|lease| lease.has_begun);
    let result = match &mut record.last_result {
        Some(result) if has_begun => result,
        _ => return Err(CallError::Invalid("a release is kept only after `begin`".to_owned())),
    };

    let mut summary = match record.releases.iter().position(|summary| summary.digest == new.digest) {
        Some(0) => record.releases.remove(0),
        Some(index) => {
            let target = record.releases.remove(index);
            // Undoing a rollback, even in part, says nothing against the release to which that had returned.
            let is_undo =
                if index == 1 { target.is_rolled_back } else { target.number > record.releases[0].number };
            record.releases[0].is_rolled_back =
                record.settings.rollback_target == Some(target.number) && !is_undo;
            // A release that was rolled back must be seen to work again.
            ReleaseSummary { time, is_good: target.is_trusted(), is_rolled_back: false, ..target }
        }
        None => {
            let number = record.highest_release.unwrap_or_default().saturating_add(1);
            record.highest_release = Some(number);
            ReleaseSummary {
                number,
                digest: new.digest,
                time,
                commit: result.commit.clone(),
                subject: record.origin.subject.chars().take(MAX_SUBJECT).collect(),
                ..ReleaseSummary::default()
            }
        }
    };
    summary.is_good |= new.is_good;
    result.release = Some(summary.number);
    record.releases.insert(0, summary);

    for summary in &mut record.releases {
        summary.backed_up_until.take_if(|until| (*until as f64) < time);
    }
    while let Some(index) = room::find_surplus(record) {
        record.releases.remove(index);
    }
    Ok(())
}

/// Keeps a release until a time in seconds since the epoch, since a backup names it.
pub(super) fn on_backup(state: &mut State, stack: &str, tag: &ReleaseTag, until: u64) {
    let Some(mut record) = state.stacks.get(stack).map(|record| StackRecord::clone(record)) else { return };
    if let Some(summary) = record.releases.iter_mut().find(|summary| summary.digest == tag.digest)
        && summary.backed_up_until < Some(until)
    {
        summary.backed_up_until = Some(until);
        stacks::replace(state, record);
    }
}

/// The summary with this number.
pub(super) fn find_summary(record: &mut StackRecord, number: u64) -> Result<&mut ReleaseSummary, CallError> {
    let name = &record.name;
    let summary = record.releases.iter_mut().find(|summary| summary.number == number);
    summary.ok_or_else(|| CallError::Invalid(format!("the stack {name} has no release {number}")))
}

/// Stores the content of the newest release of `record`, unless it is known, and makes room for it. The caller then
/// writes the record. A refusal changes nothing.
pub(super) fn store_newest(
    state: &mut State,
    record: &mut StackRecord,
    content: &Value,
) -> Result<(), CallError> {
    let Some(newest) = record.releases.first() else { return Ok(()) };
    let key = ReleaseKey::new(&record.name, newest.number);
    if state.releases.contains(&key) {
        return Ok(());
    }

    let release = StoredRelease::new(key.clone(), content)?;
    for (stack, numbers) in room::make_room(state, record, &release)? {
        let stays = |summary: &ReleaseSummary| !numbers.contains(&summary.number);
        if stack == record.name {
            record.releases.retain(stays);
        } else if let Some(other) = state.stacks.get(&stack) {
            let mut other = StackRecord::clone(other);
            other.releases.retain(stays);
            stacks::replace(state, other);
        }
    }

    let release = Arc::new(release);
    state.releases.insert_arc(key.clone(), release.clone());
    state.persist(RegistryOperation::SetRelease(key, Some(release)), PendingWrite::Stack(None));
    Ok(())
}

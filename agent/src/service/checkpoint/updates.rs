//! Stores the updates of one task. They are appended to a file. When it is large, it is rewritten without updates that
//! no restart needs: a task whose health changes all the time must not fill the disk.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use model::TaskState;

use super::CheckpointError;
use super::disk::{Directories, damaged, failed, read_bytes, replace_bytes, reserve};
use super::record::{self, LaunchRecord, UpdateRecord};
use crate::logic::RecoveredUpdate;

/// Size in bytes above which the file is rewritten.
const REWRITE_SIZE: u64 = 1 << 20;
/// Maximum number of uuids of removed updates that are kept.
const MAX_EARLIER: usize = 10_000;

/// Content of a file.
#[derive(Debug, Default)]
pub(super) struct StoredUpdates {
    /// The latest launch; none for a command task.
    pub(super) launch: Option<LaunchRecord>,
    pub(super) updates: Vec<RecoveredUpdate>,
    /// Uuids of updates of earlier launches, and of those that came after the termination of a task.
    pub(super) earlier: Vec<Bytes>,
}

/// Appends a record and syncs it, unless it is only an acknowledgement. Compacts the file once it is large.
pub(super) fn append(file: &Path, entry: &UpdateRecord) -> Result<(), CheckpointError> {
    let mut handle = OpenOptions::new().append(true).open(file).map_err(|e| failed("open", file, e))?;
    let old_length = handle.metadata().map_err(|e| failed("stat", file, e))?.len();
    let is_only_acknowledged = entry.update.is_none() && entry.launch.is_none();
    let written = handle.write_all(&record::frame(entry)).and_then(|()| {
        // If an acknowledgement is lost in a power failure, the agent only sends the update once more.
        if is_only_acknowledged { Ok(()) } else { handle.sync_data() }
    });
    written.map_err(|error| {
        // An incomplete record would hide later ones.
        let _ = handle.set_len(old_length);
        failed("append to", file, error)
    })?;
    if old_length > REWRITE_SIZE
        && let Err(error) = shorten(file)
    {
        // The old file is intact, and the next update tries again.
        tracing::debug!("{}", error.chain());
    }
    Ok(())
}

/// Reads and replays the file, and truncates an incomplete last record. A missing file has no updates.
pub(super) fn load(file: &Path) -> Result<StoredUpdates, CheckpointError> {
    let bytes = match read_bytes(file) {
        Err(CheckpointError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            return Ok(StoredUpdates::default());
        }
        result => result?,
    };
    let read = record::read::<UpdateRecord>(&bytes).map_err(|why| damaged(file, &why))?;
    if read.complete_length < bytes.len() {
        let handle = OpenOptions::new().write(true).open(file).map_err(|e| failed("open", file, e))?;
        let length = u64::try_from(read.complete_length).unwrap_or(u64::MAX);
        handle.set_len(length).and_then(|()| handle.sync_all()).map_err(|e| failed("truncate", file, e))?;
    }
    let mut stored = StoredUpdates::default();
    read.messages.into_iter().for_each(|entry| stored.add(entry));
    Ok(stored)
}

impl StoredUpdates {
    /// Replays one record of the file. A launch record starts over, and keeps only the uuids of the updates before it.
    fn add(&mut self, entry: UpdateRecord) {
        if let Some(mut launch) = entry.launch {
            let old_uuids = self.updates.drain(..).filter_map(|update| update.status.uuid.clone());
            self.earlier.extend(old_uuids.chain(std::mem::take(&mut launch.earlier)));
            self.launch = Some(launch);
        }
        if let Some(status) = entry.update {
            let has_ended = |update: &RecoveredUpdate| TaskState::from(update.status.state()).is_terminal();
            if self.launch.is_some() && self.updates.iter().any(has_ended) {
                // The task's terminal state is final.
                self.earlier.extend(status.uuid);
                return;
            }
            self.updates.push(RecoveredUpdate { status: Arc::new(status), acknowledged: false });
        }
        if let Some(uuid) = entry.acknowledged {
            let matching = self.updates.iter_mut().filter(|u| u.status.uuid.as_ref() == Some(&uuid));
            matching.for_each(|update| update.acknowledged = true);
        }
    }

    /// Removes updates that no restart needs. Of a task with a launch record their uuids are kept, since its executor
    /// may repeat them.
    fn remove_obsolete(&mut self) {
        let all_uuids: Vec<Bytes> =
            self.updates.iter().filter_map(|update| update.status.uuid.clone()).collect();
        self.updates = remove_obsolete(std::mem::take(&mut self.updates));
        let Some(launch) = &mut self.launch else { return };
        let is_kept = |uuid: &Bytes| self.updates.iter().any(|u| u.status.uuid.as_ref() == Some(uuid));
        self.earlier.extend(all_uuids.into_iter().filter(|uuid| !is_kept(uuid)));
        let surplus = self.earlier.len().saturating_sub(MAX_EARLIER);
        launch.earlier = self.earlier.split_off(surplus);
    }
}

/// Atomically rewrites the file without obsolete updates, and reserves space for new ones again.
fn shorten(file: &Path) -> Result<(), CheckpointError> {
    let mut stored = load(file)?;
    stored.remove_obsolete();
    let launch = stored.launch.map(|launch| UpdateRecord { launch: Some(launch), ..UpdateRecord::default() });
    let record = |update: RecoveredUpdate| {
        let acknowledged = if update.acknowledged { update.status.uuid.clone() } else { None };
        UpdateRecord { update: Some((*update.status).clone()), acknowledged, launch: None }
    };
    let records = launch.into_iter().chain(stored.updates.into_iter().map(record));
    let bytes: Vec<u8> = records.flat_map(|record| record::frame(&record)).collect();
    Directories::write_in(file.parent().unwrap_or(file), || replace_bytes(file, &bytes))?;
    reserve(file)
}

/// Removes acknowledged updates, except the last one in each state.
fn remove_obsolete(mut updates: Vec<RecoveredUpdate>) -> Vec<RecoveredUpdate> {
    let acknowledged_count =
        updates.iter().rposition(|update| update.acknowledged).map_or(0, |last| last + 1);
    let unacknowledged = updates.split_off(acknowledged_count);
    // `dedup_by` keeps the first of equal neighbours, so the swap makes it keep the last.
    updates.dedup_by(|later, earlier| {
        let is_same = later.status.state == earlier.status.state;
        if is_same {
            std::mem::swap(later, earlier);
        }
        is_same
    });
    updates.extend(unacknowledged);
    updates
}

//! History of runs: the last outcomes are in the job's record, older ones in records of their own.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::JobName;

use super::effect::Effect;
use super::notice::Notice;
use super::records::RecordChange;
use super::state::{HistoryEntry, JobState, State};
use super::time::Time;

/// Number of outcomes in a history record. The job's record has at least as many, and is written with each run.
const PART_LENGTH: usize = 10;

impl State {
    /// Writes a job's record and notifies its owners of new outcomes. Dependent jobs may become due.
    pub(super) fn save(&mut self, now: Time, name: &JobName, mut job: JobState, out: &mut Vec<Effect>) {
        let previous = self.jobs.get(name);
        let (history_length, completions) =
            previous.map_or((0, 0), |previous| (previous.record.history_length, previous.record.completions));
        let notices = job.new_notices(history_length);
        job.archive(name, self.settings.history_limit, out);
        out.push(Effect::Store(RecordChange::Job(name.clone(), Some(Box::new(job.record.clone())))));
        for kind in notices {
            let notice = Notice { job: name.clone(), at: now, state: job.clone(), kind };
            out.push(Effect::Publish(Box::new(notice)));
        }
        if job.record.completions != completions {
            self.dirty.extend(self.children.get(name).into_iter().flatten().cloned());
        }
        self.jobs.insert(name.clone(), job);
    }
}

impl JobState {
    /// Moves old outcomes out of the job's record once there are many, and deletes the oldest. The history record
    /// is written before the job's record.
    fn archive(&mut self, name: &JobName, limit: usize, out: &mut Vec<Effect>) {
        let change =
            |first_number, part| Effect::Store(RecordChange::History(name.clone(), first_number, part));
        let record = &mut self.record;
        while record.history.len() >= 2 * PART_LENGTH {
            let first_number = record.history_length - record.history.len() as u64;
            let part: Vec<HistoryEntry> = record.history.drain(..PART_LENGTH).collect();
            // With a lower limit the job's record alone holds enough outcomes, so the part is dropped.
            if limit >= 2 * PART_LENGTH {
                out.push(change(first_number, Some(part.clone())));
                Arc::make_mut(&mut self.older).insert(first_number, part);
            }
        }
        while self.older.len() * PART_LENGTH + record.history.len() > limit.max(2 * PART_LENGTH) {
            let Some((first_number, _)) = Arc::make_mut(&mut self.older).pop_first() else { return };
            out.push(change(first_number, None));
        }
    }

    /// All stored outcomes, the newest first.
    pub fn outcomes(&self) -> impl Iterator<Item = &HistoryEntry> {
        let older: &BTreeMap<u64, Vec<HistoryEntry>> = &self.older;
        self.record.history.iter().rev().chain(older.values().rev().flat_map(|part| part.iter().rev()))
    }
}

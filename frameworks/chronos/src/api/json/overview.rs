//! An overview of all jobs for the web console. Responses stay small whatever the number of jobs: counts, filters and
//! pages are computed here. Chronos has no such API. Times are seconds since the epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Timestamp;
use model::overview::{
    ChainedJob, JobCounts, JobFailure, JobRow, Jobs, ListQuery, NextJob, STACK_LABEL, StackCounts,
};

use super::history::{job_task, outcome_words};
use super::stats::Figure;
use crate::logic::{HistoryEntry, JobName, JobState, Outcome, Time, View};

/// Maximum number of runs that are listed for each job.
const MAX_RUNS: usize = 20;
/// Maximum number of jobs in the list of successive jobs.
const MAX_CHAIN: usize = 20;

fn seconds(time: Time) -> f64 {
    Timestamp::from(time).as_secs_f64()
}

/// The job `first` and all its descendants.
fn family_of<'a>(
    first: &'a JobName,
    children: &BTreeMap<&'a JobName, Vec<&'a JobName>>,
) -> BTreeSet<&'a JobName> {
    let mut family = BTreeSet::from([first]);
    let mut to_visit = vec![first];
    while let Some(name) = to_visit.pop() {
        for &child in children.get(&name).into_iter().flatten() {
            if family.insert(child) {
                to_visit.push(child);
            }
        }
    }
    family
}

impl JobState {
    /// The name of its stack; empty if it belongs to none.
    fn stack(&self) -> &str {
        self.spec.about.labels.get(STACK_LABEL).map_or("", String::as_str)
    }

    fn is_running(&self) -> bool {
        self.record.runs.iter().any(|run| run.task.is_some())
    }

    /// The expected duration of a run, as far as is known.
    fn usual_duration(&self) -> Duration {
        Duration::from_millis(Figure::Percentile(50).of(&self.durations()))
    }
}

impl View {
    /// The state of a job, in one word.
    fn condition(&self, name: &JobName, job: &JobState) -> &'static str {
        if job.is_running() {
            "running"
        } else if job.record.disabled || (job.is_off() && job.stack().is_empty()) {
            // The one-shot jobs of stacks have no scheduled runs, and show their last result instead.
            "disabled"
        } else if job.record.errors_since_success > 0 {
            "failing"
        } else if job.has_missed() {
            "missed"
        } else if self.waiting.contains(name) {
            "waiting"
        } else if job.record.last_success.is_some() {
            "succeeded"
        } else {
            "fresh"
        }
    }

    fn needs_attention(&self, now: Time, name: &JobName, job: &JobState) -> bool {
        self.job_problem(now, name, job).is_some()
    }

    /// `GET /overview/jobs`
    /// One page of the jobs that match the query, with counts over all jobs.
    pub fn overview(&self, now: Time, query: &ListQuery) -> Jobs {
        let has_state = |state: &str, name: &JobName, job: &JobState| match state {
            "" => true,
            "attention" => self.needs_attention(now, name, job),
            state => self.condition(name, job) == state,
        };
        let has_words = |name: &JobName, job: &JobState| {
            query.matches(|| format!("{name}\n{}\n{}", job.spec.task.command, self.condition(name, job)))
        };
        let count = |state: &str| self.jobs.iter().filter(|(name, job)| has_state(state, name, job)).count();
        let matching =
            self.jobs.iter().filter(|(name, job)| has_state(&query.state, name, job) && has_words(name, job));
        let matching: Vec<_> = matching.filter(|(_, job)| query.has_stack(job.stack())).collect();

        let mut stacks = BTreeMap::<String, StackCounts>::new();
        if !query.stack.is_empty() {
            for (name, job) in &matching {
                let counts = stacks.entry(job.stack().to_owned()).or_default();
                counts.all += 1;
                counts.attention += usize::from(self.needs_attention(now, name, job));
            }
        }

        let (offset, shown) = query.page(&matching);
        let next = self.jobs.iter().filter_map(|(name, job)| Some((job.next_due()?, name))).min();
        Jobs {
            framework_id: self.framework.as_ref().map(ToString::to_string),
            counts: JobCounts {
                all: self.jobs.len(),
                attention: count("attention"),
                running: count("running"),
                disabled: count("disabled"),
            },
            next: next.map(|(due, name)| NextJob { job: name.to_string(), due: seconds(due) }),
            found: matching.len(),
            offset,
            jobs: shown.iter().map(|(name, job)| self.row(name, job)).collect(),
            stacks,
            failure: self.last_failure(),
            chain: self.chain(),
            ..Jobs::default()
        }
    }

    fn row(&self, name: &JobName, job: &JobState) -> JobRow {
        let record = &job.record;
        let running =
            record.runs.iter().rev().map(|run| if run.task.is_some() { "running" } else { "waiting" });
        let ended = job.outcomes().map(|entry| outcome_words(entry.outcome).0);
        let mut runs: Vec<String> = running.chain(ended).take(MAX_RUNS).map(str::to_owned).collect();
        runs.reverse();
        let launched = record.runs.iter().filter_map(|run| Some(run.task.as_ref()?.launched)).min();
        let since = launched.or_else(|| Some(self.waiting.get(name)?.since));
        let (schedule, time_zone) = job.schedule_text().unwrap_or_default();
        JobRow {
            name: name.to_string(),
            state: self.condition(name, job).to_owned(),
            since: since.map(seconds),
            failures: record.errors_since_success as usize,
            schedule,
            time_zone,
            parents: job.spec.parents().map(JobName::to_string).collect(),
            next: job.next_due().map(seconds),
            runs,
            takes: job.usual_duration().as_secs_f64(),
        }
    }

    /// The last run of any job that failed or was lost.
    fn last_failure(&self) -> Option<JobFailure> {
        let failed = self.jobs.iter().filter_map(|(name, job)| Some((job.record.last_error?, name, job)));
        let (_, name, job) = failed.max_by_key(|(at, ..)| *at)?;
        let is_failure = |entry: &&HistoryEntry| matches!(entry.outcome, Outcome::Failed | Outcome::Lost);
        let entry = job.outcomes().find(is_failure)?;
        let task = entry.task.as_ref().map(job_task);
        Some(JobFailure {
            job: name.to_string(),
            at: seconds(entry.at),
            message: entry.message.clone(),
            task,
        })
    }

    /// The parent job that is due next, followed by its descendants: each with its expected start and duration.
    fn chain(&self) -> Vec<ChainedJob> {
        let mut children: BTreeMap<&JobName, Vec<&JobName>> = BTreeMap::new();
        for (name, job) in self.jobs.iter() {
            for parent in job.spec.parents() {
                children.entry(parent).or_default().push(name);
            }
        }

        let due = |name: &JobName| self.jobs.get(name)?.next_due();
        let Some((due, first)) = children.keys().filter_map(|name| Some((due(name)?, *name))).min() else {
            return Vec::new();
        };

        let family = family_of(first, &children);
        let mut ends: BTreeMap<&JobName, Time> = BTreeMap::new();
        let mut rows = Vec::new();
        while rows.len() < MAX_CHAIN {
            // The next job whose parents have ended. Parents outside of this list don't count.
            // A job starts when its last parent ends, and the first one when it is due.
            let next = family.iter().filter(|name| !ends.contains_key(**name)).find_map(|name| {
                let job = self.jobs.get(*name)?;
                let parent_ends = job.spec.parents().filter(|parent| family.contains(parent));
                let parent_ends: Option<Vec<Time>> =
                    parent_ends.map(|parent| ends.get(parent).copied()).collect();
                Some((*name, job, parent_ends?.into_iter().max().unwrap_or(due)))
            });
            let Some((name, job, start)) = next else { break };

            let takes = job.usual_duration();
            ends.insert(name, start + takes);
            rows.push(ChainedJob {
                name: name.to_string(),
                parents: job.spec.parents().map(JobName::to_string).collect(),
                starts: seconds(start),
                takes: takes.as_secs_f64(),
            });
        }
        rows
    }
}

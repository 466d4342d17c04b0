//! The entries about jobs in the cluster's list of problems.

use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};

use super::{JobName, JobState, Outcome, Time, View};

/// A waiting job needs attention only after this time: offers arrive sooner, unless no agent has room.
const ATTENTION_DELAY: Duration = Duration::from_secs(10);

impl JobState {
    /// Whether the job is disabled or has no runs left.
    pub(crate) fn is_off(&self) -> bool {
        self.record.disabled || self.is_finished()
    }

    /// Whether its last run was missed.
    pub(crate) fn has_missed(&self) -> bool {
        self.outcomes().next().is_some_and(|last| matches!(last.outcome, Outcome::Missed(_)))
    }

    fn failure_cause(&self) -> String {
        let runs = match self.record.errors_since_success {
            1 => "its last run".to_owned(),
            count => format!("its last {count} runs"),
        };
        let last = self.outcomes().find(|entry| matches!(entry.outcome, Outcome::Failed | Outcome::Lost));
        match last.and_then(|entry| entry.message.lines().next()) {
            Some(message) => format!("{runs} failed: {message}"),
            None => format!("{runs} failed"),
        }
    }
}

impl View {
    pub(super) fn job_problems(&self, now: Time) -> Vec<Problem> {
        self.jobs.iter().filter_map(|(name, job)| self.job_problem(now, name, job)).collect()
    }

    /// The first that applies: the job has waited too long for an offer, its last run failed, or its last run was missed.
    pub(crate) fn job_problem(&self, now: Time, name: &JobName, job: &JobState) -> Option<Problem> {
        let problem = |kind: ProblemKind, cause: &str, remedy: String| {
            Problem::warning(kind, Subject::new("job", name), cause, remedy).owned_by(job.spec.path(name))
        };

        if self.waiting.get(name).is_some_and(|waiting| now.since(waiting.since) > ATTENTION_DELAY) {
            let remedy = format!("see `tepui job show {name}`");
            let volumes =
                self.volume_obstacle(name, &job.spec).map(|why| format!(": {why}")).unwrap_or_default();
            Some(problem(
                ProblemKind::JobWaiting,
                &format!("a run waits for an agent that fits{volumes}"),
                remedy,
            ))
        } else if job.record.disabled {
            // A limit of 0 means that failures never disable a job.
            let is_by_failures =
                (1..=job.record.errors_since_success).contains(&self.settings.disable_after_failures);
            is_by_failures.then(|| {
                let cause = format!("it was disabled because {}", job.failure_cause());
                problem(
                    ProblemKind::JobFailed,
                    &cause,
                    format!("see `tepui job logs {name}`, and enable or delete the job"),
                )
            })
        } else if job.record.errors_since_success > 0 {
            let remedy = format!("see `tepui job logs {name}`, and repeat it with `tepui job run {name}`");
            Some(problem(ProblemKind::JobFailed, &job.failure_cause(), remedy))
        } else if job.has_missed() && !job.is_off() && !self.settings.is_rehearsal {
            let remedy = format!("see `tepui job history {name}`, and start it with `tepui job run {name}`");
            Some(problem(ProblemKind::JobMissed, "its last run was not started in time", remedy))
        } else {
            None
        }
    }
}

//! The entries about jobs in the cluster's list of problems.

use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};

use super::{JobName, JobState, Mismatch, Outcome, Time, Trigger, View};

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

/// Why the closest offer doesn't fit a job.
fn mismatch_text(mismatch: Mismatch, job: &JobState) -> String {
    let task = &job.spec.task;
    // Offers never exceed a role's quota limit.
    let quota = job.spec.role.as_ref().map(|role| format!(" within the quota of {role}")).unwrap_or_default();
    match mismatch {
        Mismatch::Constraint(place) => match task.constraints.get(place) {
            Some(constraint) => {
                format!("no agent with enough resources meets {}", constraint.items().join(" "))
            }
            None => "no agent with enough resources meets its constraints".to_owned(),
        },
        Mismatch::Volumes => "no agent with enough resources has its named volumes".to_owned(),
        Mismatch::DiskFull => "the disks of the offered agents are full".to_owned(),
        Mismatch::Maintenance => "agents with enough resources are in maintenance".to_owned(),
        Mismatch::Cpus => format!("no agent has {} CPUs free{quota}", task.cpus),
        Mismatch::Mem => format!("no agent has {} MB of memory free{quota}", task.mem),
        Mismatch::Disk => format!("no agent has {} MB of disk free{quota}", task.disk),
        Mismatch::Ports => "no agent has the required host ports free".to_owned(),
    }
}

impl View {
    /// Why a job's run waits for an offer, if that is known.
    pub(crate) fn waiting_cause(&self, name: &JobName, job: &JobState) -> Option<String> {
        let mismatch = self.waiting.get(name)?.mismatch;
        let obstacle = match mismatch {
            None | Some(Mismatch::Volumes) => self.volume_obstacle(name, &job.spec),
            Some(_) => None,
        };
        obstacle.or_else(|| mismatch.map(|why| mismatch_text(why, job)))
    }

    pub(super) fn job_problems(&self, now: Time) -> Vec<Problem> {
        self.jobs.iter().filter_map(|(name, job)| self.job_problem(now, name, job)).collect()
    }

    /// The first that applies: the job has waited too long for an offer, its last run failed, its last run was missed,
    /// or its time zone is unknown.
    pub(crate) fn job_problem(&self, now: Time, name: &JobName, job: &JobState) -> Option<Problem> {
        let problem = |kind: ProblemKind, cause: &str, remedy: String| {
            Problem::warning(kind, Subject::new("job", name), cause, remedy).owned_by(job.spec.path(name))
        };

        if self.waiting.get(name).is_some_and(|waiting| now.since(waiting.since) > ATTENTION_DELAY) {
            let remedy = format!("see `tepui job show {name}`");
            let cause = self.waiting_cause(name, job).map(|why| format!(": {why}")).unwrap_or_default();
            Some(problem(
                ProblemKind::JobWaiting,
                &format!("a run waits for an agent that fits{cause}"),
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
            // A run alone wouldn't deploy the services that wait for a stack's migration.
            let remedy = if job.spec.is_one_shot() {
                format!(
                    "see `tepui job logs {name}`, and fix it first; `tepui apply` repeats it, and then deploys the services that wait for it"
                )
            } else {
                format!("see `tepui job logs {name}`, and repeat it with `tepui job run {name}`")
            };
            Some(problem(ProblemKind::JobFailed, &job.failure_cause(), remedy))
        } else if job.has_missed() && !job.is_off() && !self.settings.is_rehearsal {
            let remedy = format!("see `tepui job history {name}`, and start it with `tepui job run {name}`");
            Some(problem(ProblemKind::JobMissed, "its last run was not started in time", remedy))
        } else if let Trigger::Schedule(schedule) = &job.spec.trigger
            && schedule.zone().is_unknown()
        {
            let cause =
                format!("it runs by UTC, because its time zone {} is unknown", schedule.zone().name());
            let remedy = "give it another zone, or update tzdata on the servers and restart them".to_owned();
            Some(problem(ProblemKind::JobZoneUnknown, &cause, remedy))
        } else {
            None
        }
    }
}

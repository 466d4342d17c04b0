//! What status and task updates say about a full disk. Only the ranking, which is for operators, names other workloads.

use std::path::Path;

use model::problems::{Problem, ProblemKind, Subject};

use super::Disk;
use crate::logic::disk_guard::{Gain, Purpose, Stop, Writer};

impl Disk {
    /// Adds who fills the disk to its problem, and where their data is.
    pub(super) fn add_ranking(&self, problem: &mut Problem) {
        let ranking = self.ledger.ranking();
        let Some((holder, held)) = &ranking.largest else { return };
        problem.cause = format!("{}: {holder} holds most ({})", problem.cause, self.unit.format(*held));
        if let Some((grower, growth)) = &ranking.fastest {
            let growth = self.unit.format(*growth);
            problem.cause =
                format!("{}, and {grower} grows fastest ({growth} in the last minute)", problem.cause);
        }

        let hint = match &ranking.place {
            Some((_, Purpose::Storage)) => "`tepui volume purge VOLUME` erases a volume in the trash",
            Some((path, purpose)) => &format!("{holder} has most in {}", describe_place(path, purpose)),
            None => "`du -x` on that host finds other data, which includes images",
        };
        problem.remedy = format!("stop what grows, free space or enlarge it: {hint}");
    }

    /// The problems of the workloads that fill the disk and aren't stopped. Each is notified, and its team sees it.
    pub(super) fn filler_problems(&self) -> impl Iterator<Item = Problem> {
        let fillers = self.ledger.ranking().fillers.iter();
        fillers.filter(|(writer, _)| !self.ledger.stops().contains_key(writer)).map(|(writer, gain)| {
            let cause = format!("its data is {}, which is more than is left", self.describe_gain(gain));
            let remedy = format!("enlarge the disk, or {}", describe_cleanup(gain));
            let subject = Subject::new("workload", &writer.name);
            Problem::warning(ProblemKind::DiskNearlyFull, subject, cause, remedy).owned_by(&writer.path)
        })
    }

    /// The problem of a workload while it is refused.
    pub(super) fn stop_problem(&self, writer: &Writer, stop: &Stop) -> Problem {
        let subject = Subject::new("workload", &writer.name);
        Problem::critical(ProblemKind::DiskWriterStopped, subject, self.cause(stop), self.remedy(stop))
            .owned_by(&writer.path)
    }

    /// The problem of a workload whose stop has freed the space.
    pub(super) fn notice(&self, writer: &Writer, stop: &Stop) -> Problem {
        let subject = Subject::new("workload", &writer.name);
        let remedy = format!("it may run again, but {}", describe_cleanup(&stop.gain));
        Problem::warning(ProblemKind::DiskWriterStopped, subject, self.cause(stop), remedy)
            .owned_by(&writer.path)
    }

    /// Quotes the problem's cause, by which status recognises the schedulers' reports of it.
    pub(super) fn stop_message(&self, stop: &Stop) -> String {
        format!("The workload can't run: {}; {}", self.cause(stop), self.remedy(stop))
    }

    fn cause(&self, stop: &Stop) -> String {
        format!("it was stopped for {}", self.describe_gain(&stop.gain))
    }

    fn describe_gain(&self, gain: &Gain) -> String {
        let amount = self.unit.format(gain.amount);
        format!("filling the disk with {}: it grew by {amount}", self.directory.display())
    }

    fn remedy(&self, stop: &Stop) -> String {
        format!(
            "it is refused until {} are free: {}; if that isn't enough, delete other data or enlarge the disk",
            self.unit.format(stop.needed),
            describe_cleanup(&stop.gain)
        )
    }
}

fn describe_place(directory: &Path, purpose: &Purpose) -> String {
    let directory = directory.display();
    match purpose {
        Purpose::NamedVolume(name) => format!("the volume /{name} ({directory}/data)"),
        Purpose::KeptRoot(_) => format!("its container's files ({directory})"),
        Purpose::Sandbox => "a container's files, sandbox and logs".to_owned(),
        Purpose::PersistentVolume | Purpose::ProjectPath | Purpose::Storage => directory.to_string(),
    }
}

fn describe_cleanup(gain: &Gain) -> String {
    let place = describe_place(&gain.directory, &gain.purpose);
    match &gain.purpose {
        Purpose::KeptRoot(command) => format!("delete data in {place}, or discard them all with {command}"),
        Purpose::Sandbox => format!("make it write less to {place}"),
        _ => format!("delete data in {place}"),
    }
}

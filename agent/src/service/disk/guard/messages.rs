//! What status and task updates say about a full disk. Only the ranking, which is for operators, names other workloads.

use std::path::Path;

use model::problems::{Problem, ProblemKind, Subject};

use super::Disk;
use crate::logic::disk_guard::{Purpose, Stop, Writer};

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

        let hints = ranking.places.iter().map(|(name, place)| match place {
            Some((_, Purpose::Storage)) => {
                "`tepui volume purge VOLUME` erases a volume in the trash".to_owned()
            }
            Some((directory, purpose)) => {
                format!("{name} has most in {}", describe_place(directory, purpose))
            }
            None => "`du -x` on that host finds other data, which includes images".to_owned(),
        });
        problem.remedy =
            format!("stop what grows, free space or enlarge it: {}", Vec::from_iter(hints).join("; "));
    }

    /// The problem of a workload while it is refused.
    pub(super) fn stop_problem(&self, writer: &Writer, stop: &Stop) -> Problem {
        let subject = Subject::new("workload", &writer.name);
        Problem::critical(
            ProblemKind::DiskWriterStopped,
            subject,
            self.cause(stop),
            self.remedy(writer, stop),
        )
        .owned_by(&writer.path)
    }

    /// The problem of a workload whose kill has freed the space.
    pub(super) fn notice(&self, writer: &Writer, stop: &Stop) -> Problem {
        let subject = Subject::new("workload", &writer.name);
        let remedy = format!("it may run again, but {}", describe_cleanup(writer, stop));
        Problem::warning(ProblemKind::DiskWriterStopped, subject, self.cause(stop), remedy)
            .owned_by(&writer.path)
    }

    /// Quotes the problem's cause, by which status recognises the schedulers' reports of it.
    pub(super) fn stop_message(&self, writer: &Writer, stop: &Stop) -> String {
        format!("The workload can't run: {}; {}", self.cause(stop), self.remedy(writer, stop))
    }

    pub(super) fn volume_message(&self, writer: &Writer, stop: &Stop) -> String {
        let disk = self.directory.display();
        format!("A volume of the task has filled the disk with {disk}; {}", self.remedy(writer, stop))
    }

    fn cause(&self, stop: &Stop) -> String {
        let disk = self.directory.display();
        let growth = self.unit.format(stop.growth);
        if let Purpose::NamedVolume(name) = &stop.purpose {
            format!(
                "it was stopped with all that can write to the volume /{name}, which fills the disk with {disk}: its \
                 data grew by {growth}"
            )
        } else {
            format!("it was stopped for filling the disk with {disk}: it grew by {growth}")
        }
    }

    fn remedy(&self, writer: &Writer, stop: &Stop) -> String {
        format!(
            "it is refused until {} are free: {}; if that isn't enough, delete other data or enlarge the disk",
            self.unit.format(stop.needed),
            describe_cleanup(writer, stop)
        )
    }
}

fn describe_place(directory: &Path, purpose: &Purpose) -> String {
    let directory = directory.display();
    match purpose {
        Purpose::NamedVolume(name) => format!("the volume /{name} ({directory}/data)"),
        Purpose::KeptRoot => format!("its container's files ({directory})"),
        Purpose::Sandbox => "a container's files, sandbox and logs".to_owned(),
        Purpose::PersistentVolume | Purpose::ProjectPath | Purpose::Storage => directory.to_string(),
    }
}

fn describe_cleanup(writer: &Writer, stop: &Stop) -> String {
    let directory = stop.directory.display();
    match &stop.purpose {
        Purpose::NamedVolume(name) => format!(
            "delete files in {directory}/data on that host, or with the workload's image and `tepui run --user=root \
             --ulimit=fsize=0 -v {name}:/data IMAGE rm /data/FILE` (`du -a /data` in place of `rm` lists them)"
        ),
        Purpose::KeptRoot => format!(
            "delete files in {directory} on that host, or discard them with `tepui compose up -d --force_recreate {}`",
            writer.name.rsplit('/').next().unwrap_or_default()
        ),
        Purpose::PersistentVolume | Purpose::ProjectPath | Purpose::Storage => {
            format!("delete files in {directory} on that host")
        }
        Purpose::Sandbox => "make it write less to its container, sandbox and logs".to_owned(),
    }
}

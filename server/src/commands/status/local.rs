//! The problems of this server, which the server that answers `tepui status` collects.

use std::path::Path;

use model::problems::{Problem, ProblemKind, ProblemList, Subject};
use rustix::fs::{StatVfsMountFlags, statvfs};

pub(super) const LOCAL_PROBLEMS_PATH: &str = "/cluster/local_problems";

/// A disk is full below both limits, like that of an agent.
const MIN_FREE_BYTES: u64 = 1_000_000_000;
const MIN_FREE_PERCENT: u64 = 5;

pub(super) fn problems(work_dir: &Path) -> ProblemList {
    let problems = serving::problems::current().problems;
    let has_agent_warning = problems
        .iter()
        .any(|problem| matches!(problem.kind, ProblemKind::DiskNearlyFull | ProblemKind::DiskBelowMinimum));
    problems.into_iter().chain(disk_problem(work_dir, has_agent_warning)).collect()
}

fn disk_problem(work_dir: &Path, has_agent_warning: bool) -> Option<Problem> {
    let disk = format!("the disk of --work_dir={}", work_dir.display());
    let failed = |cause: String| {
        let remedy = "check the mount and the kernel's log there";
        Some(Problem::critical(ProblemKind::DiskFailed, Subject::this_host(), cause, remedy))
    };
    let usage = match statvfs(work_dir) {
        Ok(usage) => usage,
        Err(error) => return failed(format!("{disk} can't be read: {error}")),
    };
    if usage.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return failed(format!("{disk} is read-only"));
    }
    let free = usage.f_bavail.saturating_mul(usage.f_frsize);
    let total = usage.f_blocks.saturating_mul(usage.f_frsize);
    let cause = if free < MIN_FREE_BYTES.min(total / 100 * MIN_FREE_PERCENT) {
        format!("only {} MiB are free on {disk}", free >> 20)
    } else if usage.f_files > 0 && usage.f_favail == 0 {
        format!("no inodes are free on {disk}")
    } else {
        return None;
    };
    let remedy = if has_agent_warning {
        "free some space; this host's warning names who holds most"
    } else {
        "free some space"
    };
    Some(Problem::critical(ProblemKind::DiskFull, Subject::this_host(), cause, remedy))
}

//! Which damaged checkpoints keep an agent from starting, and how a server reports them.

use std::collections::BTreeSet;
use std::time::Duration;

use model::ContainerId;
use serving::problems::{self, Problem, ProblemKind, Subject};

use super::CheckpointError;

const SOURCE: &str = "checkpoints of the agent";
/// How long skipped checkpoints are reported. They need no repair, so nothing else would end the warning.
const WARNING_TIME: Duration = Duration::from_secs(3600);

/// Which damaged checkpoints an agent skips.
#[derive(Debug)]
pub enum Strictness {
    /// None. Mesos: `--strict`.
    Strict,
    /// Those that neither a running container nor a volume depends on.
    Lossless { running: BTreeSet<ContainerId> },
    /// All. Containers without a checkpoint are killed.
    Lenient,
}

/// What an agent forgets if it skips a checkpoint.
#[derive(Clone, Copy)]
pub(super) enum Loss<'a> {
    /// Its reservations, or the id to which its volumes are bound.
    Volumes,
    Containers(&'a [ContainerId]),
    Nothing,
}

impl Strictness {
    pub(super) fn accepts(&self, loss: Loss<'_>) -> bool {
        match (self, loss) {
            (Strictness::Strict, _) | (Strictness::Lossless { .. }, Loss::Volumes) => false,
            (Strictness::Lenient, _) | (Strictness::Lossless { .. }, Loss::Nothing) => true,
            (Strictness::Lossless { running }, Loss::Containers(containers)) => {
                !containers.iter().any(|container| running.contains(container))
            }
        }
    }

    /// Whether a container is known to run, which rules out a reboot whatever the saved boot id says.
    pub(super) fn has_running_container(&self) -> bool {
        matches!(self, Strictness::Lossless { running } if !running.is_empty())
    }
}

impl CheckpointError {
    /// The error without advice.
    pub(super) fn finding(&self) -> String {
        match self {
            CheckpointError::Damaged { path, why } => format!("{} is damaged: {why}", path.display()),
            CheckpointError::Io { .. } => self.chain(),
        }
    }

    /// Reports that a server runs without its agent because of this error.
    pub fn report_stopped_agent(&self) {
        let cause = format!(
            "its agent has not started, and leaves containers and volumes as they are: {}",
            self.finding()
        );
        let remedy = "restore the file and restart the server, or restart it once with --no-strict, which kills the tasks \
                      and forgets the reservations that the file describes; their volumes become orphans, which \
                      `tepui volume restore ID APP` gives back";
        let problem = Problem::critical(ProblemKind::CheckpointDamaged, Subject::this_host(), cause, remedy);
        problems::set(SOURCE, Some(problem));
    }
}

/// Reports the warnings of a recovery that has succeeded.
pub(crate) fn report_skipped(warnings: &[String]) {
    let Some((first, others)) = warnings.split_first() else { return };

    let more = if others.is_empty() { String::new() } else { format!(" ({} more in its log)", others.len()) };
    let cause = format!("its agent has started without a checkpoint: {first}{more}");
    let remedy = "check that disk, unless the host has crashed; this warning ends after an hour";
    problems::set(
        SOURCE,
        Some(Problem::warning(ProblemKind::CheckpointDamaged, Subject::this_host(), cause, remedy)),
    );

    background::spawn(async {
        tokio::time::sleep(WARNING_TIME).await;
        problems::clear(SOURCE);
    });
}

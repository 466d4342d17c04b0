//! Lends the supervision of restic to servers, which back up the cluster's state and images to the same target.

use std::io;
use std::path::Path;
use std::time::Duration;

use model::volumes::backups::Target;
use model::volumes::transfers::{Step, Transfer, VolumeRef};

use super::job::Job;
use super::restic::Restic;

const PATIENCE: Duration = Duration::from_secs(120);

/// Runs restic on a repository of the target, and returns its output. `directory` is its working directory, and has
/// its cache. Blocks.
pub fn run_restic(
    target: &Target,
    repository: &str,
    directory: &Path,
    arguments: &[&str],
) -> io::Result<String> {
    super::snapshot::program("restic").map_err(|_| io::Error::other("restic is not installed"))?;

    // `Restic` needs a job for progress and cancellation, so this is a placeholder that nothing watches.
    let (job, _) = Job::open(&Transfer {
        agent_id: String::new(),
        volume: VolumeRef::default(),
        job: repository.to_owned(),
        request: 0,
        step: Step::Backup,
        max_pause: None,
    })?;

    let cache = std::path::absolute(directory)?.join("restic-cache");
    // A lock from before a reboot has to expire.
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let owner = format!("{boot} {}", std::fs::read_link("/proc/self/ns/pid")?.display());
    let restic = Restic {
        owner: &owner,
        data: None,
        job: &job,
        target,
        repository: repository.to_owned(),
        cache,
        runtime: None,
        patience: PATIENCE,
        lock_timeout: PATIENCE,
    };
    restic.run_in(directory, arguments, &|| Ok(())).map_err(|error| io::Error::other(error.to_string()))
}

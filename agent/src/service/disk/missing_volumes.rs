//! Reports the persistent volumes whose directories are gone, as when their disk is not mounted, and notices orphaned
//! directories.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use model::Resource;
use model::problems::{Problem, ProblemKind, Subject};

use crate::service::paths::Paths;
use crate::service::volume_dirs::VolumeDir;
use crate::service::{AgentContext, orphans};

const INTERVAL: Duration = Duration::from_secs(2);
/// Leaves room for the host's other problems.
const MAX_REPORTED: usize = 20;

/// Reports each volume that is missing in two consecutive checks. Runs until the agent stops.
pub(crate) async fn watch_persistent_volumes(context: AgentContext) -> Infallible {
    let mut previous_problems = Vec::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(total) = context.reader.view().await.map(|view| view.total.clone()) else {
            return pending().await;
        };
        let paths = context.paths.clone();
        let check = move || -> Vec<Problem> {
            orphans::note_presence(&paths, &total);
            total.volumes().filter_map(|volume| check_volume(&paths, volume)).take(MAX_REPORTED).collect()
        };
        let problems = background::run_blocking(check).await;
        // A volume that is being created or destroyed lacks its directory for a moment.
        serving::problems::set(
            "persistent volumes",
            problems.iter().filter(|problem| previous_problems.contains(*problem)).cloned(),
        );
        previous_problems = problems;
    }
}

/// The problem to report if a volume's directory can't be found.
fn check_volume(paths: &Paths, volume: &Resource) -> Option<Problem> {
    let error = VolumeDir::of(paths, volume).ok()?.find().err()?;
    let subject = Subject::new("volume", volume.volume_id()?);
    let cause = format!("it is missing: {}", error.chain());
    let remedy = "mount its disk; if the data is lost, `tepui app wipe` starts its instance over";
    Some(
        Problem::critical(ProblemKind::VolumeMissing, subject, cause, remedy).owned_by(volume.reserved_for()),
    )
}

//! Finds the release to return to, for the CLI and the console: the newest that has worked, and differs from what runs.

use model::releases::ReleaseSummary;
use model::stacks::StackRecord;

use crate::Clients;
use crate::logic::release::{Current, Restored, choice};

#[derive(Default)]
pub(crate) struct Search {
    pub target: Option<Restored>,
    /// The newer releases that aren't accepted, other than the one that runs.
    pub skipped: Vec<ReleaseSummary>,
    /// The number of the release that runs, if that is newer than the target.
    pub running: Option<u64>,
}

pub(crate) async fn search(
    clients: &Clients,
    current: &mut Current,
    accepts: fn(&StackRecord, &ReleaseSummary) -> bool,
) -> anyhow::Result<Search> {
    let mut search = Search::default();
    for summary in current.record.releases.clone() {
        let restored = Box::pin(current.restore(clients, &summary)).await?;
        if Box::pin(current.runs(clients, &restored)).await? {
            search.running.get_or_insert(summary.number);
        } else if accepts(&current.record, &summary) {
            search.target = Some(restored);
            break;
        } else {
            search.skipped.push(summary);
        }
    }
    Ok(search)
}

/// Where a stack stands among its releases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standing {
    /// `None` if what runs is no recorded release.
    pub running: Option<u64>,
    /// The release to offer for a rollback.
    pub target: Option<u64>,
}

impl Standing {
    pub async fn fetch(clients: &Clients, record: StackRecord) -> anyhow::Result<Standing> {
        let mut current = Box::pin(Current::fetch(clients, record)).await?;
        let Search { target, mut running, .. } =
            Box::pin(search(clients, &mut current, choice::is_candidate)).await?;

        // A rollback that hasn't succeeded may have deployed an older one.
        let attempt = choice::unfinished_target(&current.record);
        if running.is_none()
            && let Some(summary) =
                current.record.releases.iter().find(|release| Some(release.number) == attempt).cloned()
        {
            let restored = Box::pin(current.restore(clients, &summary)).await?;
            running = Box::pin(current.runs(clients, &restored)).await?.then_some(summary.number);
        }

        let target =
            choice::interrupted_target(&current.record).or(target.map(|restored| restored.summary.number));
        Ok(Standing { running, target })
    }
}

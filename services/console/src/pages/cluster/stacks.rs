//! The stacks on the overview page, with their states and URLs.

use client::delegated::RequestError;
use futures_util::future::join_all;
use model::overview::{ALL_STACKS, Apps, Jobs};

use crate::pages::app_problems::AppProblems;
use crate::pages::stacks::Summary;
use crate::pages::{app_state, jobs, stack_details};
use crate::parts::{Look, Status};
use crate::session::PageRequest;

/// Maximum number of listed stacks. Those with a problem come first.
const MAX_STACKS: usize = 8;
/// Maximum number of a stack's listed URLs.
const MAX_URLS: usize = 3;

pub(super) struct StackRow {
    pub name: String,
    pub status: Status,
    pub urls: Vec<String>,
}

#[derive(Default)]
pub(super) struct Stacks {
    pub rows: Vec<StackRow>,
    /// Also counts those without a row.
    pub total: usize,
}

type Counts = (Apps, Jobs);

/// The schedulers' counts for each stack. They are empty for a scheduler that the console doesn't have.
pub(super) async fn read_counts(request: &PageRequest) -> Result<Counts, RequestError> {
    let filter = [("stack", ALL_STACKS), ("limit", "0")];
    let (apps, jobs) = tokio::join!(app_state::read(request, &filter), jobs::read(request, &filter));
    let jobs = match jobs {
        Err(why) if why.is_unavailable() => Jobs::default(),
        jobs => jobs?,
    };
    Ok((apps?, jobs))
}

/// Fails if any read does, since a stack must not look as if it ran or had no URL.
pub(super) async fn read(
    request: &PageRequest,
    counts: Result<Counts, RequestError>,
    problems: &AppProblems,
) -> Result<Stacks, RequestError> {
    let (apps, jobs) = counts?;
    if apps.stacks.is_empty() {
        return Ok(Stacks::default());
    }

    let summaries = Summary::by_stack(&apps, &jobs, &Box::pin(problems.failing_stacks(request)).await?);
    let mut states: Vec<(String, Status)> =
        summaries.into_iter().map(|(name, summary)| (name, summary.status())).collect();
    let total = states.len();
    states.sort_by_key(|(_, status)| status.look != Look::Bad);
    states.truncate(MAX_STACKS);

    let requests: Vec<_> = states.into_iter().map(|(name, status)| row(request, name, status)).collect();
    Ok(Stacks { rows: join_all(requests).await.into_iter().collect::<Result<_, _>>()?, total })
}

async fn row(request: &PageRequest, name: String, status: Status) -> Result<StackRow, RequestError> {
    let found = Box::pin(stack_details::urls(request, &name)).await?;
    Ok(StackRow { name, status, urls: found.into_iter().take(MAX_URLS).map(|row| row.url).collect() })
}

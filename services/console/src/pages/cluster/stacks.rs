//! The stacks on the overview page, with their states and URLs.

use client::delegated::RequestError;
use futures_util::future::join_all;
use model::overview::{Apps, Jobs};

use crate::pages::app_problems::AppProblems;
use crate::pages::stack_details;
use crate::pages::stacks::Summary;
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

/// `apps` and `jobs` are the counts of the schedulers that the console has. Lists none if any read fails, since a stack must not
/// look as if it ran or had no URL.
pub(super) async fn read(
    request: &PageRequest,
    apps: Option<&Result<Apps, RequestError>>,
    jobs: Option<&Result<Jobs, RequestError>>,
    problems: &AppProblems,
) -> Result<Stacks, RequestError> {
    // The page says why the apps or jobs are missing.
    let Some(Ok(apps)) = apps else { return Ok(Stacks::default()) };
    let no_jobs = Jobs::default();
    let jobs = match jobs {
        Some(Ok(jobs)) => jobs,
        Some(Err(why)) if !why.is_unavailable() => return Ok(Stacks::default()),
        _ => &no_jobs,
    };
    if apps.stacks.is_empty() {
        return Ok(Stacks::default());
    }

    let summaries = Summary::by_stack(apps, jobs, &Box::pin(problems.failing_stacks(request)).await?);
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

//! The status of `tepui dev` and of separate daemons, which have no cluster service that would merge their problems.

use std::time::Duration;

use anyhow::{Context, ensure};
use command_line::connection::Connection;
use command_line::invocation::{CommandError, failed};
use coordination::HostPort;
use http::Method;
use model::problems::{PROBLEMS_PATH, Problem, ProblemKind, ProblemList, Subject};
use sdk::http::{HttpRequest, HttpResponse};

/// How long each daemon may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The master's address, and the problems that it, Marathon and Chronos list. None if there is no master.
pub(super) async fn fetch(
    connection: Connection<'_>,
) -> Result<Option<(HostPort, ProblemList)>, CommandError> {
    let master = connection.masters()?.leader().await.map_err(failed)?;
    let mut problems = match problems_in(master.request(&HttpRequest::get(PROBLEMS_PATH))).await {
        Err(error) if matches!(error.downcast_ref(), Some(client::Error::NoServer { .. })) => {
            return Ok(None);
        }
        result => result
            .with_context(|| format!("the master at {} doesn't list its problems", master.address))
            .map_err(failed)?,
    };

    for (name, scheduler) in [("Marathon", connection.marathon()?.0), ("Chronos", connection.chronos()?.0)] {
        match problems_in(scheduler.send(Method::GET, PROBLEMS_PATH, None)).await {
            Ok(listed) => problems.extend(listed),
            Err(_) => problems.push(Problem::warning(
                ProblemKind::ListIncomplete,
                Subject::cluster(),
                format!("{name} doesn't list its problems"),
                format!("check that it is running, or give its address with --{}", name.to_lowercase()),
            )),
        }
    }

    Ok(Some((master.address, problems.into_iter().collect())))
}

async fn problems_in(
    request: impl Future<Output = client::Result<HttpResponse>>,
) -> anyhow::Result<Vec<Problem>> {
    let response = tokio::time::timeout(TIMEOUT, request).await??;
    ensure!(response.status.is_success(), "it answers {} {}", response.status, response.message());
    Ok(serde_json::from_slice::<ProblemList>(&response.body)?.problems)
}

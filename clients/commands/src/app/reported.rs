//! The problems of an app that Marathon doesn't know, such as a failed order for its certificate.

use std::time::Duration;

use api::PathId;
use client::decoration;
use client::status::STATUS_PATH;
use command_line::cluster_api::ClusterApi;
use command_line::flags::Flags;
use model::problems::ProblemList;

/// The status takes longer only while a server is down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The problems of the app that hosts have reported; none without a cluster of `tepui server`.
pub(super) async fn by_hosts(flags: &Flags, id: &PathId) -> Vec<String> {
    let Some(Ok(cluster)) = flags.context.is_some().then(|| ClusterApi::connect(flags)) else {
        return Vec::new();
    };
    let fetched =
        tokio::time::timeout(STATUS_TIMEOUT, Box::pin(cluster.get::<ProblemList>(STATUS_PATH))).await;
    let Some(ProblemList { problems }) = fetched.ok().and_then(decoration) else { return Vec::new() };
    let app_problems = problems
        .iter()
        .filter(|problem| problem.path.as_deref() == Some(id.as_str()) && !problem.hosts.is_empty());
    app_problems
        .map(
            |problem| {
                if problem.subject.name == id.as_str() { problem.details() } else { problem.to_string() }
            },
        )
        .collect()
}

//! Parses URL paths. Chronos 3 has them below `/v1/scheduler`, Chronos 2 below `/scheduler`.

use wire::query::decode;

/// The resource that a request's path names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Route {
    Ping,
    Metrics,
    Prometheus,
    Audit,
    /// The web page.
    Start,
    Leader,
    /// Where clients find the output of tasks. Chronos has no such resource.
    Info,
    /// Creates a job with a schedule or with parents.
    Create,
    Jobs,
    Summary,
    /// A summary of all jobs for the console.
    Overview,
    Problems,
    /// The jobs that use secrets.
    Secrets,
    Search,
    Job(String),
    /// Marks a job as successful.
    Success(String),
    Stat(String),
    History(String),
    /// Progress report of a task.
    Progress,
    KillTasks(String),
    /// Reports the end of an asynchronous task.
    TaskStatus,
    GraphDot,
    GraphCsv,
    Stats(String),
}

impl Route {
    pub(super) fn read(path: &str) -> Option<Route> {
        let path = decode(path, false)?;
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let parts = match parts.as_slice() {
            ["v1", "scheduler", rest @ ..] | ["scheduler", rest @ ..] => rest,
            [] | ["ui", ..] => return Some(Route::Start),
            ["ping"] => return Some(Route::Ping),
            ["metrics"] => return Some(Route::Metrics),
            ["audit"] => return Some(Route::Audit),
            ["metrics", "prometheus"] => return Some(Route::Prometheus),
            ["leader"] => return Some(Route::Leader),
            // Marathon's path, so that monitors can use the same one for both.
            ["v2", "info"] => return Some(Route::Info),
            ["overview", "problems"] => return Some(Route::Problems),
            ["overview", "secrets"] => return Some(Route::Secrets),
            ["overview", "jobs"] => return Some(Route::Overview),
            _ => return None,
        };

        let name = |name: &&str| (*name).to_owned();
        Some(match parts {
            ["leader"] => Route::Leader,
            ["info"] => Route::Info,
            ["iso8601" | "dependency"] => Route::Create,
            ["jobs"] => Route::Jobs,
            ["jobs", "summary"] => Route::Summary,
            ["jobs", "search"] => Route::Search,
            ["job", job] => Route::Job(name(job)),
            ["job", "success", job] => Route::Success(name(job)),
            ["job", "stat", job] => Route::Stat(name(job)),
            ["job", "history", job] => Route::History(name(job)),
            ["job", _, "task", _, "progress"] => Route::Progress,
            ["task", "kill", job] => Route::KillTasks(name(job)),
            ["task", _] => Route::TaskStatus,
            ["graph", "dot"] => Route::GraphDot,
            ["graph", "csv"] => Route::GraphCsv,
            ["stats", figure] => Route::Stats(name(figure)),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_of_all_api_versions_are_parsed() {
        let job = || "old job".to_owned();
        for (path, route) in [
            ("/", Route::Start),
            ("/ping", Route::Ping),
            ("/v1/scheduler/leader", Route::Leader),
            ("/leader", Route::Leader),
            ("/v2/info", Route::Info),
            ("/overview/jobs", Route::Overview),
            ("/scheduler/iso8601", Route::Create),
            ("/v1/scheduler/dependency", Route::Create),
            ("/scheduler/jobs/", Route::Jobs),
            ("/v1/scheduler/jobs/search", Route::Search),
            ("/v1/scheduler/job/old%20job", Route::Job(job())),
            ("/v1/scheduler/job/stat/old%20job", Route::Stat(job())),
            ("/v1/scheduler/job/a/task/b/progress", Route::Progress),
            ("/scheduler/task/kill/old%20job", Route::KillTasks(job())),
            ("/scheduler/graph/csv", Route::GraphCsv),
            ("/v1/scheduler/stats/median", Route::Stats("median".to_owned())),
        ] {
            assert_eq!(Route::read(path), Some(route), "{path}");
        }
        for none in ["/v2/apps", "/v1/scheduler", "/scheduler/job", "/v1/scheduler/%"] {
            assert_eq!(Route::read(none), None, "{none}");
        }
    }
}

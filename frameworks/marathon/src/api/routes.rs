//! Parses URL paths. Paths of apps and groups contain slashes, and clients add needless ones: `/v2/apps//web/`.

use wire::query::decode;

use crate::logic::PathId;

/// The resource that a request's path names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Route {
    Ping,
    Metrics,
    Prometheus,
    Audit,
    /// The web page.
    Start,
    Info,
    Leader,
    Events,
    Logging,
    /// A summary of all apps for the console.
    Overview,
    Problems,
    /// The apps and pods that use secrets.
    Secrets,
    Addresses,
    Stack,
    Plugins,
    Apps,
    App(PathId),
    /// All apps of a group and of those in it.
    AppsBelow(PathId),
    Restart(PathId),
    AppTasks(PathId),
    /// The tasks of all these apps.
    TasksBelow(PathId),
    AppTask(PathId, String),
    AppVersions(PathId),
    AppVersion(PathId, String),
    Group(PathId),
    GroupApps(PathId),
    GroupVersions(PathId),
    GroupVersion(PathId, String),
    Tasks,
    KillTasks,
    Queue,
    /// An app's delay before its next launch.
    Delay(PathId),
    /// The drain progress of the instances on an agent.
    Moves(String),
    /// The persistent volumes of all apps.
    Volumes,
    Deployments,
    Deployment(String),
    Pods,
    PodStatuses,
    Pod(PathId, PodPart),
}

/// The subresource of a pod. Marathon: it follows the pod's path after two colons, as in `/v2/pods/web::status`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum PodPart {
    Definition,
    Status,
    Versions,
    Version(String),
    Instances,
    Instance(String),
    /// Marathon has no restart of pods.
    Restart,
}

impl Route {
    /// Reads a path. Percent-encoded slashes are slashes, too.
    pub(super) fn read(path: &str) -> Option<Route> {
        let path = decode(path, false)?;
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        Some(match parts.as_slice() {
            [] | ["ui", ..] => Route::Start,
            ["ping"] => Route::Ping,
            ["metrics"] => Route::Metrics,
            ["audit"] => Route::Audit,
            ["metrics", "prometheus"] => Route::Prometheus,
            ["logging"] => Route::Logging,
            ["overview", "apps"] => Route::Overview,
            ["overview", "problems"] => Route::Problems,
            ["overview", "secrets"] => Route::Secrets,
            ["overview", "stack"] => Route::Stack,
            ["overview", "addresses"] => Route::Addresses,
            ["v2", "info"] => Route::Info,
            ["v2", "leader"] => Route::Leader,
            ["v2", "events"] => Route::Events,
            ["v2", "plugins"] => Route::Plugins,
            ["v2", "apps", rest @ ..] => app(rest),
            ["v2", "groups", rest @ ..] => group(rest),
            ["v2", "tasks"] => Route::Tasks,
            ["v2", "tasks", "delete"] => Route::KillTasks,
            ["v2", "queue"] => Route::Queue,
            ["v2", "queue", app @ .., "delay"] => Route::Delay(id(app)),
            ["v2", "agents", id, "moves"] => Route::Moves((*id).to_owned()),
            ["v2", "volumes"] => Route::Volumes,
            ["v2", "deployments"] => Route::Deployments,
            ["v2", "deployments", id] => Route::Deployment((*id).to_owned()),
            ["v2", "pods", rest @ ..] => pod(rest)?,
            _ => return None,
        })
    }
}

fn id(parts: &[&str]) -> PathId {
    PathId::new(&parts.join("/"))
}

/// The route for the segments after `/v2/apps`. The last may be a keyword, such as `tasks`: no app's name ends in one.
fn app(parts: &[&str]) -> Route {
    match parts {
        [] => Route::Apps,
        [group @ .., "*"] => Route::AppsBelow(id(group)),
        [group @ .., "*", "tasks"] => Route::TasksBelow(id(group)),
        [app @ .., "restart"] if !app.is_empty() => Route::Restart(id(app)),
        [app @ .., "tasks"] if !app.is_empty() => Route::AppTasks(id(app)),
        [app @ .., "tasks", task] if !app.is_empty() => Route::AppTask(id(app), (*task).to_owned()),
        [app @ .., "versions"] if !app.is_empty() => Route::AppVersions(id(app)),
        [app @ .., "versions", version] if !app.is_empty() => {
            Route::AppVersion(id(app), (*version).to_owned())
        }
        app => Route::App(id(app)),
    }
}

/// The route for the segments after `/v2/pods`; `None` for an unknown subresource.
fn pod(parts: &[&str]) -> Option<Route> {
    let path = parts.join("/");
    let (path, part) = match path.split_once("::") {
        None if path.is_empty() => return Some(Route::Pods),
        None => (path.as_str(), PodPart::Definition),
        Some(("", "status")) => return Some(Route::PodStatuses),
        Some((path, part)) => {
            let part = match part.split_once('/').unwrap_or((part, "")) {
                ("status", "") => PodPart::Status,
                ("versions", "") => PodPart::Versions,
                ("versions", version) => PodPart::Version(version.to_owned()),
                ("instances", "") => PodPart::Instances,
                ("instances", instance) => PodPart::Instance(instance.to_owned()),
                ("restart", "") => PodPart::Restart,
                _ => return None,
            };
            (path, part)
        }
    };
    Some(Route::Pod(PathId::new(path), part))
}

/// The route for the segments after `/v2/groups`.
fn group(parts: &[&str]) -> Route {
    match parts {
        [group @ .., "apps"] => Route::GroupApps(id(group)),
        [group @ .., "versions"] => Route::GroupVersions(id(group)),
        [group @ .., "versions", version] => Route::GroupVersion(id(group), (*version).to_owned()),
        group => Route::Group(id(group)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternative_url_spellings_resolve_to_the_same_route() {
        let web = || PathId::new("/prod/web");
        for (path, route) in [
            ("/", Route::Start),
            ("/ping", Route::Ping),
            ("/overview/apps", Route::Overview),
            ("/overview/problems", Route::Problems),
            ("/overview/addresses", Route::Addresses),
            ("/v2/apps/", Route::Apps),
            ("/v2/apps//prod/web", Route::App(web())),
            ("/v2/apps/%2Fprod%2Fweb/restart", Route::Restart(web())),
            ("/v2/apps/prod/web/", Route::App(web())),
            ("/v2/apps/prod/*", Route::AppsBelow(PathId::new("/prod"))),
            ("/v2/apps/*/tasks", Route::TasksBelow(PathId::root())),
            ("/v2/apps/prod/web/tasks", Route::AppTasks(web())),
            ("/v2/apps/prod/web/tasks/t.1", Route::AppTask(web(), "t.1".to_owned())),
            ("/v2/apps/prod/web/versions", Route::AppVersions(web())),
            ("/v2/apps/prod/web/versions/2017", Route::AppVersion(web(), "2017".to_owned())),
            ("/v2/apps/tasks", Route::App(PathId::new("/tasks"))),
            ("/v2/groups//", Route::Group(PathId::root())),
            ("/v2/groups//prod/web/apps", Route::GroupApps(web())),
            ("/v2/groups/versions", Route::GroupVersions(PathId::root())),
            ("/v2/queue//prod/web/delay", Route::Delay(web())),
            ("/v2/pods", Route::Pods),
            ("/v2/pods/::status", Route::PodStatuses),
            ("/v2/pods//prod/web", Route::Pod(web(), PodPart::Definition)),
            ("/v2/pods/prod/web::status", Route::Pod(web(), PodPart::Status)),
            ("/v2/pods/%2Fprod%2Fweb::versions/2017", Route::Pod(web(), PodPart::Version("2017".to_owned()))),
            ("/v2/pods/prod/web::instances/i.1", Route::Pod(web(), PodPart::Instance("i.1".to_owned()))),
        ] {
            assert_eq!(Route::read(path), Some(route), "{path}");
        }
        for none in ["/v3", "/v2", "/v2/tasks/x", "/v2/queue/web", "/v2/apps/%", "/v2/pods/web::x"] {
            assert_eq!(Route::read(none), None, "{none}");
        }
    }
}

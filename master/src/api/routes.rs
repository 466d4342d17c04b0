//! Routing table of the master, with Mesos' rules to find a route.

use super::access::AccessPage;
use super::agent_proxy;
use super::maintenance::MaintenancePage;
use super::overview::OverviewPage;
use crate::config::{READONLY, READWRITE, SCHEDULER};
use serving::process_api::ProcessPage;
use serving::routes::NoRoute;
use wire::v1::offer::operation;

/// Destination of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    Operator,
    Scheduler,
    Teardown,
    Operation(operation::Type),
    Health,
    Redirect,
    Home,
    /// One of the older JSON pages.
    Legacy(LegacyEndpoint),
    /// A page that agents have as well. It works on leading and standby masters.
    Process(ProcessPage),
    /// `/metrics`, for Prometheus.
    Prometheus,
    Overview(OverviewPage),
    Maintenance(MaintenancePage),
    /// `/audit`: the audit log of this master, whether it leads or not.
    Audit,
    Offers,
    Problems,
    Quota,
    Weights,
    Networks,
    Secrets,
    Claims,
    Stacks,
    Releases,
    PullImage,
    AcmeChallenges,
    Ingress,
    Drain,
    DrainReport,
    Traffic,
    Vips,
    Volumes,
    Access(AccessPage),
    /// `/ui/…`: the web console, which has its own authentication.
    Console,
    /// `/agent/{id}/…`: the API of an agent.
    Agent {
        /// Whether the endpoint may change something.
        may_write: bool,
    },
}

/// The older JSON pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LegacyEndpoint {
    State,
    StateSummary,
    Slaves,
    Frameworks,
    Tasks,
    Roles,
    Registry,
    OfferConstraints,
}

impl Route {
    /// Whether a request is refused on a full disk. Changes of access and of agents may be urgent, so they pass.
    pub fn adds_records(self, method: &http::Method) -> bool {
        match self {
            Route::Secrets => method == http::Method::PUT,
            Route::Networks | Route::Quota | Route::Weights => {
                !method.is_safe() && method != http::Method::DELETE
            }
            _ => false,
        }
    }

    /// The realm in which requests may need authentication. Mesos: endpoints without information about the cluster are
    /// never protected. Requests that change networks or grants use the read-write realm instead.
    pub fn realm(self) -> Option<&'static str> {
        match self {
            Route::Health
            | Route::Home
            | Route::Console
            | Route::Redirect
            | Route::Process(ProcessPage::Version | ProcessPage::System) => None,
            Route::Operator | Route::Teardown | Route::Operation(_) => Some(READWRITE),
            Route::Process(ProcessPage::Logging) => Some(READWRITE),
            Route::Maintenance(MaintenancePage::Status) => Some(READONLY),
            Route::Maintenance(_) => Some(READWRITE),
            Route::Agent { may_write: true } => Some(READWRITE),
            Route::Agent { may_write: false } => Some(READONLY),
            // Mesos: also for reading.
            Route::Quota | Route::Weights => Some(READWRITE),
            Route::AcmeChallenges | Route::Ingress | Route::PullImage => Some(READWRITE),
            Route::Drain | Route::DrainReport => Some(READWRITE),
            // Only those who may change a stack read its releases.
            Route::Releases => Some(READWRITE),
            Route::Offers | Route::Problems | Route::Traffic => Some(READONLY),
            Route::Scheduler => Some(SCHEDULER),
            Route::Legacy(_)
            | Route::Process(_)
            | Route::Prometheus
            | Route::Audit
            | Route::Networks
            | Route::Secrets
            | Route::Claims
            | Route::Stacks
            | Route::Access(_)
            | Route::Vips
            | Route::Volumes
            | Route::Overview(_) => Some(READONLY),
        }
    }
}

/// All routes, by path.
pub const ROUTES: &[(&str, Route)] = &[
    ("__processes__", Route::Process(ProcessPage::Processes)),
    ("access", Route::Access(AccessPage::Grants)),
    ("access/may", Route::Access(AccessPage::May)),
    ("access/teams", Route::Access(AccessPage::Teams)),
    ("access/tokens", Route::Access(AccessPage::Tokens)),
    ("acme/challenges", Route::AcmeChallenges),
    ("allocator/offer_constraints_debug", Route::Legacy(LegacyEndpoint::OfferConstraints)),
    ("api/v1", Route::Operator),
    ("api/v1/scheduler", Route::Scheduler),
    ("audit", Route::Audit),
    ("claims", Route::Claims),
    ("create-volumes", Route::Operation(operation::Type::Create)),
    ("destroy-volumes", Route::Operation(operation::Type::Destroy)),
    ("files/browse", Route::Process(ProcessPage::Browse)),
    ("files/debug", Route::Process(ProcessPage::Debug)),
    ("files/download", Route::Process(ProcessPage::Download)),
    ("files/read", Route::Process(ProcessPage::Read)),
    ("flags", Route::Process(ProcessPage::Flags)),
    ("frameworks", Route::Legacy(LegacyEndpoint::Frameworks)),
    ("health", Route::Health),
    ("images/pull", Route::PullImage),
    ("ingress/drain", Route::Drain),
    ("ingress/drain/report", Route::DrainReport),
    ("isolation/ingress", Route::Ingress),
    ("logging/toggle", Route::Process(ProcessPage::Logging)),
    ("machine/down", Route::Maintenance(MaintenancePage::MachineDown)),
    ("machine/up", Route::Maintenance(MaintenancePage::MachineUp)),
    ("maintenance/schedule", Route::Maintenance(MaintenancePage::Schedule)),
    ("maintenance/status", Route::Maintenance(MaintenancePage::Status)),
    ("metrics", Route::Prometheus),
    ("metrics/snapshot", Route::Process(ProcessPage::Metrics)),
    ("networks", Route::Networks),
    ("overview", Route::Overview(OverviewPage::Cluster)),
    ("overview/agents", Route::Overview(OverviewPage::Agents)),
    ("overview/frameworks", Route::Overview(OverviewPage::Frameworks)),
    ("overview/reservations", Route::Overview(OverviewPage::Reservations)),
    ("overview/offers", Route::Offers),
    ("overview/problems", Route::Problems),
    ("overview/roles", Route::Overview(OverviewPage::Roles)),
    ("overview/task", Route::Overview(OverviewPage::Task)),
    ("overview/tasks", Route::Overview(OverviewPage::Tasks)),
    ("quota", Route::Quota),
    ("redirect", Route::Redirect),
    ("registrar(1)/registry", Route::Legacy(LegacyEndpoint::Registry)),
    ("reserve", Route::Operation(operation::Type::Reserve)),
    ("roles", Route::Legacy(LegacyEndpoint::Roles)),
    ("secrets", Route::Secrets),
    ("slaves", Route::Legacy(LegacyEndpoint::Slaves)),
    ("stacks", Route::Stacks),
    ("stacks/releases", Route::Releases),
    ("state", Route::Legacy(LegacyEndpoint::State)),
    ("state-summary", Route::Legacy(LegacyEndpoint::StateSummary)),
    ("system/stats.json", Route::Process(ProcessPage::System)),
    ("tasks", Route::Legacy(LegacyEndpoint::Tasks)),
    ("teardown", Route::Teardown),
    ("traffic", Route::Traffic),
    ("unreserve", Route::Operation(operation::Type::Unreserve)),
    ("version", Route::Process(ProcessPage::Version)),
    ("virtual_addresses", Route::Vips),
    ("volumes", Route::Volumes),
    ("weights", Route::Weights),
];

/// The segments of a path that follow its route.
pub fn subpath(path: &str) -> Result<Vec<String>, NoRoute> {
    Ok(serving::routes::find(ROUTES, "master", path)?.rest)
}

/// Requires that nothing follows the route in a path.
pub fn need_exact_path(path: &str) -> Result<(), NoRoute> {
    if subpath(path)?.is_empty() { Ok(()) } else { Err(NoRoute::Unknown) }
}

/// Whether a path belongs to the image registry: its distribution API or its list of images.
pub fn is_of_image_registry(path: &str) -> bool {
    model::cluster_images::is_distribution_path(path) || path.starts_with(model::cluster_images::LIST_PATH)
}

/// Finds the route of a request's path, with or without `/master` in front.
pub fn find(path: &str) -> Result<Route, NoRoute> {
    if path == "/" {
        return Ok(Route::Home);
    }
    if path == "/ui" || path.starts_with("/ui/") {
        return Ok(Route::Console);
    }
    if let Some((_, path)) = agent_proxy::target(path) {
        return Ok(Route::Agent { may_write: agent_proxy::may_change(path) });
    }
    let found = serving::routes::find(ROUTES, "master", path)?;
    // Mesos: 404 for `/redirect/anything`. Of the paths below `/metrics`, this master has only the snapshot.
    match found.route {
        Route::Redirect | Route::Prometheus if !found.rest.is_empty() => Err(NoRoute::Unknown),
        route => Ok(route),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_route_is_found() {
        for (name, route) in ROUTES {
            for path in [
                format!("/{name}"),
                format!("/master/{name}"),
                format!("/master/{name}/"),
                format!("/{}.json", name.trim_end_matches(".json")),
                format!("/master/{}.json", name.trim_end_matches(".json")),
                format!("//{name}//"),
            ] {
                assert_eq!(find(&path), Ok(*route), "{path}");
            }
        }
        assert_eq!(find("/%6daster/st%61te"), Ok(Route::Legacy(LegacyEndpoint::State)));
    }

    #[test]
    fn longest_matching_route_prefix_wins() {
        assert_eq!(find("/api/v1/scheduler/x"), Ok(Route::Scheduler));
        assert_eq!(find("/api/v1/x"), Ok(Route::Operator));
        assert_eq!(find("/state/a/b/c/d"), Ok(Route::Legacy(LegacyEndpoint::State)));
        assert_eq!(find("/master/networks/vnet1"), Ok(Route::Networks));
        for path in ["/redirect/x", "/metrics/x", "/master/metrics/x"] {
            assert_eq!(find(path), Err(NoRoute::Unknown), "{path}");
        }
        assert_eq!(find("/metrics/snapshot/x"), Ok(Route::Process(ProcessPage::Metrics)));
        assert_eq!(find("/agent/M-S0/state"), Ok(Route::Agent { may_write: false }));
        assert_eq!(find("/master/agent/M-S0/api/v1"), Ok(Route::Agent { may_write: true }));
    }

    #[test]
    fn unknown_paths_are_not_found() {
        assert_eq!(find("/"), Ok(Route::Home));
        for path in [
            "/master",
            "/master/master/state",
            "/slave(1)/state",
            "/agent/state",
            "/state.jso",
            "/api",
            "/files",
            "/system",
        ] {
            assert_eq!(find(path), Err(NoRoute::Unknown), "{path}");
        }
        for path in ["/state/..", "/../state", "/master/%2e%2e/state", "/%2e./x", "*", ""] {
            assert_eq!(find(path), Err(NoRoute::Unknown), "{path}");
        }
        for path in ["/%", "/%4", "/%zz", "/%ff"] {
            assert_eq!(find(path), Err(NoRoute::Malformed), "{path}");
        }
        assert_eq!(find(&"/x".repeat(30_000)), Err(NoRoute::Unknown));
    }
}

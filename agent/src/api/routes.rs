//! The routing table.

use serving::process_api::ProcessPage;

use crate::config::{READONLY, READWRITE};

/// The target of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    /// `/api/v1`
    Operator,
    /// `/api/v1/executor`
    Executor,
    /// An unsupported route of Mesos below a supported one.
    Absent,
    /// `/api/admission`
    Admission,
    /// `/audit`
    Audit,
    /// `/health`
    Health,
    /// `/images/DIGEST/blobs/BLOB`, for other agents.
    Images,
    /// `/metrics`, for Prometheus.
    Prometheus,
    /// A page that masters have as well.
    Process(ProcessPage),
    /// A page that only agents have.
    Page(Page),
    /// `/network`, and `/api/network`, which also connects to a server that the client names.
    Network { takes_name: bool },
    /// `/api/forward`
    Forward,
    /// `/listeners`
    Listeners,
    /// `/ports`
    Ports,
    /// `/files/search`
    Search,
    /// `/files/wait`
    Wait,
    /// `/files/logs`
    StoredLogs,
    /// `/trash`
    Trash,
    /// `/api/trash`
    ChangeTrash,
    /// `/volumes`
    Volumes,
    /// `/api/volumes`
    ChangeVolumes,
}

/// The older endpoints that only agents have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Page {
    /// `/state`
    State,
    /// `/containers`
    Containers,
    /// `/containerizer/debug`
    Containerizer,
    /// `/monitor/history`
    History,
    /// `/monitor/statistics`
    Statistics,
}

impl Route {
    /// Whether the audit log treats a request as a change by default. Executors only report about their own tasks.
    pub(super) fn may_change(self, uri: &http::Uri) -> bool {
        match self {
            Route::Operator
            | Route::Forward
            | Route::ChangeTrash
            | Route::ChangeVolumes
            | Route::Network { takes_name: true } => true,
            Route::Process(page) => page == ProcessPage::Logging && uri.query().is_some(),
            Route::Executor | Route::Absent | Route::Audit | Route::Health | Route::Prometheus => false,
            Route::Page(_) | Route::Trash | Route::Volumes | Route::Network { takes_name: false } => false,
            Route::Admission
            | Route::Images
            | Route::Listeners
            | Route::Ports
            | Route::Search
            | Route::Wait
            | Route::StoredLogs => false,
        }
    }

    /// Whether a firewall rule for the route `listed` disables this one. Searches and waits reveal what a read does.
    pub(super) fn is_disabled_with(self, listed: Route) -> bool {
        self == listed
            || (matches!(self, Route::Search | Route::Wait) && listed == Route::Process(ProcessPage::Read))
    }

    /// The realm in which the client may have to authenticate. Mesos: endpoints that show nothing of the tasks are
    /// never protected. Executors have no credentials; the handler of their calls identifies them. Other agents
    /// have tickets instead.
    pub(super) fn realm(self) -> Option<&'static str> {
        match self {
            Route::Health
            | Route::Executor
            | Route::Images
            | Route::Absent
            | Route::Process(ProcessPage::Version | ProcessPage::System) => None,
            Route::Operator
            | Route::Process(ProcessPage::Logging)
            // The master recognises such requests by `api` in their path.
            | Route::Admission
            | Route::Forward
            | Route::ChangeTrash
            | Route::ChangeVolumes
            | Route::Network { takes_name: true } => Some(READWRITE),
            Route::Audit | Route::Process(_) | Route::Prometheus | Route::Page(_) => Some(READONLY),
            Route::Search | Route::Wait | Route::StoredLogs => Some(READONLY),
            Route::Listeners | Route::Ports | Route::Trash | Route::Volumes => Some(READONLY),
            Route::Network { takes_name: false } => Some(READONLY),
        }
    }
}

/// The name of the agent's libprocess process, an optional prefix of its routes.
pub(super) const PROCESS: &str = "slave(1)";

pub(super) const ROUTES: &[(&str, Route)] = &[
    ("__processes__", Route::Process(ProcessPage::Processes)),
    ("api/admission", Route::Admission),
    ("api/forward", Route::Forward),
    ("api/network", Route::Network { takes_name: true }),
    ("api/trash", Route::ChangeTrash),
    ("api/v1", Route::Operator),
    ("api/v1/executor", Route::Executor),
    ("api/v1/resource_provider", Route::Absent),
    ("api/volumes", Route::ChangeVolumes),
    ("audit", Route::Audit),
    ("containerizer/debug", Route::Page(Page::Containerizer)),
    ("containers", Route::Page(Page::Containers)),
    ("files/browse", Route::Process(ProcessPage::Browse)),
    ("files/debug", Route::Process(ProcessPage::Debug)),
    ("files/download", Route::Process(ProcessPage::Download)),
    ("files/logs", Route::StoredLogs),
    ("files/read", Route::Process(ProcessPage::Read)),
    ("files/search", Route::Search),
    ("files/wait", Route::Wait),
    ("flags", Route::Process(ProcessPage::Flags)),
    ("health", Route::Health),
    ("images", Route::Images),
    ("listeners", Route::Listeners),
    ("logging/toggle", Route::Process(ProcessPage::Logging)),
    ("metrics", Route::Prometheus),
    ("metrics/snapshot", Route::Process(ProcessPage::Metrics)),
    ("monitor/history", Route::Page(Page::History)),
    ("monitor/statistics", Route::Page(Page::Statistics)),
    ("network", Route::Network { takes_name: false }),
    ("ports", Route::Ports),
    ("state", Route::Page(Page::State)),
    ("system/stats.json", Route::Process(ProcessPage::System)),
    ("trash", Route::Trash),
    ("version", Route::Process(ProcessPage::Version)),
    ("volumes", Route::Volumes),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabling_reads_also_disables_searches() {
        let read = Route::Process(ProcessPage::Read);
        assert!(Route::Search.is_disabled_with(read) && !read.is_disabled_with(Route::Search));
    }

    #[test]
    fn probing_a_given_server_requires_write_access() {
        let found = |path| serving::routes::find(ROUTES, PROCESS, path).unwrap().route;
        assert_eq!(found("/api/network"), Route::Network { takes_name: true });
        assert_eq!(found("/api/network").realm(), Some(READWRITE));
        assert_eq!(found("/slave(1)/network"), Route::Network { takes_name: false });
        assert_eq!(found("/network").realm(), Some(READONLY));
    }
}

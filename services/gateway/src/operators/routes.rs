//! Routes of DC/OS' Admin Router.

/// Destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// `/`
    Home,
    /// `/ui/…`: the web console.
    Console,
    /// Styles and scripts of the console, which the sign-in page needs, too.
    ConsoleFile,
    /// `/login`: the sign-in page. The console has links to `/ui/sign-in`.
    SignInPage,
    /// The page of invitation links.
    Invitation,
    /// The SSO redirect to the identity provider, and its callback.
    SingleSignOn,
    /// `/acs/api/v1/auth/login`
    Login,
    SignOut,
    Providers,
    Version,
    UiConfig,
    Metadata,
    /// `/pkgpanda/active.buildinfo.full.json`, which dcoscli requests to find out whether it must
    /// authenticate.
    BuildInfo,
    /// `/ca/dcos-ca.crt`
    Authorities,
    Health,
    Metrics,
    Prometheus,
    /// `/ingress/check`
    IngressCheck,
    /// A server of the cluster.
    Server(ServerRoute<'a>),
    /// The rest after `/service/`.
    Service(&'a str),
    /// A path that lacks the slash at its end.
    AddSlash,
    /// A part of DC/OS that tepui doesn't have, and what there is instead.
    Unavailable(&'static str),
    Unknown,
}

/// A path on a server of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ServerRoute<'a> {
    pub server: ServerName,
    /// Path prefix that is stripped.
    pub prefix: &'a str,
    /// The prefix that replaces it; usually empty.
    pub root: &'static str,
    /// The rest of the path.
    pub path: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerName {
    Master,
    Marathon,
    Chronos,
    Dns,
    Ensemble,
    /// The cluster service of `tepui server`.
    Cluster,
}

/// Routes with an exact path.
const PATHS: &[(&str, Route<'static>)] = &[
    ("/", Route::Home),
    ("/ui", Route::Console),
    ("/ui/sign-in", Route::SignInPage),
    (sso::SIGN_IN_PATH, Route::SingleSignOn),
    (authority::token::INVITATION_PATH, Route::Invitation),
    ("/ui/sign-out", Route::SignOut),
    ("/login", Route::SignInPage),
    ("/logout", Route::SignOut),
    ("/acs/api/v1/auth/login", Route::Login),
    ("/acs/api/v1/auth/logout", Route::SignOut),
    ("/acs/api/v1/auth/providers", Route::Providers),
    ("/dcos-metadata/dcos-version.json", Route::Version),
    ("/dcos-metadata/ui-config.json", Route::UiConfig),
    ("/metadata", Route::Metadata),
    ("/pkgpanda/active.buildinfo.full.json", Route::BuildInfo),
    ("/ca/dcos-ca.crt", Route::Authorities),
    (routing::route_check::ROUTE_CHECK_PATH, Route::IngressCheck),
    ("/health", Route::Health),
    ("/metrics", Route::Prometheus),
    ("/metrics/snapshot", Route::Metrics),
];

/// Prefix of the cluster service, here and there. Its other paths are for hosts, and are not exposed.
const CLUSTER: &str = "/cluster";

/// Servers by path prefix.
const SERVERS: &[(&str, ServerName)] = &[
    ("/mesos", ServerName::Master),
    ("/marathon", ServerName::Marathon),
    ("/mesos_dns", ServerName::Dns),
    ("/exhibitor", ServerName::Ensemble),
    ("/system/v1/leader/mesos", ServerName::Master),
    ("/system/v1/leader/marathon", ServerName::Marathon),
    ("/service/marathon", ServerName::Marathon),
    ("/service/chronos", ServerName::Chronos),
];

/// Parts of DC/OS that tepui doesn't have.
const UNAVAILABLE: &[(&str, &str)] = &[
    ("/acs", "tepui has no user database: users are in the gateway's --credentials, or those of the masters"),
    ("/cache", "This gateway has no cache; query /mesos/ and /marathon/ directly"),
    ("/capabilities", NO_PACKAGES),
    ("/cosmos", NO_PACKAGES),
    ("/dcos-ui-update-service", "The web console at /ui/ is updated with tepui itself"),
    ("/navstar", NO_OVERLAY),
    ("/net", NO_OVERLAY),
    ("/nginx", "This gateway's metrics are at /metrics"),
    ("/package", NO_PACKAGES),
    ("/pkgpanda", NO_PACKAGES),
    (
        "/system",
        "Metrics and health of the servers are at /mesos/metrics and /mesos/health, and those of agents below /agent/ID/",
    ),
];
const NO_PACKAGES: &str = "There is no package manager: start apps with /service/marathon/v2/apps";
const NO_OVERLAY: &str = "VIPs are at /mesos/virtual_addresses, and networks at /mesos/networks";

/// The rest of a path below `prefix`, with its slash; empty for the prefix itself.
fn below<'a>(path: &'a str, prefix: &str) -> Option<&'a str> {
    path.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Finds the route of a path.
pub(super) fn find(path: &str) -> Route<'_> {
    if let Some((_, route)) = PATHS.iter().find(|(exact, _)| *exact == path) {
        return *route;
    }

    if let Some(file) = path.strip_prefix("/ui/") {
        let is_file =
            !file.contains('/') && [".css", ".js", ".svg"].iter().any(|extension| file.ends_with(extension));
        return if is_file { Route::ConsoleFile } else { Route::Console };
    }

    if let Some((server, rest)) =
        SERVERS.iter().find_map(|(prefix, server)| Some((*server, below(path, prefix)?)))
    {
        let prefix = &path[..path.len() - rest.len()];
        return match rest {
            "" => Route::AddSlash,
            path => Route::Server(ServerRoute { server, prefix, root: "", path }),
        };
    }

    if let Some(id) = path.strip_prefix("/agent/").or_else(|| path.strip_prefix("/slave/")) {
        // The master serves both under `/agent/`; `/slave/` is the older name.
        if !id.contains('/') {
            return Route::AddSlash;
        }
        let prefix = &path[..path.len() - id.len()];
        return Route::Server(ServerRoute { server: ServerName::Master, prefix, root: "/agent/", path: id });
    }

    if let Some(path) = below(path, CLUSTER) {
        return Route::Server(ServerRoute {
            server: ServerName::Cluster,
            prefix: CLUSTER,
            root: CLUSTER,
            path,
        });
    }
    if model::cluster_images::is_distribution_path(path) {
        return Route::Server(ServerRoute {
            server: ServerName::Cluster,
            prefix: "/",
            root: "/",
            path: &path[1..],
        });
    }

    if let Some(service) = path.strip_prefix("/service/").filter(|service| !service.is_empty()) {
        return Route::Service(service);
    }
    let missing = UNAVAILABLE.iter().find(|(prefix, _)| below(path, prefix).is_some());
    missing.map_or(Route::Unknown, |(_, why)| Route::Unavailable(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_public(route: Route<'_>) -> bool {
        route.check(&http::Method::GET) == security::access::Check::Open
    }

    fn server(path: &str) -> Option<(ServerName, &str, &str)> {
        match find(path) {
            Route::Server(ServerRoute { server, prefix, path, .. }) => Some((server, prefix, path)),
            _ => None,
        }
    }

    #[test]
    fn backend_paths_are_rewritten() {
        use ServerName::{Chronos, Dns, Ensemble, Marathon, Master};
        for (path, expected) in [
            ("/mesos/", (Master, "/mesos", "/")),
            ("/mesos/master/state", (Master, "/mesos", "/master/state")),
            ("/mesos_dns/v1/version", (Dns, "/mesos_dns", "/v1/version")),
            ("/marathon/v2/apps", (Marathon, "/marathon", "/v2/apps")),
            ("/service/marathon/v2/apps", (Marathon, "/service/marathon", "/v2/apps")),
            ("/service/chronos/", (Chronos, "/service/chronos", "/")),
            (
                "/exhibitor/exhibitor/v1/cluster/status",
                (Ensemble, "/exhibitor", "/exhibitor/v1/cluster/status"),
            ),
            ("/system/v1/leader/mesos/state", (Master, "/system/v1/leader/mesos", "/state")),
            ("/agent/M-S0/files/read", (Master, "/agent/", "M-S0/files/read")),
            ("/slave/M-S0/state", (Master, "/slave/", "M-S0/state")),
        ] {
            assert_eq!(server(path), Some(expected), "{path}");
        }
    }

    #[test]
    fn service_and_console_paths_are_routed() {
        for slashless in
            ["/mesos", "/marathon", "/service/marathon", "/agent/M-S0", "/system/v1/leader/mesos"]
        {
            assert_eq!(find(slashless), Route::AddSlash, "{slashless}");
        }
        assert_eq!(find("/service/team/a/x"), Route::Service("team/a/x"));
        assert_eq!(find("/service/marathon-user/x"), Route::Service("marathon-user/x"));
        assert_eq!((find("/ui/console.css"), find("/ui/app/a.css")), (Route::ConsoleFile, Route::Console));
        for missing in
            ["/package/list", "/cosmos/service/start", "/acs/api/v1/users", "/system/health/v1", "/net/v1"]
        {
            assert!(matches!(find(missing), Route::Unavailable(_)), "{missing}");
        }
        for unknown in ["", "*", "/mesosphere", "/service/", "/nets", "/acs/../x/"] {
            assert!(matches!(find(unknown), Route::Unknown | Route::Unavailable(_)), "{unknown}");
            assert!(!is_public(find(unknown)), "{unknown}");
        }
    }

    #[test]
    fn unauthenticated_routes_are_harmless() {
        let public: Vec<&str> =
            PATHS.iter().filter(|(_, route)| is_public(*route)).map(|(path, _)| *path).collect();
        assert_eq!(
            public,
            [
                "/ui/sign-in",
                "/ui/sign-in/oidc",
                "/ui/invitation",
                "/ui/sign-out",
                "/login",
                "/logout",
                "/acs/api/v1/auth/login",
                "/acs/api/v1/auth/logout",
                "/acs/api/v1/auth/providers",
                "/dcos-metadata/dcos-version.json",
                "/dcos-metadata/ui-config.json",
                "/ca/dcos-ca.crt",
                "/health",
            ]
        );
        assert!(is_public(find("/cluster/install.sh")) && is_public(find("/cluster/binary")));
        assert!(is_public(find("/cluster/ca.pem")) && is_public(find("/cluster/login")));
        assert!(is_public(find("/mesos/ui/oidc/token")) && !is_public(find("/mesos/ui/oidc/token/../..")));
        assert!(!is_public(find("/cluster/tokens")) && !is_public(find("/cluster/login/x")));
        assert!(!is_public(find("/mesos/health")) && !is_public(find("/service/x/")));
    }
}

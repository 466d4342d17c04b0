//! The services behind `/service/NAME/`, as in DC/OS: apps with the label `DCOS_SERVICE_NAME`, and web pages of frameworks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use coordination::HostPort;
use discovery::{Directory, Framework, Task};
use http::{StatusCode, Uri};
use model::endpoints::{EndpointStatus, serving_status};
use routing::claims::{Claim, ClaimVerdict, Kind, SCHEDULER_NAMES, service_name};
use security::access::{PATH_LABEL, Path};
use serving::ErrorResponse;
use tokio::sync::watch;

use super::servers::Server;
use crate::config::ServerAddress;
use crate::ingress::UpstreamLoad;
use crate::proxy::Upstream;

/// Minimum interval between rebuilds of the table.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// DC/OS: most segments of a path that may be the name of a service.
const MAX_SEGMENTS: usize = 10;
/// The framework whose tasks can stand in for other frameworks of the same name.
const MARATHON: &str = "marathon";

/// All services at one moment.
#[derive(Debug, Default)]
pub(super) struct Services {
    by_name: BTreeMap<String, Service>,
    /// Loads of the tasks' addresses, which outlive a version of the table.
    loads: BTreeMap<SocketAddr, Arc<UpstreamLoad>>,
    /// Servers of frameworks by URL.
    pages: BTreeMap<String, Arc<Server>>,
}

/// A service and its addresses.
#[derive(Clone, Debug, Default)]
pub(super) struct Service {
    tasks: Vec<Upstream>,
    /// The status of these tasks, the best among all of the service.
    status: Option<EndpointStatus>,
    /// Web page of a framework.
    page: Option<Arc<Server>>,
    /// Path of that page.
    pub base: String,
    /// Whether requests keep `/service/NAME` in their path.
    pub keeps_prefix: bool,
    /// Paths of its apps, for permissions. Frameworks, and tasks without a path, belong to the whole cluster.
    pub paths: BTreeSet<Path>,
}

impl Services {
    /// Builds the table. Healthy instances of an app come in a fixed order, so that its pages find their sessions again.
    fn new(directory: &Directory, former: &Services) -> Services {
        let mut services = Services::default();
        for (_, task) in directory.tasks() {
            let name = service_name(&task.labels).filter(|name| !SCHEDULER_NAMES.contains(name));
            if let Some(name) = name.filter(|name| owns(&ClaimVerdict::read(&task.labels), name)) {
                services.add_task(name, task, directory, former);
            }
        }
        for (id, framework) in directory.frameworks() {
            for name in [id.as_str(), framework.name.as_str()] {
                if owns(&framework.standing, name) && !services.by_name.contains_key(name) {
                    services.add_framework(name, framework, directory, former);
                }
            }
        }
        services
    }

    /// Adds a task to a service, which keeps only its tasks with the best status.
    fn add_task(&mut self, name: &str, task: &Task, directory: &Directory, former: &Services) {
        let status = directory.endpoint(task).status;
        let current_status = self.by_name.get(name).and_then(|service| service.status);
        if serving_status(current_status.into_iter().chain([status])) != Some(status) {
            return;
        }

        let label = |name: &str| task.labels.get(name).map(|text| text.trim());
        let index = label("DCOS_SERVICE_PORT_INDEX").and_then(|index| index.parse().ok()).unwrap_or_default();
        let Some(address) = directory.address(task, index) else {
            return;
        };

        let load = self
            .loads
            .entry(address)
            .or_insert_with(|| former.loads.get(&address).cloned().unwrap_or_default());
        let is_encrypted = label("DCOS_SERVICE_SCHEME") == Some("https");
        let tls = is_encrypted.then(|| address.ip().to_string());
        let upstream =
            Upstream { address, tls, load: Some(load.clone()), options: Default::default(), origin: None };

        let service = self.by_name.entry(name.to_owned()).or_default();
        if service.status != Some(status) {
            *service = Service { status: Some(status), ..Service::default() };
        }
        service.keeps_prefix = label("DCOS_SERVICE_REWRITE_REQUEST_URLS") == Some("false");
        service.paths.insert(Path::of(task.labels.get(PATH_LABEL).map_or("/", String::as_str)));
        service.tasks.push(upstream);
    }

    /// DC/OS: a framework with an empty URL is a task of Marathon that has the same name.
    fn add_framework(&mut self, name: &str, framework: &Framework, directory: &Directory, former: &Services) {
        match framework.webui_url.as_deref() {
            None => {}
            Some("") => {
                let schedulers = directory
                    .frameworks()
                    .filter(|(_, other)| other.name == MARATHON && other.standing.owns_all(Kind::Framework));
                let tasks = schedulers.flat_map(|(id, _)| directory.tasks_of(id)).map(|(_, task)| task);
                for task in tasks.filter(|task| task.name == framework.name && !is_team_pod(task)) {
                    self.add_task(name, task, directory, former);
                }
            }
            Some(url) => {
                let Some((address, base)) = parse_url(url) else { return };
                let existing = self.pages.get(url).or_else(|| former.pages.get(url)).cloned();
                let page = existing.unwrap_or_else(|| Arc::new(Server::new(address)));
                self.pages.insert(url.to_owned(), page.clone());
                let service =
                    Service { page: Some(page), base, paths: [Path::root()].into(), ..Service::default() };
                self.by_name.insert(name.to_owned(), service);
            }
        }
    }

    /// Finds the service of a path after `/service/`, and its name. DC/OS: the shortest name wins.
    pub(super) fn find<'a>(&self, path: &'a str) -> Option<(&Service, &'a str)> {
        // A name may have slashes, so try each prefix that ends at a segment.
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        let mut names = ends.take(MAX_SEGMENTS).map(|end| &path[..end]);
        names.find_map(|name| Some((self.by_name.get(name)?, name)))
    }
}

/// Whether a task is a container of a team's pod. Unlike an app's name, a container's is free to choose.
fn is_team_pod(task: &Task) -> bool {
    task.discovery.as_ref().is_some_and(|discovery| discovery.name != task.name)
        && ClaimVerdict::read(&task.labels).team.is_some()
}

fn owns(standing: &ClaimVerdict, name: &str) -> bool {
    Claim::service(name).is_some_and(|claim| standing.owns(&claim))
}

impl Service {
    /// The addresses of the service. `leader` is the leading master.
    pub(super) async fn upstreams(&self, leader: Option<SocketAddr>) -> Result<Vec<Upstream>, ErrorResponse> {
        let Some(page) = &self.page else { return Ok(self.tasks.clone()) };
        let is_local = leader.is_some_and(|leader| leader.ip().is_loopback());
        let resolved = page.upstreams().await?;
        let allowed: Vec<Upstream> =
            resolved.iter().filter(|upstream| is_public(upstream.address.ip(), is_local)).cloned().collect();
        if allowed.is_empty() {
            let why = "This framework has registered a web page that only its own host can reach";
            return Err(ErrorResponse::new(StatusCode::BAD_GATEWAY, why));
        }
        Ok(allowed)
    }
}

/// Whether the gateway may connect to an address that a framework has registered. Otherwise any framework
/// could expose servers that only the gateway's host can reach (SSRF).
fn is_public(address: IpAddr, is_local_cluster: bool) -> bool {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let is_special = address.is_unspecified() || address.is_multicast() || is_link_local;
    !is_special && (is_local_cluster || !address.is_loopback())
}

/// Splits the URL of a web page into its server and path.
fn parse_url(url: &str) -> Option<(ServerAddress, String)> {
    let url: Uri = url.trim().parse().ok()?;
    let (is_encrypted, default_port) = match url.scheme_str()? {
        "http" => (false, 80),
        "https" => (true, 443),
        _ => return None,
    };
    let host = url.host()?.trim_start_matches('[').trim_end_matches(']').to_owned();
    let address = HostPort { host, port: url.port_u16().unwrap_or(default_port) };
    Some((ServerAddress { address, is_encrypted }, url.path().trim_end_matches('/').to_owned()))
}

/// Keeps the table in step with the cluster until one of the channels is closed.
pub(super) async fn publish(
    mut directory: watch::Receiver<Directory>,
    services: watch::Sender<Arc<Services>>,
) {
    loop {
        let current = directory.borrow_and_update().clone();
        let former = services.borrow().clone();
        services.send_replace(Arc::new(Services::new(&current, &former)));
        tokio::time::sleep(MIN_INTERVAL).await;
        if services.is_closed() || directory.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use discovery::logic::{Event, Snapshot, State};
    use discovery::{Agent, TaskAddresses};
    use model::resources::Ranges;

    use super::*;

    fn task(name: &str, port: u64, labels: &[(&str, &str)]) -> Task {
        Task {
            name: name.to_owned(),
            agent: "A".into(),
            published: None,
            is_running: true,
            is_ending: false,
            requests_host_network: false,
            is_healthy: None,
            host_ports: Ranges::from_pairs(vec![(port, port + 1)]),
            discovery: None,
            addresses: TaskAddresses::default(),
            labels: labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        }
    }

    fn framework(name: &str, webui_url: Option<&str>) -> Framework {
        Framework { name: name.to_owned(), webui_url: webui_url.map(str::to_owned), ..Framework::default() }
    }

    fn services(tasks: Vec<Task>, frameworks: Vec<Framework>) -> Services {
        let tasks = tasks.into_iter().enumerate();
        let snapshot = Snapshot {
            agents: vec![("A".into(), Agent { address: "10.0.0.1:5051".parse().unwrap() })],
            frameworks: frameworks
                .into_iter()
                .map(|framework| (format!("id-{}", framework.name).as_str().into(), framework))
                .collect(),
            tasks: tasks
                .map(|(at, task)| (("id-marathon".into(), format!("{at}").as_str().into()), task))
                .collect(),
            ..Snapshot::default()
        };
        let mut state = State::default();
        let leader = "10.0.0.9:5050".parse().unwrap();
        state.step(model::Instant::ZERO, Event::Subscribed { leader, state: Box::new(snapshot) });
        Services::new(state.directory(), &Services::default())
    }

    async fn found(services: &Services, path: &str) -> String {
        let Some((service, name)) = services.find(path) else { return "-".to_owned() };
        match service.upstreams(None).await {
            Ok(all) => {
                let all: Vec<String> =
                    all.iter().map(|upstream| format!("{}{}", upstream.address, service.base)).collect();
                format!("{name}: {}", all.join(" "))
            }
            Err(error) => error.status().to_string(),
        }
    }

    #[tokio::test]
    async fn apps_are_found_by_their_labels() {
        let sick =
            Task { is_healthy: Some(false), ..task("a", 31_004, &[("DCOS_SERVICE_NAME", "/team/a/")]) };
        let second = [("DCOS_SERVICE_NAME", "/team/a/"), ("DCOS_SERVICE_PORT_INDEX", "1")];
        let encrypted = [("DCOS_SERVICE_NAME", "b"), ("DCOS_SERVICE_SCHEME", "https")];
        let taken = task("x", 31_008, &[("DCOS_SERVICE_NAME", "marathon")]);
        let tasks = vec![task("a", 31_000, &second), sick, task("b", 31_002, &encrypted), taken];
        let services = services(tasks, vec![framework("marathon", None)]);
        assert_eq!(found(&services, "team/a/x/y").await, "team/a: 10.0.0.1:31001");
        assert_eq!(found(&services, "team/a").await, "team/a: 10.0.0.1:31001");
        assert_eq!(services.find("b").unwrap().0.tasks[0].tls.as_deref(), Some("10.0.0.1"));
        for other in ["team", "team/ab", "marathon", "", "/"] {
            assert_eq!(found(&services, other).await, "-", "{other}");
        }
    }

    #[tokio::test]
    async fn service_name_routes_only_to_its_owner() {
        let name = ("DCOS_SERVICE_NAME", "ledger");
        let unowned = ("tepui.claims", r#"{"unowned": ["service:ledger"]}"#);
        let mut page = framework("kafka", Some("http://10.0.0.2/"));
        page.standing.unowned.insert("service:kafka".to_owned());
        let services =
            services(vec![task("x", 31_002, &[name, unowned]), task("a", 31_000, &[name])], vec![page]);
        assert_eq!(found(&services, "ledger").await, "ledger: 10.0.0.1:31000");
        assert_eq!(found(&services, "kafka").await, "-");
    }

    #[tokio::test]
    async fn frameworks_are_found_by_name_and_id() {
        // Nothing connects to it.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let frameworks = vec![
            framework("marathon", Some("http://10.0.0.2:8080/ui/")),
            framework("kafka", Some("")),
            framework("quiet", None),
            framework("local", Some(&format!("http://{}/", listener.local_addr().unwrap()))),
        ];
        let services = services(vec![task("kafka", 31_000, &[])], frameworks);
        assert_eq!(found(&services, "marathon/v2/apps").await, "marathon: 10.0.0.2:8080/ui");
        assert_eq!(found(&services, "id-marathon/").await, "id-marathon: 10.0.0.2:8080/ui");
        assert_eq!(found(&services, "kafka").await, "kafka: 10.0.0.1:31000");
        assert_eq!(found(&services, "quiet").await, "-");
        assert_eq!(found(&services, "local").await, "502 Bad Gateway");
    }

    #[test]
    fn service_pages_cannot_point_at_local_addresses() {
        let of = |text: &str, is_local_cluster| is_public(text.parse().unwrap(), is_local_cluster);
        assert!(of("127.0.0.1", true) && of("10.0.0.1", false) && of("fd00::1", false));
        assert!(!of("127.0.0.1", false) && !of("::ffff:127.0.0.1", false) && !of("::1", false));
        for never in ["169.254.1.1", "fe80::1", "0.0.0.0", "224.0.0.1", "::ffff:169.254.1.1"] {
            assert!(!of(never, true), "{never}");
        }
    }
}

//! Tests of default routes, with small servers on this host.

use discovery::logic::Event;
use routing::claims::ClaimVerdict;
use routing::default_route::label_key;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use security::ClientTls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::reserved::ClaimRow;
use super::*;
use crate::ingress::tests::{App, Cluster};
use crate::test_servers::{send, start_mirror, start_raw_server};

/// Names that never fall through, although no route matches their path `/`.
const PROTECTED: [&str; 10] = [
    "plain.example",
    "PLAIN.example.",
    "closed.example",
    "a.b.wild.example",
    "stopped.example",
    "claimed.example",
    "a.team.example",
    "path.example",
    "console.example",
    "tepui.internal",
];

struct Fixture {
    cluster: Cluster,
    http: SocketAddr,
    https: SocketAddr,
}

impl Fixture {
    /// A gateway with a routed app.
    async fn start(has_proxy_protocol: bool) -> Fixture {
        let mut cluster = Cluster::start_with(|settings| settings.has_proxy_protocol = has_proxy_protocol);
        let labels = [
            ("traefik.http.routers.shop.rule", "Host(`shop.example`)"),
            ("traefik.http.routers.plain.rule", "Host(`plain.example`) && PathPrefix(`/api`)"),
            ("traefik.http.routers.plain.entrypoints", "web"),
            ("traefik.http.routers.closed.rule", "Host(`closed.example`)"),
            ("traefik.http.routers.closed.middlewares", "undefined"),
        ];
        let app = App::at(start_mirror());
        cluster.add("shop", &app, &labels, 1).await;
        let wildcard = [
            ("HAPROXY_DEPLOYMENT_GROUP", "wild"),
            ("HAPROXY_0_VHOST", "*.wild.example"),
            ("HAPROXY_0_PATH", "/api"),
        ];
        cluster.add("wild", &app, &wildcard, 1).await;
        let [http, https] = cluster.ingress.addresses().map(Option::unwrap);
        Fixture { cluster, http, https }
    }

    /// Adds an app that asks for the default route of a port, and waits until the table has the app.
    async fn add(&mut self, name: &str, port: SocketAddr, server: SocketAddr, standing: &ClaimVerdict) {
        let key = label_key(port.port());
        let claims = standing.to_label();
        let labels =
            [("HAPROXY_DEPLOYMENT_GROUP", name), (key.as_str(), "0"), (claims.key.as_str(), claims.value())];
        self.cluster.add(name, &App::at(server), &labels, 1).await;
        self.wait_for(|table| table.upstreams.iter().any(|(app, _)| app.name == name)).await;
    }

    async fn wait_for(&self, condition: impl Fn(&RoutingTable) -> bool) {
        self.router().routes.clone().wait_for(|table| condition(table)).await.unwrap();
    }

    fn router(&self) -> &DefaultRouter {
        &self.cluster.ingress.default_router
    }

    fn reserve(&self) {
        let servers = [" Console.example.", "127.0.0.1", ""].map(str::to_owned);
        let claims = [
            "host:*",
            "host:claimed.example",
            "host:*.team.example",
            "path:path.example/api",
            "dns:free.example",
        ];
        let claims = claims.map(|name| claim(name, "/team"));
        let names = ReservedNames::new(&servers, vec!["stopped.example".to_owned()], &claims);
        self.router().reserved.send_replace(Some(names));
    }

    /// The status of a request on the HTTP port.
    async fn status(&self, host: &str, path: &str) -> String {
        let response =
            send(self.http, &[&format!("GET {path} HTTP/1.1"), &format!("Host: {host}")], "").await;
        response.split(' ').nth(1).unwrap().to_owned()
    }

    /// The status of a request on a connection that the ingress terminates.
    async fn encrypted_status(&self, server_name: &str, host: &str) -> String {
        let stream = TcpStream::connect(self.https).await.unwrap();
        let mut stream = ClientTls::unverified().unwrap().connect(server_name, stream).await.unwrap();
        stream.write_all(format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes()).await.unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        String::from_utf8_lossy(&start[9..]).into_owned()
    }

    /// Whether these bytes reach the echo server unchanged. They are sent in small pieces after `header`.
    async fn is_passed_through(&self, header: &str, bytes: &[u8]) -> bool {
        let mut stream = TcpStream::connect(self.https).await.unwrap();
        stream.set_nodelay(true).unwrap();
        for piece in [header.as_bytes()].into_iter().chain(bytes.chunks(bytes.len().div_ceil(64))) {
            // The ingress may have refused the connection already.
            let _ = stream.write_all(piece).await;
            tokio::task::yield_now().await;
        }
        let _ = stream.shutdown().await;
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        answer == bytes
    }
}

fn claim(name: &str, path: &str) -> ClaimRow {
    ClaimRow { name: name.to_owned(), path: path.to_owned() }
}

async fn start_echo() -> SocketAddr {
    start_raw_server(|_, mut stream| async move {
        let (mut reader, mut writer) = stream.split();
        let _ = tokio::io::copy(&mut reader, &mut writer).await;
    })
    .await
}

/// A ClientHello with a number of ALPN protocols of 200 bytes, in records of at most 100 bytes. An address gives no SNI.
fn client_hello(name: &str, protocols: u8) -> Vec<u8> {
    let builder = ClientConfig::builder_with_provider(Arc::new(x509::crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    config.alpn_protocols = (0..protocols).map(|number| vec![number; 200]).collect();
    config.max_fragment_size = Some(100);
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut connection = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut bytes = Vec::new();
    while connection.wants_write() {
        connection.write_tls(&mut bytes).unwrap();
    }
    bytes
}

#[tokio::test]
async fn only_requests_for_unused_names_reach_the_default_route() {
    let mut fixture = Fixture::start(false).await;
    assert_eq!(fixture.status("free.example", "/").await, "404");
    fixture.add("proxy", fixture.http, start_mirror(), &ClaimVerdict::default()).await;
    assert!(matches!(fixture.router().decide(false, "free.example"), Fallback::Unknown));
    fixture.reserve();
    for host in ["free.example", "127.0.0.1:80", "[::1]", "wild.example", "www.claimed.example"] {
        for path in ["/", "/.well-known/acme-challenge/token", "/a/..%2fb"] {
            assert_eq!(fixture.status(host, path).await, "200", "{host}{path}");
        }
    }
    for host in PROTECTED {
        let expected = if host == "closed.example" { "503" } else { "404" };
        assert_eq!(fixture.status(host, "/.well-known/acme-challenge/token").await, expected, "{host}");
    }
    // The app publishes only the HTTP port.
    assert_eq!(fixture.encrypted_status("free.example", "free.example").await, "404");
}

#[tokio::test]
async fn only_connections_for_unused_names_are_passed_through() {
    let mut fixture = Fixture::start(false).await;
    fixture.add("proxy", fixture.https, start_echo().await, &ClaimVerdict::default()).await;
    fixture.reserve();
    let large = client_hello("free.example", 100);
    for bytes in
        [client_hello("free.example", 0), client_hello("127.0.0.1", 0), large, b"SSH-2.0-test\r\n".to_vec()]
    {
        assert!(fixture.is_passed_through("", &bytes).await);
    }
    for name in PROTECTED.into_iter().chain(["shop.example"]) {
        assert!(!fixture.is_passed_through("", &client_hello(name, 0)).await, "{name}");
    }
    let oversized = client_hello("shop.example", 200);
    for bytes in [oversized, b"\x16\x03\x01\x00\x04\x01\x00\x00\x00".to_vec()] {
        assert!(!fixture.is_passed_through("", &bytes).await);
    }
    assert_eq!(fixture.encrypted_status("shop.example", "shop.example").await, "200");
    assert_eq!(fixture.encrypted_status("shop.example", "free.example").await, "421");
    assert_eq!(fixture.status("free.example", "/").await, "404");

    let task = ("F".into(), "proxy".into());
    let event = Event::TaskUpdated {
        task,
        state: model::TaskState::Running,
        addresses: None,
        is_healthy: Some(false),
    };
    fixture.cluster.step(event, 1).await;
    fixture.wait_for(|table| table.defaults.values().all(|route| route.instances.is_empty())).await;
    assert_eq!(fixture.encrypted_status("free.example", "free.example").await, "503");
}

#[tokio::test]
async fn proxy_header_is_not_passed_through() {
    let mut fixture = Fixture::start(true).await;
    fixture.add("proxy", fixture.https, start_echo().await, &ClaimVerdict::default()).await;
    fixture.reserve();
    let header = "PROXY TCP4 192.0.2.1 192.0.2.2 1234 443\r\n";
    assert!(fixture.is_passed_through(header, &client_hello("free.example", 0)).await);
    assert!(!fixture.is_passed_through(header, &client_hello("shop.example", 0)).await);
}

#[tokio::test]
async fn default_route_of_a_team_needs_the_confirmed_claim() {
    let mut fixture = Fixture::start(false).await;
    fixture.reserve();
    let unconfirmed = ClaimVerdict { team: Some("/shop".to_owned()), ..ClaimVerdict::default() };
    let unowned = ClaimVerdict { unowned: ["host:*".to_owned()].into(), ..ClaimVerdict::default() };
    let confirmed = ClaimVerdict { has_catch_all: true, ..unconfirmed.clone() };
    for (name, standing, expected) in
        [("a", unconfirmed, "404"), ("b", unowned, "404"), ("c", confirmed, "200")]
    {
        fixture.add(name, fixture.http, start_mirror(), &standing).await;
        assert_eq!(fixture.status("free.example", "/").await, expected, "{standing:?}");
    }
}

#[tokio::test]
async fn only_claims_of_the_default_route_itself_fall_through() {
    let mut fixture = Fixture::start(false).await;
    let key = label_key(fixture.http.port());
    let labels = [
        ("HAPROXY_DEPLOYMENT_GROUP", "proxy"),
        (key.as_str(), "0"),
        (security::access::PATH_LABEL, "/shop/notes/proxy"),
        (model::services::STACK_LABEL, "shop/notes"),
    ];
    fixture.cluster.add("proxy", &App::at(start_mirror()), &labels, 1).await;
    fixture.wait_for(|table| !table.defaults.is_empty()).await;
    let by_stack = || claim("host:notes.example", "/shop/notes");
    for (claims, is_passed_on) in [
        (vec![by_stack()], true),
        (vec![claim("host:*.example", "/shop/notes/proxy"), by_stack()], true),
        (vec![claim("host:notes.example", "/shop")], false),
        (vec![claim("host:notes.example", "/shop/notes/other")], false),
        (vec![claim("host:*.example", "/blog"), by_stack()], false),
        (vec![claim("path:notes.example/api", "/blog"), by_stack()], false),
    ] {
        fixture.router().reserved.send_replace(Some(ReservedNames::new(&[], Vec::new(), &claims)));
        let response = send(fixture.http, &["GET / HTTP/1.1", "Host: notes.example"], "").await;
        let expected = if is_passed_on { "HTTP/1.1 200" } else { "its host name is claimed" };
        assert!(response.contains(expected), "{response}");
    }
}

#[tokio::test]
async fn names_of_a_deleted_app_fall_through_once_marathon_has_been_asked() {
    let mut fixture = Fixture::start(false).await;
    fixture.add("proxy", fixture.http, start_mirror(), &ClaimVerdict::default()).await;
    fixture.reserve();
    let labels = [
        ("HAPROXY_DEPLOYMENT_GROUP", "old"),
        ("HAPROXY_0_VHOST", "old.example,stopped.example,claimed.example"),
        (security::access::PATH_LABEL, "/old"),
    ];
    fixture.cluster.add("old", &App::at(start_mirror()), &labels, 1).await;
    fixture.wait_for(|table| table.has_host("old.example")).await;
    *lock(&fixture.router().listed_at) = Some(Instant::now());
    let task = ("F".into(), "old".into());
    let event =
        Event::TaskUpdated { task, state: model::TaskState::Killed, addresses: None, is_healthy: None };
    fixture.cluster.step(event, 1).await;
    fixture.wait_for(|table| table.routes_for("old.example").all(|route| route.absent_since.is_some())).await;
    // The app may only have crashed.
    assert_eq!(fixture.status("old.example", "/").await, "503");

    *lock(&fixture.router().listed_at) = Some(Instant::now() + MARATHON_LAG * 2);
    fixture.cluster.ingress.stopped_hosts.set(["free.example".to_owned()].into());
    for (host, expected) in [
        ("old.example", "200"),
        ("free.example", "200"),
        ("stopped.example", "503"),
        ("claimed.example", "503"),
    ] {
        assert_eq!(fixture.status(host, "/").await, expected, "{host}");
    }
}

#[tokio::test]
async fn saved_names_count_while_no_master_leads() {
    let mut fixture = Fixture::start(false).await;
    fixture.add("proxy", fixture.http, start_mirror(), &ClaimVerdict::default()).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("reserved");
    let names = ReservedNames::new(&[], Vec::new(), &[claim("host:claimed.example", "/team")]);
    std::fs::write(&file, serde_json::json!(names).to_string()).unwrap();
    let sources = NameSources {
        client: sdk::http::HttpClient::new(),
        leader: watch::channel(None).1,
        marathon: None,
        server_names: watch::channel(Vec::new()).1,
        file: Some(file),
    };
    let mut tasks = background::JoinSet::new();
    tasks.spawn(sources.follow(fixture.cluster.ingress.default_router.clone()));
    assert_eq!(fixture.status("free.example", "/").await, "200");
    assert_eq!(fixture.status("claimed.example", "/").await, "404");
}

#[tokio::test]
async fn new_route_ends_the_connections_for_its_name() {
    let mut fixture = Fixture::start(false).await;
    fixture.add("proxy", fixture.https, start_echo().await, &ClaimVerdict::default()).await;
    fixture.reserve();
    let mut hello = client_hello("new.example", 0);
    let mut stream = TcpStream::connect(fixture.https).await.unwrap();
    stream.write_all(&hello).await.unwrap();
    stream.read_exact(&mut hello).await.unwrap();
    let labels = [("HAPROXY_DEPLOYMENT_GROUP", "new"), ("HAPROXY_0_VHOST", "new.example")];
    fixture.cluster.add("new", &App::at(start_mirror()), &labels, 1).await;
    assert_eq!(stream.read(&mut hello).await.unwrap(), 0);
}

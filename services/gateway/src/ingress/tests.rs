//! Tests with a cluster of small servers on this host.

use background::JoinHandle;
use discovery::logic::{Event, Snapshot, State};
use discovery::{Agent, Discovery, DiscoveryPort, Task, TaskAddresses};
use model::resources::Ranges;
use security::ClientTls;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::proxy::{ProxySettings, TrustedProxies};
use crate::test_servers::{read_until, send, start_mirror, start_raw_server};

pub(super) struct Cluster {
    state: State,
    directory: watch::Sender<Directory>,
    pub(super) ingress: Ingress,
}

/// An instance of an app, which answers with its name and the path of the request.
pub(super) struct App {
    port: u16,
    server: JoinHandle<()>,
}

impl App {
    /// An instance that another server of the test plays.
    pub(super) fn at(address: SocketAddr) -> App {
        App { port: address.port(), server: background::spawn(async {}) }
    }

    async fn start(name: &'static str) -> App {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = background::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(answer(stream, name));
            }
        });
        App { port, server }
    }
}

async fn answer(mut stream: TcpStream, name: &str) {
    let mut head = Vec::new();
    while stream.read_buf(&mut head).await.is_ok_and(|read| read > 0) {
        if head.ends_with(b"\r\n\r\n") {
            let text = String::from_utf8(std::mem::take(&mut head)).unwrap();
            let body = format!("{name} {}", text.split(' ').nth(1).unwrap());
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    }
}

/// Sends a request, and returns status and body of the response.
async fn get(mut stream: impl AsyncRead + AsyncWrite + Unpin, host: &str, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    // Some servers close an encrypted connection without an announcement.
    let _ = stream.read_to_end(&mut response).await;
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let location = head
        .lines()
        .find_map(|line| line.split_once(": ").filter(|(name, _)| name.eq_ignore_ascii_case("location")));
    format!("{} {}", head.split(' ').nth(1).unwrap(), location.map_or(body, |(_, location)| location))
}

impl Cluster {
    pub(super) fn start() -> Cluster {
        Cluster::start_with(|_| {})
    }

    /// Starts a gateway that trusts proxies on this host.
    pub(super) fn start_with(change: impl FnOnce(&mut IngressSettings)) -> Cluster {
        let agent = ("A".into(), Agent { address: "127.0.0.1:5051".parse().unwrap() });
        let snapshot = Snapshot { agents: vec![agent], ..Snapshot::default() };
        let mut state = State::default();
        let leader = "127.0.0.1:5050".parse().unwrap();
        state.step(model::Instant::ZERO, Event::Subscribed { leader, state: Box::new(snapshot) });
        let (directory, receiver) = watch::channel(state.directory().clone());
        let mut settings = IngressSettings {
            ip: [127, 0, 0, 1].into(),
            second_ip: None,
            http_port: Some(0),
            https_port: Some(0),
            tcp_ports: Ranges::default(),
            has_proxy_protocol: false,
            drain_timeout: testkit::timeout_secs(30),
            wait: Duration::ZERO,
            access_log: None,
            group: "external".to_owned(),
            certificates: None,
            acme: None,
            ca_key: None,
            cluster_store: None,
            console_names: Vec::new(),
        };
        change(&mut settings);
        let trusted_proxies = TrustedProxies::parse("127.0.0.1").unwrap();
        let ingress = Ingress::start(
            settings,
            ReverseProxy::new(ProxySettings { trusted_proxies, ..ProxySettings::default() }),
            None,
            receiver,
            HoldSources::default(),
        )
        .unwrap();
        Cluster { state, directory, ingress }
    }

    /// Adds a task, and waits until its route has this number of instances.
    pub(super) async fn add(&mut self, id: &str, app: &App, labels: &[(&str, &str)], instances: usize) {
        self.step(Event::TaskAdded(("F".into(), id.into()), Cluster::task(app, labels)), instances).await;
    }

    pub(super) fn task(app: &App, labels: &[(&str, &str)]) -> Task {
        let port = DiscoveryPort { number: app.port, is_on_host: true, ..DiscoveryPort::default() };
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Task {
            name: "web".to_owned(),
            agent: "A".into(),
            published: None,
            is_running: true,
            is_ending: false,
            requests_host_network: false,
            is_healthy: Some(true),
            host_ports: Ranges::one(app.port.into(), app.port.into()),
            discovery: Some(Discovery { name: "web".to_owned(), ports: vec![port] }),
            addresses: TaskAddresses::default(),
            labels: labels.chain([("HAPROXY_GROUP".to_owned(), "external".to_owned())]).collect(),
        }
    }

    pub(super) async fn step(&mut self, event: Event, instances: usize) {
        self.state.step(model::Instant::ZERO, event);
        self.directory.send_replace(self.state.directory().clone());
        let has_all = |table: &Arc<RoutingTable>| {
            let route = table.find(true, "shop.example", "/");
            route.is_some_and(|route| route.instances.choose(std::iter::empty()).len() == instances)
        };
        self.ingress.metrics.routes.wait_for(has_all).await.unwrap();
    }

    pub(super) async fn get(&self, host: &str, path: &str) -> String {
        let stream = TcpStream::connect(self.ingress.addresses()[0].unwrap()).await.unwrap();
        get(stream, host, path).await
    }

    async fn get_encrypted(&self, host: &str, path: &str) -> String {
        let stream = TcpStream::connect(self.ingress.addresses()[1].unwrap()).await.unwrap();
        let stream = ClientTls::unverified().unwrap().connect("shop.example", stream).await.unwrap();
        get(stream, host, path).await
    }
}

pub(super) const SHOP: (&str, &str) = ("HAPROXY_0_VHOST", "shop.example");

#[tokio::test]
async fn clients_reach_apps_by_host_name() {
    let mut cluster = Cluster::start();
    let app = App::start("one").await;
    cluster.add("1", &app, &[SHOP, ("HAPROXY_0_HTTP_BACKEND_PROXYPASS_PATH", "/old")], 1).await;
    assert_eq!(cluster.get("shop.example", "/a?b=c").await, "200 one /a?b=c");
    assert_eq!(cluster.get("shop.example", "/old/a?b=c").await, "200 one /a?b=c");
    assert_eq!(cluster.get_encrypted("Shop.example:8443", "/").await, "200 one /");
    assert!(cluster.get("other.example", "/").await.starts_with("404 "));
    cluster
        .ingress
        .stopped_hosts
        .set(["other.example", "*.old.example", "shop.example"].map(str::to_owned).into());
    for (host, status) in [
        ("Other.example:80", "503 "),
        ("a.b.old.example", "503 "),
        ("old.example", "404 "),
        ("shop.example", "200 "),
    ] {
        assert!(cluster.get(host, "/").await.starts_with(status), "{host}");
    }
    let (task, state) = (("F".into(), "1".into()), model::TaskState::Running);
    let event = Event::TaskUpdated { task, state, addresses: None, is_healthy: Some(false) };
    cluster.step(event, 0).await;
    assert!(cluster.get("shop.example", "/").await.starts_with("503 "));
    cluster.ingress.stop().await;
}

#[tokio::test]
async fn the_cluster_ca_certifies_only_routed_names() {
    const DAY: u64 = 86_400;
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("ca.key");
    let now = authority::now();
    std::fs::write(&key, authority::Signer::generate(now).unwrap().key).unwrap();
    let mut cluster = Cluster::start_with(|settings| settings.ca_key = Some(key.clone()));
    let app = App::start("one").await;
    cluster.add("1", &app, &[("HAPROXY_0_VHOST", "shop.example,tepui.internal")], 1).await;
    assert_eq!(cluster.get_encrypted("shop.example", "/").await, "200 one /");
    let issuer = Issuer::load(&key, cluster.ingress.metrics.routes.clone()).unwrap();
    assert!(issuer.certificate("other.example", now).is_none());
    assert!(issuer.certificate("tepui.internal", now).is_none(), "the name of the servers");
    let at = |time| issuer.certificate("shop.example", time).unwrap();
    let first = at(now);
    assert!(Arc::ptr_eq(&first, &at(now + DAY - 1)));
    let renewed = at(now + DAY);
    assert!(!Arc::ptr_eq(&first, &renewed));
    assert!(!Arc::ptr_eq(&renewed, &at(now)), "the clock was set back");
}

#[tokio::test]
async fn http_requests_are_redirected_to_https() {
    let mut cluster = Cluster::start();
    let app = App::start("one").await;
    cluster.add("1", &app, &[SHOP, ("HAPROXY_0_REDIRECT_TO_HTTPS", "true")], 1).await;
    let port = cluster.ingress.addresses()[1].unwrap().port();
    assert_eq!(cluster.get("shop.example", "/a?b").await, format!("301 https://shop.example:{port}/a?b"));
    assert_eq!(cluster.get_encrypted("shop.example", "/a?b").await, "200 one /a?b");
}

#[tokio::test]
async fn no_request_fails_when_an_instance_stops() {
    let mut cluster = Cluster::start();
    let (old, new) = (App::start("old").await, App::start("new").await);
    cluster.add("1", &old, &[SHOP], 1).await;
    assert_eq!(cluster.get("shop.example", "/").await, "200 old /");
    cluster.add("2", &new, &[SHOP], 2).await;
    let mut found = [cluster.get("shop.example", "/").await, cluster.get("shop.example", "/").await];
    found.sort();
    assert_eq!(found, ["200 new /", "200 old /"]);
    // Its end isn't known yet.
    old.server.abort();
    assert!(old.server.await.unwrap_err().is_cancelled());
    for _ in 0..10 {
        assert_eq!(cluster.get("shop.example", "/").await, "200 new /");
    }
}

const OFFICE: (&str, &str) = ("HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL", "192.0.2.0/24");

#[tokio::test]
async fn rules_apply_to_the_client_behind_a_trusted_proxy() {
    let mut cluster = Cluster::start();
    let labels = [SHOP, OFFICE, ("HAPROXY_0_REDIRECT_TO_HTTPS", "true")];
    cluster.add("1", &App::at(start_mirror()), &labels, 1).await;
    for (client, protocol, expected) in [
        ("192.0.2.7", "https", "\nx-forwarded-proto: https\nx-real-ip: 192.0.2.7\n"),
        ("192.0.2.7", "http", "\nlocation: https://shop.example/\n"),
        ("192.0.2.7, 198.51.100.1", "https", "HTTP/1.1 403 "),
    ] {
        let forwarded = format!("X-Forwarded-For: {client}\r\nX-Forwarded-Proto: {protocol}");
        let head = ["GET / HTTP/1.1", "Host: shop.example", &forwarded];
        let response = send(cluster.ingress.addresses()[0].unwrap(), &head, "").await;
        assert!(response.contains(expected), "{response}");
    }
}

#[tokio::test]
async fn proxy_protocol_gives_the_client_address_on_all_ports() {
    // The socket reserves the port, and lets the gateway bind it too.
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let service = reserved.local_addr().unwrap();
    let mut cluster = Cluster::start_with(|settings| {
        settings.has_proxy_protocol = true;
        settings.tcp_ports = Ranges::one(1, 65_535);
    });
    let labels = [SHOP, OFFICE, ("TEPUI_SERVICE_PORTS", &service.port().to_string())];
    cluster.add("1", &App::start("one").await, &labels, 1).await;
    let [http, https] = cluster.ingress.addresses().map(Option::unwrap);
    while TcpStream::connect(service).await.is_err() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for (client, status) in [("192.0.2.7", "200"), ("198.51.100.1", "403")] {
        let connect = async |address: SocketAddr| {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(format!("PROXY TCP4 {client} 10.0.0.1 4711 80\r\n").as_bytes()).await.unwrap();
            stream
        };
        assert!(get(connect(http).await, "shop.example", "/").await.starts_with(status));
        assert!(get(connect(service).await, "any.example", "/").await.starts_with(status));
        let stream = ClientTls::unverified().unwrap().connect("shop.example", connect(https).await).await;
        assert!(get(stream.unwrap(), "shop.example", "/").await.starts_with(status));
    }
}

#[tokio::test]
async fn a_drain_serves_new_clients_until_an_earlier_one_has_its_response() {
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let server = start_raw_server(move |_, stream| {
        sender.send(stream).unwrap();
        std::future::ready(())
    })
    .await;
    let mut cluster = Cluster::start();
    cluster.add("1", &App::at(server), &[SHOP], 1).await;
    let address = cluster.ingress.addresses()[0].unwrap();
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(b"OPTIONS * HTTP/1.1\r\nHost: shop.example\r\n\r\n").await.unwrap();
    let mut app = requests.recv().await.unwrap();
    assert!(read_until(&mut app, "\r\n\r\n").await.starts_with("OPTIONS * "));
    let mut idle = TcpStream::connect(address).await.unwrap();
    idle.write_all(b"GET / HTTP/1.1\r\nHost: other.example\r\n\r\n").await.unwrap();
    read_until(&mut idle, "HTTP/1.1 404 ").await;
    let stopping = background::spawn(cluster.ingress.stop());
    // The drain has begun when idle connections are closed.
    idle.read_to_end(&mut Vec::new()).await.unwrap();
    assert!(get(TcpStream::connect(address).await.unwrap(), "other.example", "/").await.starts_with("404 "));
    app.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    read_until(&mut client, "HTTP/1.1 204 ").await;
    stopping.await.unwrap();
}

#[tokio::test]
async fn apps_neither_get_nor_set_session_cookies() {
    let app = crate::test_servers::start_server(|request, _| async move {
        let mut response =
            serving::responses::text(http::StatusCode::OK, &format!("{:?}", request.headers()));
        for cookie in ["dcos-acs-auth-cookie=planted", "own=2"] {
            response.headers_mut().append("set-cookie", cookie.parse().unwrap());
        }
        response
    });
    let mut cluster = Cluster::start();
    cluster.add("1", &App::at(app), &[SHOP], 1).await;
    let head =
        ["GET / HTTP/1.1", "Host: shop.example", "Cookie: dcos-acs-auth-cookie=a; own=1; tepui-5050=b"];
    let response = send(cluster.ingress.addresses()[0].unwrap(), &head, "").await;
    assert!(
        response.contains(r#""cookie": "own=1""#) && response.contains("set-cookie: own=2"),
        "{response}"
    );
    assert!(!response.contains("dcos-acs"), "{response}");
}

#[tokio::test]
async fn path_encoding_cannot_bypass_access_restrictions() {
    let mut cluster = Cluster::start();
    let labels = [
        SHOP,
        ("traefik.http.routers.admin.rule", "Host(`shop.example`) && PathPrefix(`/admin`, `/api/admin`)"),
        ("traefik.http.routers.admin.middlewares", "office"),
        ("traefik.http.middlewares.office.ipallowlist.sourcerange", "192.0.2.0/24"),
        ("traefik.api.frontend.rule", "Host:shop.example;PathPrefixStrip:/api"),
        ("traefik.part.frontend.rule", "Host:part.example;PathPrefix:/public"),
    ];
    cluster.add("1", &App::start("one").await, &labels, 1).await;
    for (url, expected) in [
        ("shop.example/admin/../users", "200 one /users"),
        ("shop.example/a//b%2Fc;d", "200 one /a//b%2Fc;d"),
        ("shop.example/a/b%2F..%2Fc", "200 one /a/b%2F..%2Fc"),
        ("shop.example/x/../api/a%20b", "200 one /a%20b"),
        ("shop.example/x/%2e%2e/%61dmin", "403"),
        ("shop.example//admin", "403"),
        ("shop.example/admin/a%2F..%2F..%2Fb", "400"),
        ("shop.example/x/..;/admin", "400"),
        ("shop.example/;a/admin", "400"),
        ("shop.example/x\\..\\admin", "400"),
        ("shop.example/%5Cadmin", "400"),
        ("shop.example/%2561dmin", "400"),
        ("shop.example/apiadmin", "400"),
        ("shop.example/api../admin", "400"),
        ("part.example/public/..;/private", "400"),
        ("part.example/private/..%2Fpublic", "400"),
        ("part.example/public/../private", "404"),
    ] {
        let (host, path) = url.split_at(url.find('/').unwrap());
        let found = cluster.get(host, path).await;
        assert!(found.starts_with(expected), "{url}: {found}");
    }
}

#[tokio::test]
async fn route_is_disabled_if_its_restriction_cannot_be_enforced() {
    let mut cluster = Cluster::start();
    let labels = [
        SHOP,
        (
            "HAPROXY_0_BACKEND_HEAD",
            "http-request set-header X-Role guest\nhttp-response set-header X-Frame-Options DENY",
        ),
        ("HAPROXY_1_VHOST", "shop.example"),
        ("HAPROXY_1_PATH", "/admin"),
        ("HAPROXY_1_BACKEND_HTTP_OPTIONS", "http-request deny unless { src 10.9.0.0/16 }"),
    ];
    cluster.add("1", &App::at(start_mirror()), &labels, 1).await;
    let closed = cluster.get("shop.example", "/admin").await;
    assert!(closed.starts_with("503 ") && closed.contains("HAPROXY_1_BACKEND_HTTP_OPTIONS"), "{closed}");
    let head =
        ["GET / HTTP/1.1", "Host: shop.example", "X-Role: admin", "X_Role: admin", "Connection: x-role"];
    let response = send(cluster.ingress.addresses()[0].unwrap(), &head, "").await;
    assert!(response.contains("\nx-role: guest\n") && !response.contains("admin"), "{response}");
    assert!(response.contains("\nx-frame-options: DENY\n"), "{response}");
}

#[tokio::test]
async fn a_client_stays_with_the_instance_that_has_authenticated_it() {
    let mut cluster = Cluster::start();
    let apps = [App::start("one").await, App::start("two").await];
    cluster.add("1", &apps[0], &[SHOP], 1).await;
    cluster.add("2", &apps[1], &[SHOP], 2).await;
    let mut client = TcpStream::connect(cluster.ingress.addresses()[0].unwrap()).await.unwrap();
    let mut reached_first = Vec::new();
    for header in ["Authorization: NTLM a\r\n", "Authorization: NTLM b\r\n", "", ""] {
        let request = format!("GET /end HTTP/1.1\r\nHost: shop.example\r\n{header}\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        reached_first.push(read_until(&mut client, "/end").await.contains("one /end"));
    }
    assert_eq!(reached_first, [reached_first[0]; 4]);
}

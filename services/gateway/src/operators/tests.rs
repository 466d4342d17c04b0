//! Tests of the port for operators, with small servers in place of master, Marathon and an app.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use discovery::logic::{Event, Snapshot, State};
use discovery::{Agent, DirectoryWatch, Framework, Masters, Task, TaskAddresses};
use http::header::AUTHORIZATION;
use model::flags::FlagValues;
use model::resources::Ranges;
use sdk::http::HttpClient;
use serde_json::Value;

use super::*;
use crate::proxy::ProxySettings;
use crate::test_servers::{send, start_mirror, start_server};

/// Login `me` with the password `hush`.
const BASIC: &str = "Basic bWU6aHVzaA==";

/// Starts a master that requires this login, or none. It answers with the path and login of each request.
fn start_master(login: Option<&'static str>) -> SocketAddr {
    start_server(move |request, _| async move {
        let given = request.headers().get(AUTHORIZATION).and_then(|given| given.to_str().ok());
        let given = given.unwrap_or("nobody").to_owned();
        if request.uri().path() == "/access" {
            return responses::empty(StatusCode::NOT_FOUND);
        }
        if login.is_some_and(|login| login != given) {
            return responses::empty(StatusCode::UNAUTHORIZED);
        }
        match request.uri().path() {
            "/moved" => {
                let mut response = responses::empty(StatusCode::TEMPORARY_REDIRECT);
                response.headers_mut().insert(LOCATION, HeaderValue::from_static("//m2.example:5050/state"));
                response
            }
            "/state-summary" => {
                responses::with_type(StatusCode::OK, "application/json", r#"{"hostname":"m"}"#.into())
            }
            _ => responses::text(StatusCode::OK, &format!("{} of {given}", request.uri())),
        }
    })
}

/// A cluster with one app, whose label is `web`.
fn directory(leader: SocketAddr, app: SocketAddr) -> Directory {
    let labels = [("DCOS_SERVICE_NAME".to_owned(), "web".to_owned())];
    let task = Task {
        name: "web".to_owned(),
        agent: "A".into(),
        published: None,
        is_running: true,
        is_ending: false,
        requests_host_network: false,
        is_healthy: None,
        host_ports: Ranges::one(app.port().into(), app.port().into()),
        discovery: None,
        addresses: TaskAddresses::default(),
        labels: labels.into(),
    };
    let chronos = Framework {
        name: "chronos".to_owned(),
        webui_url: Some(format!("http://{app}")),
        ..Framework::default()
    };
    let snapshot = Snapshot {
        agents: vec![("A".into(), Agent { address: "127.0.0.1:5051".parse().unwrap() })],
        frameworks: vec![("F".into(), chronos)],
        tasks: vec![(("F".into(), "T".into()), task)],
        ..Snapshot::default()
    };
    let mut state = State::default();
    state.step(model::Instant::ZERO, Event::Subscribed { leader, state: Box::new(snapshot) });
    state.directory().clone()
}

/// Starts the port for operators of a gateway before this master, with these flags.
async fn start(master: SocketAddr, flags: &[(&str, &str)]) -> SocketAddr {
    start_with(master, flags, None).await
}

async fn start_with(master: SocketAddr, flags: &[(&str, &str)], server: Option<ClusterServer>) -> SocketAddr {
    let mut values = FlagValues::default();
    values.set("master", master.to_string());
    flags.iter().for_each(|(name, value)| values.set(name, *value));
    let config = Config::from_flags(&crate::Flags::from(&values), HttpClient::new()).unwrap();
    let config = Config { cluster_server: server, ..config };
    let watch = DirectoryWatch::start(
        Masters::detected(&config.master),
        HttpClient::new(),
        Duration::from_secs(60),
        None,
    );
    let (sender, receiver) = watch::channel(directory(master, start_mirror()));
    let servers = ReverseProxy::new(ProxySettings { keeps_host: false, ..ProxySettings::default() });
    let metrics = Metrics {
        started: Instant::now(),
        directory: Arc::new(watch),
        proxies: vec![("servers", servers.clone())],
        ingress: None,
    };
    let grants = GrantsCopy::default();
    tokio::spawn(grants.clone().follow(HttpClient::new(), config.master.detector(Duration::ZERO).leader()));
    let parts = Parts {
        grants,
        guard: Arc::new(RequestGuard::load(&config.guard).unwrap()),
        tokens: TokenKey::random().unwrap(),
        audit: serving::audit::AuditLog::open(&config.audit).unwrap(),
        directory: receiver,
        servers,
        services: ReverseProxy::new(ProxySettings::default()),
        metrics,
        route_checker: None,
        address: "127.0.0.1".to_owned(),
    };
    let operators = Arc::new(Operators::new(config, parts));
    let mut services = operators.services.clone();
    services.wait_for(|services| services.find("web").is_some()).await.unwrap();
    start_server(move |request, connection| {
        // The directory stays open as long as the server.
        let (operators, _directory) = (operators.clone(), &sender);
        async move { operators.handle(request, &connection).await }
    })
}

fn body(response: &str) -> &str {
    response.split_once("\n\n").unwrap().1
}

/// Logs in as `me`, and returns the token and the cookie.
async fn log_in(gateway: SocketAddr, password: &str) -> Result<(String, String), String> {
    let call = format!(r#"{{"uid":"me","password":"{password}"}}"#);
    let response = send(gateway, &["POST /acs/api/v1/auth/login HTTP/1.1"], &call).await;
    if !response.starts_with("HTTP/1.1 200 ") {
        return Err(response);
    }
    let token = serde_json::from_str::<Value>(body(&response)).unwrap()["token"].as_str().unwrap().to_owned();
    let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    assert!(
        cookie.starts_with("dcos-acs-auth-cookie=") && cookie.contains("; HttpOnly; SameSite=Lax"),
        "{cookie}"
    );
    Ok((token, cookie.split(';').next().unwrap().to_owned()))
}

#[tokio::test]
async fn a_server_gateway_reaches_the_cluster_service_and_the_schedulers_of_the_leader() {
    let named = |name: &'static str| {
        start_server(move |request, _| async move {
            responses::text(StatusCode::OK, &format!("{name} {}", request.uri()))
        })
    };
    let master = start_master(None);
    let server = ClusterServer {
        masters: Arc::new(coordination::Standalone::at(master.to_string().parse().unwrap())),
        stored_grants: None,
        service: named("cluster"),
        marathon_port: named("marathon").port(),
        chronos_port: named("chronos").port(),
    };
    let gateway = start_with(master, &[("hostname", "gw.test")], Some(server)).await;
    let get = async |gateway, path| send(gateway, &[&format!("GET {path} HTTP/1.1")], "").await;
    for (path, expected) in [
        ("/cluster/hosts?a=b", "cluster /cluster/hosts?a=b"),
        ("/marathon/v2/apps", "marathon /v2/apps"),
        ("/service/chronos/jobs", "chronos /jobs"),
        ("/mesos/state", "/state of nobody"),
    ] {
        assert_eq!(body(&get(gateway, path).await), expected);
    }
    assert!(get(gateway, "/cluster/../internal/call").await.starts_with("HTTP/1.1 404 "));
    assert!(
        get(start(master, &[("hostname", "gw.test")]).await, "/cluster/view")
            .await
            .starts_with("HTTP/1.1 501 ")
    );
}

#[tokio::test]
async fn each_route_reaches_its_backend() {
    let (marathon, dns) = (start_master(None).to_string(), start_master(None).to_string());
    let gateway =
        start(start_master(None), &[("marathon", &marathon), ("dns", &dns), ("hostname", "gw.test")]).await;
    for (path, expected) in [
        ("/mesos/", "/ of nobody"),
        ("/mesos/master/slaves?a=b", "/master/slaves?a=b of nobody"),
        ("/agent/A/files/read", "/agent/A/files/read of nobody"),
        ("/slave/A/state", "/agent/A/state of nobody"),
        ("/system/v1/leader/mesos/flags", "/flags of nobody"),
        ("/marathon/v2/info", "/v2/info of nobody"),
        ("/service/marathon/v2/apps", "/v2/apps of nobody"),
        ("/mesos_dns/v1/version", "/v1/version of nobody"),
    ] {
        let response = send(gateway, &[&format!("GET {path} HTTP/1.1")], "").await;
        assert!(response.starts_with("HTTP/1.1 200 ") && body(&response) == expected, "{path}: {response}");
    }
    for (path, expected) in [("/service/web/a/b?c", "/a/b?c"), ("/service/chronos/jobs", "/jobs")] {
        let response = send(gateway, &[&format!("GET {path} HTTP/1.1")], "").await;
        assert!(body(&response).starts_with(&format!("GET {expected}\n")), "{path}: {response}");
        assert!(response.contains("\nhost: gw.test\n"), "{response}");
    }
    for (path, status, expected) in [
        ("/mesos", 301, "\nlocation: /mesos/\n"),
        ("/service/web", 301, "\nlocation: /service/web/\n"),
        ("/mesos/moved", 307, "\nlocation: /mesos/state\n"),
        ("/service/none/", 404, "DCOS_SERVICE_NAME"),
        ("/nothing", 404, "/service/NAME/"),
        ("/package/list", 501, "package manager"),
        ("/exhibitor/", 501, "--ensemble"),
        ("/ui/", 501, "no web console"),
        ("/health", 200, ""),
        ("/metrics", 200, "mesos_gateway_servers_requests"),
        ("/metrics/snapshot", 200, "gateway/uptime_secs"),
        ("/ca/dcos-ca.crt", 404, "--ssl_ca_file"),
        ("/acs/api/v1/auth/providers", 200, "dcos-uid-password"),
    ] {
        let response = send(gateway, &[&format!("GET {path} HTTP/1.1")], "").await;
        let is_expected = response.starts_with(&format!("HTTP/1.1 {status} ")) && response.contains(expected);
        assert!(is_expected, "{path}: {response}");
    }
}

#[tokio::test]
async fn endpoints_needed_by_dcoscli_are_served() {
    let gateway = start(start_master(None), &[("hostname", "gw.test"), ("cluster", "mine")]).await;
    let get = async |path: &str| {
        let response = send(gateway, &[&format!("GET {path} HTTP/1.1"), "Accept-Encoding: gzip"], "").await;
        serde_json::from_str::<Value>(body(&response))
            .unwrap_or_else(|why| panic!("{path}: {why}: {response}"))
    };
    let response = send(gateway, &["HEAD /pkgpanda/active.buildinfo.full.json HTTP/1.1"], "").await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert_eq!(get("/metadata").await["CLUSTER_ID"].as_str().map(str::len), Some(36));
    assert_eq!(get("/mesos/state-summary").await["cluster"], "mine");
    assert!(get("/dcos-metadata/dcos-version.json").await["version"].is_string());
    // Without logins any of them will do.
    log_in(gateway, "anything").await.unwrap();
}

#[tokio::test]
async fn file_credentials_are_replaced_with_the_gateways_own() {
    let file = |content: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        file
    };
    let (known, credential) = (file("me secret"), file("me hush"));
    let flags = [
        ("credentials", known.path().to_str().unwrap()),
        ("credential", credential.path().to_str().unwrap()),
    ];
    let gateway = start(start_master(Some(BASIC)), &flags).await;
    let response = send(gateway, &["GET /mesos/state HTTP/1.1"], "").await;
    assert!(
        response.starts_with("HTTP/1.1 401 ") && response.contains("\nwww-authenticate: acsjwt\n"),
        "{response}"
    );
    let response = send(gateway, &["GET /mesos/state HTTP/1.1", "Accept: text/html"], "").await;
    assert!(response.contains("\nlocation: /login?redirect=%2Fmesos%2Fstate\n"), "{response}");
    assert!(log_in(gateway, "hush").await.unwrap_err().starts_with("HTTP/1.1 401 "));
    let (token, cookie) = log_in(gateway, "secret").await.unwrap();
    // Base64 of me:secret
    let given = [
        format!("Authorization: token={token}"),
        format!("Authorization: Bearer {token}"),
        format!("Cookie: a=1; {cookie}"),
        "Authorization: Basic bWU6c2VjcmV0".to_owned(),
    ];
    for given in &given {
        let response = send(gateway, &["GET /mesos/state HTTP/1.1", given], "").await;
        assert_eq!(body(&response), format!("/state of {BASIC}"), "{given}");
        let response = send(gateway, &["GET /service/web/ HTTP/1.1", given], "").await;
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
        assert!(!response.contains("authorization") && !response.contains("dcos-acs"), "{response}");
    }
    for wrong in
        ["Authorization: token=x", "Cookie: dcos-acs-auth-cookie=x", "Authorization: Basic bWU6aHVzaA=="]
    {
        let response = send(gateway, &["GET /service/web/ HTTP/1.1", wrong], "").await;
        assert!(response.starts_with("HTTP/1.1 401 "), "{wrong}: {response}");
    }
}

#[tokio::test]
async fn basic_credentials_are_verified_by_the_master() {
    let get = async |gateway, path, login| {
        send(gateway, &[&format!("GET {path} HTTP/1.1"), &format!("Authorization: {login}")], "").await
    };
    let gateway = start(start_master(Some(BASIC)), &[("ip", "10.0.0.1")]).await;
    assert_eq!(body(&get(gateway, "/mesos/state", BASIC).await), format!("/state of {BASIC}"));
    assert!(get(gateway, "/metrics", BASIC).await.starts_with("HTTP/1.1 200 "));
    assert!(!get(gateway, "/service/web/", BASIC).await.contains("authorization"));
    assert!(get(gateway, "/metrics", "Basic bWU6d3Jvbmc=").await.starts_with("HTTP/1.1 401 "));
    let gateway = start(start_master(None), &[("ip", "10.0.0.1")]).await;
    assert!(get(gateway, "/metrics", BASIC).await.starts_with("HTTP/1.1 403 "));
}

#[tokio::test]
async fn a_token_of_the_cluster_signs_a_browser_in() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), [7; 32]).unwrap();
    let key = security::jwt::Key::new(&[7; 32]).unwrap();
    let flags = [("ip", "10.0.0.1"), ("jwt_secret_key", file.path().to_str().unwrap())];
    let gateway = start(start_master(None), &flags).await;
    let sign_in = async |end| {
        let form = format!("uid=&password={}", key.issue("anna", &Default::default(), end));
        send(gateway, &["POST /login HTTP/1.1"], &form).await
    };
    assert!(sign_in(1).await.starts_with("HTTP/1.1 401 "));
    let response = sign_in(1 << 40).await;
    let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    let cookie = format!("Cookie: {}", cookie.split(';').next().unwrap());
    let response = send(gateway, &["GET /mesos/state HTTP/1.1", &cookie], "").await;
    assert!(body(&response).starts_with("/state of Bearer "), "{response}");
}

#[tokio::test]
async fn master_credentials_are_forwarded_with_each_request() {
    let gateway = start(start_master(Some(BASIC)), &[("hostname", "gw.test")]).await;
    for path in ["/mesos/state", "/pkgpanda/active.buildinfo.full.json"] {
        let response = send(gateway, &[&format!("GET {path} HTTP/1.1")], "").await;
        assert!(response.starts_with("HTTP/1.1 401 "), "{path}: {response}");
        assert!(response.contains("\nwww-authenticate: acsjwt\n"), "{path}: {response}");
    }
    assert!(log_in(gateway, "wrong").await.unwrap_err().starts_with("HTTP/1.1 401 "));
    let (token, _) = log_in(gateway, "hush").await.unwrap();
    let token = format!("Authorization: token={token}");
    let response = send(gateway, &["GET /mesos/state HTTP/1.1", &token], "").await;
    assert_eq!(body(&response), format!("/state of {BASIC}"));
    // A gateway for other hosts can't rely on masters that accept everyone.
    let open = start(start_master(None), &[("ip", "0.0.0.0")]).await;
    let refused = log_in(open, "hush").await.unwrap_err();
    assert!(refused.starts_with("HTTP/1.1 403 ") && refused.contains("--credentials"), "{refused}");
}

#[tokio::test]
async fn browsers_sign_in_on_a_page() {
    let gateway = start(start_master(Some(BASIC)), &[("hostname", "gw.test")]).await;
    let form = "redirect=%2Fmesos%2F&uid=me&password=";
    let head = ["POST /login HTTP/1.1", "Content-Type: application/x-www-form-urlencoded"];
    let response = send(gateway, &head, &format!("{form}wrong")).await;
    assert!(
        response.starts_with("HTTP/1.1 401 ") && response.contains("Incorrect name or password</p>"),
        "{response}"
    );
    let response = send(gateway, &head, &format!("{form}hush")).await;
    assert!(
        response.starts_with("HTTP/1.1 303 ") && response.contains("\nlocation: /mesos/\n"),
        "{response}"
    );
    let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    let cookie = format!("Cookie: {}", cookie.split(';').next().unwrap());
    let response = send(gateway, &["GET /mesos/ HTTP/1.1", &cookie], "").await;
    assert_eq!(body(&response), format!("/ of {BASIC}"));
    let response = send(gateway, &["POST /ui/sign-out HTTP/1.1", &cookie], "").await;
    assert!(response.contains("\nset-cookie: dcos-acs-auth-cookie=; Path=/; Max-Age=0"), "{response}");
    // A page of another site can't use the cookie.
    let foreign = ["POST /service/web/ HTTP/1.1", "Origin: http://evil.example", &cookie];
    let response = send(gateway, &foreign, "").await;
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
}

#[tokio::test]
async fn console_accepts_the_gateways_users() {
    let login = |headers: http::HeaderMap| async move {
        headers.get(AUTHORIZATION).map_or("nobody".to_owned(), |login| login.to_str().unwrap().to_owned())
    };
    let mut values = FlagValues::default();
    let master = start_master(None).to_string();
    for (name, value) in [("master", master.as_str()), ("http_port", "0"), ("hostname", "gw.test")] {
        values.set(name, value);
    }
    let console = Pages::new().route("/ui/{*page}", axum::routing::get(login));
    let config =
        Config::from_flags(&crate::Flags::from(&values), HttpClient::new()).unwrap().with_console(console);
    let gateway = crate::Gateway::start(config).unwrap();
    assert!(gateway.address().ip().is_loopback() && gateway.ingress_addresses() == [None, None]);
    let response = send(gateway.address(), &["GET / HTTP/1.1"], "").await;
    assert!(response.contains("\nlocation: /ui/\n"), "{response}");
    let response = send(gateway.address(), &["GET /ui/apps HTTP/1.1"], "").await;
    assert_eq!(body(&response), "nobody");
    let response = send(gateway.address(), &["GET /ui/sign-in?next=%2Fui%2Fapps HTTP/1.1"], "").await;
    assert!(response.contains(r#"name="redirect" value="/ui/apps""#), "{response}");
    // No master has sent its state, so none can check a login.
    assert!(log_in(gateway.address(), "hush").await.unwrap_err().starts_with("HTTP/1.1 503 "));
    gateway.stop().await;
}

fn header<'a>(response: &'a str, name: &str) -> &'a str {
    let head = response.split_once("\n\n").unwrap().0;
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or("-")
}

async fn get(gateway: SocketAddr, path: &str, headers: &[&str]) -> String {
    send(gateway, &[&[format!("GET {path} HTTP/1.1").as_str()], headers].concat(), "").await
}

const BROWSER: &str = "Accept: text/html";

#[tokio::test]
async fn a_page_of_a_service_reaches_only_its_own_service() {
    let marathon = start_master(None).to_string();
    let gateway = start(start_master(Some(BASIC)), &[("ip", "0.0.0.0"), ("marathon", &marathon)]).await;
    let cookie = format!("Cookie: {}", log_in(gateway, "hush").await.unwrap().1);
    for path in ["/service/web/", "/service/chronos/", "/service/F/"] {
        let policy = header(&get(gateway, path, &[&cookie]).await, "content-security-policy").to_owned();
        assert!(policy.starts_with("sandbox ") && !policy.contains("same-origin"), "{path}: {policy}");
    }
    assert_eq!(header(&get(gateway, "/marathon/", &[&cookie]).await, "content-security-policy"), "-");

    let moved = get(gateway, "/service/web/", &[&cookie, BROWSER]).await;
    let ticket = header(&moved, "location").strip_suffix("/service/web/").unwrap();
    let post = format!("POST {ticket}/service/web/a HTTP/1.1");
    let response = send(gateway, &[&post, "Origin: null", "Authorization: Bearer of-the-app"], "").await;
    assert!(body(&response).starts_with("POST /a\nauthorization: Bearer of-the-app\n"), "{response}");
    assert!(
        !body(&response).contains("cookie") && header(&response, "access-control-allow-origin") == "null",
        "{response}"
    );
    let preflight = format!("OPTIONS {ticket}/service/web/a HTTP/1.1");
    let allowed = send(gateway, &[&preflight, "Access-Control-Request-Method: PUT"], "").await;
    assert_eq!(header(&allowed, "access-control-allow-methods"), "PUT");
    for other in
        ["/mesos/state", "/marathon/", "/service/F/", "/ui/", "/service/web/%2e./../mesos/", "x/service/web/"]
    {
        let response = get(gateway, &format!("{ticket}{other}"), &[&cookie]).await;
        assert!(response.starts_with("HTTP/1.1 403 "), "{other}: {response}");
    }
    let as_token = format!("Authorization: token={}", ticket.rsplit('/').next().unwrap());
    assert!(get(gateway, "/mesos/state", &[&as_token]).await.starts_with("HTTP/1.1 401 "));
    assert_eq!(header(&get(gateway, "/isolated/x//a.example/", &[BROWSER]).await, "location"), "/a.example/");
    get(gateway, "/logout", &[&cookie]).await;
    assert!(get(gateway, &format!("{ticket}/service/web/"), &[]).await.starts_with("HTTP/1.1 403 "));
}

#[tokio::test]
async fn trusted_services_have_no_sandbox() {
    for (trusted, status) in [("/", 200), ("/infra", 303)] {
        let gateway =
            start(start_master(Some(BASIC)), &[("hostname", "gw.test"), ("trusted_services", trusted)]).await;
        let response = get(gateway, "/service/web/", &[BROWSER]).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")) && !response.contains("sandbox"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_cluster_without_credentials_has_no_sandbox() {
    let gateway = start(start_master(None), &[("hostname", "gw.test")]).await;
    let response = get(gateway, "/service/web/", &[BROWSER]).await;
    assert!(response.starts_with("HTTP/1.1 200 ") && !response.contains("sandbox"), "{response}");
    // Marathon may accept the credentials of a session.
    let cookie = format!("Cookie: {}", log_in(gateway, "any").await.unwrap().1);
    assert!(get(gateway, "/service/web/", &[BROWSER, &cookie]).await.starts_with("HTTP/1.1 303 "));
}

#[tokio::test]
async fn services_never_get_credentials_of_the_master() {
    let gateway = start(start_master(Some(BASIC)), &[("hostname", "gw.test")]).await;
    for (given, is_forwarded) in [(BASIC, false), ("Basic YXBwOm93bg==", true)] {
        let response = get(gateway, "/service/web/", &[&format!("Authorization: {given}")]).await;
        assert_eq!(body(&response).contains(given), is_forwarded, "{response}");
    }
}

#[tokio::test]
async fn pages_on_other_ports_cannot_use_the_session() {
    let gateway = start(start_master(Some(BASIC)), &[("ip", "0.0.0.0")]).await;
    let session = log_in(gateway, "hush").await.unwrap().1;
    let cookie = format!("Cookie: dcos-acs-auth-cookie=planted; {session}");
    let response = get(gateway, "/mesos/state", &[&cookie]).await;
    assert_eq!(body(&response), format!("/state of {BASIC}"));
    assert_eq!(header(&response, "cross-origin-resource-policy"), "same-origin");
    for (line, sent, status) in [
        ("POST /mesos/access", "Origin: http://gw.test:8081", 403),
        ("GET /mesos/state?jsonp=f", "Referer: http://gw.test:8081/", 403),
        ("GET /mesos/state", "Sec-Fetch-Site: same-site\r\nSec-Fetch-Dest: iframe", 401),
        ("GET /mesos/state", "Sec-Fetch-Site: same-site\r\nSec-Fetch-Dest: document", 200),
    ] {
        let response = send(gateway, &[&format!("{line} HTTP/1.1"), &cookie, sent], "").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{line} {sent}: {response}");
    }
}

#[tokio::test]
async fn a_session_is_invalid_after_logout() {
    let gateway = start(start_master(Some(BASIC)), &[("ip", "0.0.0.0")]).await;
    let (token, cookie) = log_in(gateway, "hush").await.unwrap();
    for given in [format!("Cookie: {cookie}"), format!("Authorization: token={token}")] {
        assert!(get(gateway, "/mesos/state", &[&given]).await.starts_with("HTTP/1.1 200 "));
        get(gateway, "/acs/api/v1/auth/logout", &[&given]).await;
        assert!(get(gateway, "/mesos/state", &[&given]).await.starts_with("HTTP/1.1 401 "));
    }
}

#[tokio::test]
async fn removed_users_lose_access_and_sign_ins_are_audited() {
    let is_removed = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let removal = is_removed.clone();
    let master = start_server(move |request, _| {
        let is_known = request.headers().get(AUTHORIZATION).is_some_and(|given| given == BASIC)
            && !is_removed.load(std::sync::atomic::Ordering::Relaxed);
        let status = match request.uri().path() {
            "/access" => StatusCode::NOT_FOUND,
            _ if is_known => StatusCode::OK,
            _ => StatusCode::UNAUTHORIZED,
        };
        async move { responses::empty(status) }
    });
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let gateway = start(master, &[("hostname", "gw.test"), ("audit_log", log.to_str().unwrap())]).await;
    log_in(gateway, "wrong").await.unwrap_err();
    let (token, _) = log_in(gateway, "hush").await.unwrap();
    let header = format!("Authorization: token={token}");
    let status = async |line: &str| send(gateway, &[line, &header], "").await[9..12].to_owned();
    assert_eq!(status("GET /service/web/ HTTP/1.1").await, "200");
    removal.store(true, std::sync::atomic::Ordering::Relaxed);
    let has_all = |text: String| {
        let parts = [
            r#""SIGN_IN","target":"me","allowed":false"#,
            r#""SIGN_IN","target":"me","allowed":true"#,
            "SIGN_OUT",
        ];
        parts.iter().all(|part| text.contains(part))
    };
    let waiting = async {
        while status("GET /service/web/ HTTP/1.1").await != "401" {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        status("GET /logout HTTP/1.1").await;
        while !std::fs::read_to_string(&log).is_ok_and(has_all) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(testkit::timeout(Duration::from_secs(20)), waiting).await.unwrap();
}

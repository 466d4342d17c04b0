//! Differential test of Traefik's middlewares: tepui and a real Traefik get the labels in `labels.txt` and the same app.
//! Both must respond to `requests.txt` as it says, and with the same CORS headers and body.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

use integration::certificates::{Authority, Certificate};
use integration::client::post;
use integration::eventually::default_timeout;
use integration::process::pdeathsig_command;
use integration::test_env::TestEnv;
use integration::third_party::{script, traefik_command};
use integration::{Cluster, Daemon, Gateway, Marathon, OrFail, eventually, needs};
use serde_json::{Value, json};

/// The headers whose values follow the status code in `requests.txt`.
const COMPARED_HEADERS: [&str; 4] =
    ["location", "www-authenticate", "content-encoding", "access-control-allow-origin"];
/// A request that reaches the app once a proxy has its routes and its certificate.
const PROBE: &str = "GET https://secure.test/";

/// The lines of a table, without comments.
fn rows(table: &str) -> impl Iterator<Item = &str> {
    table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

struct Response {
    /// The status code and the values of [`COMPARED_HEADERS`].
    summary: String,
    /// The headers about CORS, sorted.
    cors: Vec<String>,
    /// The app's address, unless the proxy itself has responded.
    backend: Option<String>,
    /// The decoded body.
    body: String,
}

impl Response {
    fn parse(text: &str) -> Option<Response> {
        let (head, body) = text.split_once("\r\n\r\n")?;
        let fields: Vec<(&str, &str)> = head.lines().filter_map(|line| line.split_once(": ")).collect();
        let values = |wanted: &str| -> Vec<&str> {
            let matching = fields.iter().filter(|(name, _)| name.eq_ignore_ascii_case(wanted));
            matching.map(|(_, value)| *value).collect()
        };
        let mut summary = vec![head.split_whitespace().nth(1)?];
        for name in COMPARED_HEADERS {
            summary.extend(values(name));
        }

        let mut cors =
            Vec::from_iter(fields.iter().map(|(name, value)| format!("{}: {value}", name.to_lowercase())));
        cors.retain(|line| line.starts_with("access-control-") || line.contains("Origin"));
        cors.sort();

        let backend = values("x-backend").pop().map(str::to_owned);
        Some(Response { summary: summary.join(" "), cors, backend, body: body.to_owned() })
    }

    /// The body if it is the app's. The proxies word their own pages differently.
    fn app_body(&self) -> Option<&str> {
        self.backend.is_some().then_some(self.body.as_str())
    }
}

/// Sends a request of the table with curl, which decodes all three encodings. Fails with curl's message.
fn send(request: &str, [http, https]: [SocketAddr; 2]) -> Result<Response, String> {
    let mut parts = request.split(" | ");
    let (method, url) = parts.next().and_then(|line| line.split_once(' ')).or_fail(request);
    let proxy = if url.starts_with("https:") { https } else { http };
    let mut command = pdeathsig_command("curl");
    command.args(["--disable", "--silent", "--show-error", "--include", "--compressed", "--insecure"]);
    command.args(["--globoff", "--noproxy", "*", "--connect-to", &format!("::{proxy}")]);
    command.arg("--max-time").arg(default_timeout().as_secs().to_string());
    match method {
        "HEAD" => command.arg("--head"),
        "POST" => command.args(["--data", "order=1"]),
        _ => command.args(["--request", method]),
    };
    if !request.contains("Accept-Encoding") {
        // This removes the header that `--compressed` adds.
        command.args(["--header", "Accept-Encoding:"]);
    }
    for header in parts {
        command.args(["--header", header]);
    }
    let output = command.arg(url).output().or_fail("starting curl");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Response::parse(&text).ok_or_else(|| format!("an invalid response: {text:.200}"))
}

/// Starts Traefik with the labels as the keys of its file provider, which parses values as it does those of labels.
fn start_traefik(
    env: &TestEnv,
    labels: &BTreeMap<&str, &str>,
    backend: &str,
    certificate: &Certificate,
) -> Daemon {
    let mut routes = Value::Null;
    for (key, value) in labels {
        let node = key.split('.').skip(1).fold(&mut routes, |node, name| &mut node[name]);
        *node = json!(value);
    }
    // Docker's provider would add the container as each router's service.
    for router in routes["http"]["routers"].as_object_mut().or_fail("routers").values_mut() {
        router["service"] = json!("app");
    }
    routes["http"]["services"]["app"]["loadBalancer"] = json!({
        "servers": [{"url": format!("http://{backend}")}],
        // On a busy machine, the periodic flush could start the compression of a small body.
        "responseForwarding": {"flushInterval": "1h"},
    });
    routes["tls"] = json!({"certificates": [{"certFile": certificate.cert, "keyFile": certificate.key}]});
    let [http, https] = traefik_addresses(env).map(|address| json!({"address": address.to_string()}));
    let settings = json!({"entryPoints": {"web": http, "websecure": https}});
    let mut command = traefik_command(env.dir(), settings, &routes);
    Daemon::start("Traefik", &mut command, &env.dir().join("log"))
}

/// Traefik's addresses for HTTP and HTTPS.
fn traefik_addresses(env: &TestEnv) -> [SocketAddr; 2] {
    [0, 1].map(|port| env.socket(port))
}

/// Sends a row's request to both proxies, and describes the first difference.
fn compare(row: &str, tepui: [SocketAddr; 2], traefik: [SocketAddr; 2]) -> Result<(), String> {
    let (request, expected) = row.split_once(" => ").or_fail(row);
    let ours = send(request, tepui).map_err(|error| format!("tepui: {error}"))?;
    let theirs = send(request, traefik).map_err(|error| format!("Traefik: {error}"))?;
    if ours.summary != expected || theirs.summary != expected {
        return Err(format!("tepui: {}; Traefik: {}", ours.summary, theirs.summary));
    }
    if ours.cors != theirs.cors {
        return Err(format!("tepui: {:?}; Traefik: {:?}", ours.cors, theirs.cors));
    }
    if ours.app_body() != theirs.app_body() {
        let [ours, theirs] = [&ours, &theirs].map(|response| match response.app_body() {
            Some(body) => format!("{} bytes from the app, {body:.120}", body.len()),
            None => "its own page".to_owned(),
        });
        return Err(format!("tepui: {ours}; Traefik: {theirs}"));
    }
    Ok(())
}

#[test]
#[ignore = "needs root, Traefik"]
fn middlewares_respond_as_in_a_real_traefik() {
    needs!("curl", "openssl", "python3");
    let labels: BTreeMap<&str, &str> =
        rows(include_str!("labels.txt")).map(|row| row.split_once('=').or_fail(row)).collect();
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let app = json!({
        "id": "app", "cmd": format!("exec python3 {} $HOST $PORT0", script("python/content_server.py").display()),
        "cpus": 0.5, "mem": 64, "portDefinitions": [{"port": 0}], "labels": labels,
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let authority = Authority::new(&cluster.path("authorities"), "authority");
    let directory = cluster.path("certificates");
    fs::create_dir(&directory).or_fail(directory.display());
    let certificate = Certificate { cert: directory.join("secure.pem"), key: directory.join("secure.key") };
    certificate.replace_with(&authority.issue("secure", "DNS:secure.test,DNS:www.secure.test"));
    let gateway = Gateway::start(&cluster, &marathon, &[format!("--certificates={}", directory.display())]);
    let tepui = gateway.ingress_addresses();
    // The app reports its address, because it moves if another test has taken its port.
    let backend = eventually("the app responds through tepui", || send(PROBE, tepui).ok()?.backend);

    let env = TestEnv::new();
    let mut daemon = start_traefik(&env, &labels, &backend, &certificate);
    let traefik = traefik_addresses(&env);
    eventually("the app responds through Traefik", || {
        assert!(daemon.runs(), "{}", daemon.log());
        send(PROBE, traefik).ok()?.backend
    });

    let mut differences = Vec::new();
    for row in rows(include_str!("requests.txt")) {
        if let Err(difference) = compare(row, tepui, traefik) {
            differences.push(format!("{row}\n    {difference}"));
        }
    }
    assert!(differences.is_empty(), "{}\n----- Traefik\n{}", differences.join("\n"), daemon.log());

    let request = "GET http://ann:secret@staff.test/a | X-User: root";
    let body = send(request, tepui).or_fail(request).body;
    assert_eq!(body, "GET /a {'Authorization': None, 'X-User': ['ann'], 'X-Forwarded-Prefix': None} b''");
}

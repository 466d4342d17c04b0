//! An app with SQLite on a volume is updated, restarted and killed under load. Only requests in flight may fail.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use integration::images::{Image, Layer, busybox};
use integration::process::{check_output, pdeathsig_command};
use integration::third_party::{ThirdPartyClient, script};
use integration::{OrFail, Registry, eventually, needs};
use serde_json::Value;

use crate::server::site::{Site, Size, start_first_server};
use crate::server::traffic::Https;

const HOST_NAME: &str = "guests.example";
const PROJECT: &str = r"services:
  web:
    image: 'IMAGE'
    command: /usr/bin/python3 /app/guest_book.py /data/guests.db 8080
    restart: always
    mem_limit: 128m
    environment: {EDITION: '${EDITION:-1}'}
    volumes: [data:/data]
    labels:
      traefik.http.routers.web.rule: Host(`guests.example`)
      traefik.http.services.web.loadbalancer.server.port: 8080
volumes: {data: }
";
/// Prints the files of the modules that the app imports, compiled ones too.
const LIST_MODULES: &str = "import http.server, encodings.idna, sqlite3, sys, base64, hashlib, json, signal
for module in list(sys.modules.values()):
    print(getattr(module, '__file__', None) or '', getattr(module, '__cached__', None) or '')";

/// The clients in `guests.js`, named after their request and their version of HTTP. The app responds to these at once.
const QUICK_CLIENTS: [&str; 4] = ["get-1", "get-2", "post-1", "post-2"];
/// These always have a request in flight, or a WebSocket.
const LASTING_CLIENTS: [&str; 3] = ["hold-1", "hold-2", "socket"];

/// The host's Python, with as much of its library as the app needs.
fn guest_book_image() -> Image {
    let modules = check_output(Command::new("/usr/bin/python3").args(["-I", "-S", "-c", LIST_MODULES]));
    let files = modules.split_whitespace().filter(|file| fs::exists(file).unwrap_or(false));
    let (libraries, sources): (Vec<&str>, Vec<&str>) = files.partition(|file| file.ends_with(".so"));
    let mut layer = Layer::new()
        .host_programs(&format!("/usr/bin/python3 {}", libraries.join(" ")))
        .host_files(&sources.join(" "));

    for name in ["guest_book.py", "web_server.py"] {
        layer = layer.file(&format!("app/{name}"), fs::read(script("python").join(name)).or_fail(name));
    }
    busybox().layer(layer)
}

fn is_success(result: &Value) -> bool {
    result["status"] == 200 || result["status"] == 101
}

/// The app's entries, each as its run and its text. There are none while the app doesn't respond.
fn entries(request: &Https) -> Vec<(u32, String)> {
    let response = request.send();
    let lines = response.text.lines().skip(1).filter_map(|line| line.split_once(' '));
    lines.filter_map(|(run, text)| Some((run.parse().ok()?, text.to_owned()))).collect()
}

/// The number of requests that the ingress has failed with this cause.
fn count_failures(metrics: &Https, cause: &str) -> usize {
    let text = metrics.send().text;
    let lines = text.lines().filter(|line| line.contains(&format!("cause=\"{cause}\"")));
    lines
        .map(|line| line.rsplit(' ').next().and_then(|count| count.parse::<usize>().ok()).or_fail(line))
        .sum()
}

/// Waits until this run of the app serves every client.
fn wait_until_served(guests: &mut ThirdPartyClient, list: &Https, run: u32) {
    let page = run.to_string();
    let start = guests.events.len();
    for client in QUICK_CLIENTS {
        guests.wait_for(&format!("run {run} serves {client}"), |result| {
            (result["client"] == client && result["text"] == page.as_str()).then_some(())
        });
    }

    let is_handshake = |result: &Value| result["status"] == 101;
    if !guests.events[start..].iter().any(is_handshake) {
        guests.wait_for("a new WebSocket", |result| is_handshake(result).then_some(()));
    }
    guests.wait_for("an echo", |result| (result["client"] == "socket" && is_success(result)).then_some(()));

    eventually(format!("run {run} holds two requests"), || {
        let held = entries(list).into_iter().filter(|entry| entry.0 == run && entry.1.starts_with("hold"));
        (held.count() >= 2).then_some(())
    });
}

/// A client has at most one request in flight when an instance stops.
fn assert_only_requests_in_flight_failed(results: &[Value], change: &str) {
    let failures_of = |client: &str| -> Vec<&Value> {
        results.iter().filter(|result| result["client"] == client && !is_success(result)).collect()
    };
    for client in QUICK_CLIENTS.into_iter().chain(LASTING_CLIENTS) {
        let failures = failures_of(client);
        assert!(failures.len() <= 1, "{change} failed {} requests: {:?}", failures.len(), &failures[..2]);
        assert!(failures.iter().all(|result| result["status"] != 503), "{change} refused {failures:?}");
    }
}

fn assert_each_post_is_stored_once(results: &[Value], entries: &[(u32, String)]) {
    let mut stored = BTreeSet::new();
    for (_, id) in entries {
        assert!(stored.insert(id.as_str()), "{id} is stored twice");
    }

    for result in results {
        let id = result["id"].as_str().or_fail("an id");
        // The app has stored each held request before it stopped.
        if id.starts_with("hold") || id.starts_with("post") && is_success(result) {
            assert!(stored.contains(id), "{result} is lost");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn an_update_a_restart_and_a_crash_fail_only_requests_in_flight() {
    needs!("docker-registry", "skopeo", "node", "python3", "pgrep");
    let site = Site::new();
    let user = &site.user;
    // The server shares the test's network, and so the registry's loopback address.
    let mut server = site.host(0);
    let registry = Registry::start();
    let image = registry.push("guests", &guest_book_image());
    let ip = server.network.ip;
    user.run(&start_first_server(&mut server, &format!("tepui server --agent --ip={ip}")).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });

    fs::write(user.path("compose.yaml"), PROJECT.replace("IMAGE", &image.name)).or_fail("compose.yaml");
    user.run("tepui compose up -d");
    let list = Https::get(user, &format!("https://{HOST_NAME}/entries"))
        .with("--resolve", &format!("{HOST_NAME}:443:{ip}"));
    eventually("the app responds", || (list.send().status == 200).then_some(()));
    let metrics = site.api(&server, "/metrics");
    let unreachable_before = count_failures(&metrics, "unreachable");

    let mut node = pdeathsig_command("node");
    node.arg(script("js/guests.js")).args([&ip.to_string(), HOST_NAME]);
    node.arg(user.path(".config/tepui/contexts/default/ca.pem"));
    let mut guests = ThirdPartyClient::start_in(&mut node, &user.path(""));
    wait_until_served(&mut guests, &list, 1);

    for (run, host, change) in [
        (2, user, "EDITION=2 tepui compose up -d"),
        (3, user, "EDITION=2 tepui compose restart"),
        (4, &server, "kill -KILL $(pgrep -f '^/usr/bin/python3 /app/guest_book.py')"),
    ] {
        let start = guests.events.len();
        host.run(change);
        wait_until_served(&mut guests, &list, run);
        assert_only_requests_in_flight_failed(&guests.events[start..], change);
    }

    assert_each_post_is_stored_once(&guests.events, &entries(&list));
    assert!(count_failures(&metrics, "connection_broken") > 0, "{}", metrics.send().text);

    // Only a GET in flight may fail at the closed port: the ingress repeats it once when its connection breaks.
    let is_get = |result: &Value| result["client"] == "get-1" || result["client"] == "get-2";
    let failed_gets = guests.events.iter().filter(|result| is_get(result) && !is_success(result)).count();
    let unreachable = count_failures(&metrics, "unreachable") - unreachable_before;
    assert!(
        unreachable <= failed_gets,
        "{unreachable} requests found the port closed, {failed_gets} GETs failed"
    );
}

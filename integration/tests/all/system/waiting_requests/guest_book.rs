//! The app `guest_book.py`, and its clients in `guests.js`.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use integration::images::{Image, Layer, busybox};
use integration::process::{check_output, pdeathsig_command};
use integration::third_party::{ThirdPartyClient, script};
use integration::{FreshHost, OrFail, eventually};
use serde_json::Value;

use crate::server::traffic::Https;

pub(super) const HOST_NAME: &str = "guests.example";
pub(super) const PROJECT: &str = r"services:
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
pub(super) const QUICK_CLIENTS: [&str; 4] = ["get-1", "get-2", "post-1", "post-2"];

/// The host's Python, with as much of its library as the app needs.
pub(super) fn guest_book_image() -> Image {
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

/// [`PROJECT`] without its volume.
pub(super) fn stateless_project(image: &str) -> String {
    PROJECT.replace("IMAGE", image).replace("    volumes: [data:/data]\n", "").replace("/data/", "/")
}

pub(super) fn runs_guest_book(host: &FreshHost) -> bool {
    host.try_run("pgrep -f '^/usr/bin/python3 /app/guest_book.py'").code == 0
}

pub(super) fn is_success(result: &Value) -> bool {
    result["status"] == 200 || result["status"] == 101
}

/// The app's entries, each as its run and its text. There are none while the app doesn't respond.
pub(super) fn entries(request: &Https) -> Vec<(u32, String)> {
    let response = request.send();
    let lines = response.text.lines().skip(1).filter_map(|line| line.split_once(' '));
    lines.filter_map(|(run, text)| Some((run.parse().ok()?, text.to_owned()))).collect()
}

pub(super) fn assert_each_post_is_stored_once(results: &[Value], entries: &[(u32, String)]) {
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

/// Waits until the app responds through a server. Returns the request for its entries.
pub(super) fn wait_for_entries(user: &FreshHost, server: Ipv4Addr) -> Https {
    let list = Https::get(user, &format!("https://{HOST_NAME}/entries"))
        .with("--resolve", &format!("{HOST_NAME}:443:{server}"));
    eventually("the app responds", || (list.send().status == 200).then_some(()));
    list
}

/// With a path, the clients only get and post that.
pub(super) fn start_guests(user: &FreshHost, server: Ipv4Addr, path: Option<&str>) -> ThirdPartyClient {
    let mut node = pdeathsig_command("node");
    node.arg(script("js/guests.js")).args([&server.to_string(), HOST_NAME]);
    node.arg(user.path(".config/tepui/contexts/default/ca.pem")).args(path);
    ThirdPartyClient::start_in(&mut node, &user.path(""))
}

/// Waits until this run of the app has answered each of the [`QUICK_CLIENTS`].
pub(super) fn wait_for_run(guests: &mut ThirdPartyClient, run: u32) {
    let page = run.to_string();
    for client in QUICK_CLIENTS {
        guests.wait_for(&format!("run {run} serves {client}"), |result| {
            (result["client"] == client && result["text"] == page.as_str()).then_some(())
        });
    }
}

#[track_caller]
pub(super) fn assert_none_failed(results: &[Value]) {
    let failures: Vec<_> = results.iter().filter(|result| !is_success(result)).collect();
    assert!(failures.is_empty(), "{failures:?}");
}

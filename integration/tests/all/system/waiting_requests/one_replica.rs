//! An app with SQLite on a volume is updated, restarted and killed under load. Only requests that a crash
//! breaks, or that never finish, may fail.

use std::fs;

use integration::third_party::ThirdPartyClient;
use integration::{FreshHost, OrFail, Registry, eventually, needs};
use serde_json::Value;

use super::guest_book::{
    PROJECT, QUICK_CLIENTS, assert_each_post_is_stored_once, assert_none_failed, entries, guest_book_image,
    is_success, start_guests, wait_for_entries, wait_for_run,
};
use crate::server::site::{Site, Size, start_first_server};
use crate::server::traffic::Https;

/// These always have a request in flight, or a WebSocket.
const LASTING_CLIENTS: [&str; 3] = ["hold-1", "hold-2", "socket"];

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
    let start = guests.events.len();
    wait_for_run(guests, run);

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

fn deploy() -> (Site, FreshHost, Registry) {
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
    (site, server, registry)
}

#[test]
#[ignore = "needs root"]
fn fifty_updates_fail_and_repeat_no_request() {
    let (site, server, _registry) = deploy();
    let list = wait_for_entries(&site.user, server.network.ip);
    let mut guests = start_guests(&site.user, server.network.ip, Some("/slow"));
    wait_for_run(&mut guests, 1);

    for run in 2..=51 {
        site.user.run(&format!("EDITION={run} tepui compose up -d"));
        wait_for_run(&mut guests, run);
    }

    assert_none_failed(&guests.events);
    assert_each_post_is_stored_once(&guests.events, &entries(&list));
}

#[test]
#[ignore = "needs root"]
fn an_update_a_restart_and_a_crash_fail_only_requests_in_flight() {
    let (site, server, _registry) = deploy();
    let user = &site.user;
    let list = wait_for_entries(user, server.network.ip);
    let metrics = site.api(&server, "/metrics");
    let unreachable_before = count_failures(&metrics, "unreachable");

    let mut guests = start_guests(user, server.network.ip, None);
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

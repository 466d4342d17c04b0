//! Sends truncated, damaged and random bodies to every route, with every content type.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use integration::client::{Reply, Request};
use integration::health::assert_healthy;
use integration::{Cluster, OrFail, needs, routes};
use model::random::SeededRng;

use super::hostile_http::{code, send_and_close};

/// Content types of the bodies.
const CONTENT_TYPES: [&str; 6] = [
    "application/json",
    "application/x-protobuf",
    "application/recordio",
    "application/json; charset=utf-8",
    "application/x-www-form-urlencoded",
    "no type at all",
];
const METHODS: [&str; 6] = ["POST", "GET", "PUT", "DELETE", "HEAD", "OPTIONS"];
/// Number of random requests for each route. Some routes are limited to two requests a second.
const REQUESTS_PER_ROUTE: usize = 9;

/// A server with all its routes, half of them in the form that begins with the process name.
struct Server {
    to: SocketAddr,
    paths: Vec<String>,
}

fn servers(cluster: &Cluster) -> [Server; 2] {
    let paths_of_server = |server: &str, process: &str| {
        let paths = routes::paths_of(server).into_iter().enumerate();
        paths.map(|(n, path)| if n % 2 == 0 { path } else { format!("/{process}{path}") }).collect()
    };
    [
        Server { to: cluster.master(), paths: paths_of_server("master", "master") },
        Server { to: cluster.agent(), paths: paths_of_server("agent", "slave(1)") },
    ]
}

impl Server {
    /// The routes that accept a body. The others accept only GET.
    fn post_routes(&self) -> Vec<&String> {
        let answer = |path: &str| Request::new("GET", path).send(self.to).or_fail(path);
        // `/networks` accepts both methods.
        let takes_body = |path: &&String| path.ends_with("/networks") || answer(path).status == 405;
        let post_routes: Vec<_> = self.paths.iter().filter(takes_body).collect();
        assert!(!post_routes.is_empty(), "{} has no route for POST", self.to);
        post_routes
    }
}

/// Valid bodies: the seeds of the fuzz targets without their first byte, which selects the type.
fn valid_bodies() -> Vec<Vec<u8>> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/fuzz/corpus");
    let files = |target: &str| -> Vec<PathBuf> {
        let entries = fs::read_dir(corpus.join(target)).or_fail("the seeds");
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.or_fail("a seed").path()).collect();
        paths.sort();
        paths
    };
    let all = files("json").into_iter().chain(files("protobuf"));
    let mut valid_bodies: Vec<Vec<u8>> =
        all.map(|path| fs::read(&path).or_fail(path.display())[1..].to_vec()).collect();
    valid_bodies.push(b"frameworkId=some-framework-0000&x=%41".to_vec());
    valid_bodies
}

fn index_below(random: &mut SeededRng, end: usize) -> usize {
    usize::try_from(random.below(end as u64)).or_fail("a number")
}

fn random_bytes(random: &mut SeededRng, max: usize) -> Vec<u8> {
    (0..index_below(random, max)).map(|_| random.next_u64().to_be_bytes()[0]).collect()
}

/// Sends a POST with a content type and a body.
#[track_caller]
fn post(to: SocketAddr, path: &str, kind: &str, body: &[u8]) -> Reply {
    let request = Request::new("POST", path).header("Content-Type", kind).body(body);
    request.send(to).or_fail(format!("an answer to {} bytes of {kind} to {path}", body.len()))
}

/// Sends truncated valid messages, with every content type, to every route that accepts a body.
#[test]
#[ignore = "needs root"]
fn truncated_bodies_are_refused_on_every_route_with_every_type() {
    needs!();
    let mut cluster = Cluster::start();
    let before = cluster.state("/state")["frameworks"].clone();
    let mut random = SeededRng::new(11);
    for server in servers(&cluster) {
        for path in server.post_routes() {
            for kind in CONTENT_TYPES {
                for seed in valid_bodies() {
                    let body = &seed[..index_below(&mut random, seed.len())];
                    let reply = post(server.to, path, kind, body);
                    let refused = |code: u16| (400..500).contains(&code) || code == 501;
                    let text = || String::from_utf8_lossy(body).into_owned();
                    assert!(refused(reply.status), "{path} {kind}: {} {:?}", reply.status, text());
                    // A complete body with a larger content length: no response, or a refusal.
                    let length = seed.len() + 1;
                    let head = format!(
                        "POST {path} HTTP/1.1\r\nHost: a\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\r\n"
                    );
                    let answer = send_and_close(server.to, &[head.as_bytes(), &seed].concat());
                    assert!(code(&answer).is_none_or(refused), "{path} {kind}: {:?}", code(&answer));
                }
            }
        }
    }
    assert_eq!(cluster.state("/state")["frameworks"], before);
    assert_healthy(&mut cluster);
}

/// Changes one byte of a valid message: the server refuses it, or handles it as another valid message.
#[test]
#[ignore = "needs root"]
fn damaged_bodies_do_no_harm_on_any_route() {
    needs!();
    let mut cluster = Cluster::start();
    let before = cluster.state("/state")["frameworks"].clone();
    let mut random = SeededRng::new(12);
    for server in servers(&cluster) {
        for path in server.post_routes() {
            for kind in &CONTENT_TYPES[..3] {
                for mut seed in valid_bodies() {
                    let at = index_below(&mut random, seed.len());
                    seed[at] ^= 1 << random.below(8);
                    seed.truncate(seed.len() - index_below(&mut random, 3).min(seed.len()));
                    let reply = post(server.to, path, kind, &seed);
                    let harmless = reply.status < 500 || reply.status == 501;
                    assert!(harmless, "{path} {kind}: {} {:?}", reply.status, String::from_utf8_lossy(&seed));
                }
            }
        }
    }
    assert_eq!(cluster.state("/state")["frameworks"], before);
    assert_healthy(&mut cluster);
}

#[test]
#[ignore = "needs root"]
fn random_requests_on_every_route_do_no_harm() {
    needs!();
    let mut cluster = Cluster::start();
    let servers = servers(&cluster);
    std::thread::scope(|all| {
        for (seed, (to, path)) in
            servers.iter().flat_map(|server| server.paths.iter().map(|path| (server.to, path))).enumerate()
        {
            all.spawn(move || {
                let mut random = SeededRng::new(seed as u64);
                for round in 0..REQUESTS_PER_ROUTE {
                    let body = random_bytes(&mut random, 600);
                    let query: String = random_bytes(&mut random, 40)
                        .iter()
                        .map(|byte| format!("{}=%{byte:02x}&", char::from(b'a' + byte % 26)))
                        .collect();
                    let accept: String = random_bytes(&mut random, 30)
                        .iter()
                        .map(|byte| char::from(b' ' + byte % 95))
                        .collect();
                    let full = format!("{path}?{query}");
                    let reply = Request::new(METHODS[round % METHODS.len()], &full)
                        .header("Content-Type", CONTENT_TYPES[round % CONTENT_TYPES.len()])
                        .header("Accept", accept)
                        .body(body)
                        .send(to)
                        .or_fail(&full);
                    let harmless = reply.status < 500 || [501, 503].contains(&reply.status);
                    assert!(harmless, "{full}: {} {}", reply.status, reply.text());
                }
            });
        }
    });
    assert_healthy(&mut cluster);
}

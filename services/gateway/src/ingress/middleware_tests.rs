//! Tests of Traefik's middlewares through the ingress. The statuses and addresses are Traefik 3.7.1's.

use std::net::SocketAddr;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::tests::{App, Cluster, SHOP};
use crate::test_servers::{read_until, send, start_mirror};

/// `ann:Hello world!`
const LOGIN: &str = "Authorization: Basic YW5uOkhlbGxvIHdvcmxkIQ==";
const USERS: &str = "ann:$apr1$saltsalt$6BwcdpRros16.J9J/tHRr/";
const MIDDLEWARES: [(&str, &str); 13] = [
    ("www.redirectregex.regex", r"^http://[\w-]+(:\d+)?/(.*)"),
    ("www.redirectregex.replacement", "https://to${1}/${2}"),
    ("old.redirectregex.regex", "/old$"),
    ("old.redirectregex.replacement", "/new"),
    ("old.redirectregex.permanent", "true"),
    ("strip.stripprefix.prefixes", "/p"),
    ("office.ipallowlist.sourcerange", "192.0.2.0/24"),
    ("auth.basicauth.users", USERS),
    ("auth.basicauth.headerField", "X-Forwarded-User"),
    ("hide.basicauth.users", USERS),
    ("hide.basicauth.removeHeader", "true"),
    ("zip.compress.minResponseBodyBytes", "10"),
    ("zip.compress.excludedContentTypes", "text/csv"),
];

/// Starts an ingress with a router for each host, whose name lists its middlewares. The host `old` has no service.
async fn start(hosts: &[&str]) -> (Cluster, SocketAddr) {
    let mut labels = Vec::new();
    for (key, value) in MIDDLEWARES {
        labels.push((format!("traefik.http.middlewares.{key}"), value.to_owned()));
    }
    for host in hosts {
        labels.push((format!("traefik.http.routers.{host}.rule"), format!("Host(`{host}`)")));
        labels.push((format!("traefik.http.routers.{host}.middlewares"), host.replace('-', ",")));
        if *host == "old" {
            labels.push(("traefik.http.routers.old.service".to_owned(), "noop@internal".to_owned()));
        }
    }
    let labels: Vec<_> =
        labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).chain([SHOP]).collect();
    let mut cluster = Cluster::start();
    cluster.add("1", &App::at(start_mirror()), &labels, 1).await;
    let address = cluster.ingress.addresses()[0].unwrap();
    (cluster, address)
}

#[tokio::test]
async fn middlewares_apply_in_their_order() {
    let cases = [
        ("www", "GET /a?b", "302 https://to/a?b"),
        ("www:8080", "HEAD /a", "307 https://to:8080/a"),
        ("old", "GET /old", "301 http://old/new"),
        ("old", "POST /old", "308 http://old/new"),
        ("old", "GET /other", "418 "),
        ("old-www", "GET /other", "302 https://to/other"),
        ("strip-www", "GET /p/x", "302 https://to/x"),
        ("www-strip", "GET /p/x", "302 https://to/p/x"),
        ("www-auth", "GET /", "302 https://to/"),
        ("auth-www", "GET /", "401 "),
        ("www-office", "GET /", "302 https://to/"),
        ("office-www", "GET /", "403 "),
        ("auth-office", "GET /", "401 "),
        ("old-office", "GET /", "403 "),
    ];
    let hosts: Vec<&str> = cases.iter().map(|(host, ..)| host.trim_end_matches(":8080")).collect();
    let (_cluster, address) = start(&hosts).await;
    for (host, request, expected) in cases {
        let response = send(address, &[&format!("{request} HTTP/1.1"), &format!("Host: {host}")], "").await;
        let location = response.lines().find_map(|line| line.strip_prefix("location: ")).unwrap_or_default();
        assert_eq!(format!("{} {location}", &response[9..12]), expected, "{host} {request}");
    }
    // A long URL is matched in the queue.
    let long = format!("GET /{} HTTP/1.1", "a".repeat(10_000));
    assert!(send(address, &[&long, "Host: www"], "").await.starts_with("HTTP/1.1 302"));
}

#[tokio::test]
async fn the_app_learns_the_user_and_clients_cannot_forge_it() {
    let (_cluster, address) = start(&["auth", "auth-hide", "hide-auth"]).await;
    let get = async |host: &str| {
        let forged = ["X-Forwarded-User: eve", "X_Forwarded_User: eve", "Connection: X-Forwarded-User"];
        send(address, &[&["GET / HTTP/1.1", host, LOGIN][..], &forged[..]].concat(), "").await
    };
    let seen = get("Host: auth").await;
    assert!(seen.contains("x-forwarded-user: ann\n") && !seen.contains(": eve"), "{seen}");
    assert!(seen.contains("authorization: Basic"), "{seen}");
    let seen = get("Host: auth-hide").await;
    assert!(seen.starts_with("HTTP/1.1 200") && !seen.contains("authorization"), "{seen}");
    assert!(get("Host: hide-auth").await.contains("www-authenticate: Basic realm=\"traefik\""));
}

#[tokio::test]
async fn responses_are_compressed_for_clients_that_ask() {
    let (_cluster, address) = start(&["zip"]).await;
    for (headers, is_compressed) in [
        ("Accept-Encoding: br", true),
        ("Accept: */*", false),
        ("Accept-Encoding: br\r\nContent-Type: text/csv", false),
    ] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(format!("GET / HTTP/1.1\r\nHost: zip\r\n{headers}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let head = read_until(&mut stream, "\r\n\r\n").await.to_lowercase();
        assert_eq!(head.contains("\r\ncontent-encoding: br\r\n"), is_compressed, "{head}");
        assert_eq!(head.contains("\r\ncontent-length: "), !is_compressed, "{head}");
        assert!(head.contains("\r\nvary: accept-encoding\r\n"), "{head}");
    }
}

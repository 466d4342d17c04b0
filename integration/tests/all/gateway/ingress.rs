//! Ingress: apps by host name and path from their labels, and certificates from files.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use integration::certificates::{Authority, Certificate};
use integration::client::{Request, get};
use integration::process::pdeathsig_command;
use integration::{Cluster, Gateway, Marathon, OrFail, eventually, needs};
use serde_json::{Value, json};

use super::http2_streams::assert_open_streams_block_no_request;
use super::{https_get, start_apps};

/// An app's view of a request, or the status code of the gateway's own response.
fn visit(at: SocketAddr, host: &str, path: &str) -> Result<Value, u16> {
    let request = Request::new("GET", path).header("Host", host).header("X-Forwarded-For", "192.0.2.1");
    let reply = request.send(at).or_fail(format!("{host}{path}"));
    // Tests share the host's ports. Until an instance has failed to bind its port, another test's app answers there.
    let is_own = reply.status == 200 && reply.body.starts_with(b"{");
    if is_own { Ok(reply.json()) } else { Err(reply.status) }
}

#[test]
#[ignore = "needs root"]
fn apps_are_found_by_the_host_names_and_paths_in_their_labels() {
    needs!("python3");
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let gateway = Gateway::start(&cluster, &marathon, &[]);
    let haproxy = |host: &str| json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": host});
    let mut cart = haproxy("shop.example");
    cart["HAPROXY_0_PATH"] = json!("/cart");
    start_apps(
        &marathon,
        &[
            ("shop", haproxy("shop.example,www.shop.example")),
            ("cart", cart),
            (
                "blog",
                json!({"traefik.http.routers.blog.rule": "Host(`blog.example`) && PathPrefix(`/posts`)"}),
            ),
            ("old", json!({"traefik.frontend.rule": "Host:old.example"})),
            ("inner", json!({"HAPROXY_GROUP": "internal", "HAPROXY_0_VHOST": "inner.example"})),
        ],
    );
    let at = gateway.ingress_addresses()[0];
    for (host, path, app) in [
        ("shop.example", "/", "shop"),
        ("WWW.Shop.Example:8080", "/list?page=2", "shop"),
        ("shop.example", "/cart/7", "cart"),
        ("blog.example", "/posts/1", "blog"),
        ("old.example", "/", "old"),
    ] {
        let seen = eventually(format!("{host}{path} leads to {app}"), || {
            visit(at, host, path).ok().filter(|seen| seen["task"] == app)
        });
        assert_eq!((&seen["path"], &seen["headers"]["host"]), (&json!(path), &json!(host)), "{seen}");
        // Earlier addresses are only what the client says.
        let client = seen["headers"]["x-forwarded-for"].as_str().and_then(|all| all.rsplit(", ").next());
        assert_eq!(client, Some("127.0.0.1"), "{seen}");
        assert_eq!(seen["headers"]["x-forwarded-proto"], json!("http"), "{seen}");
    }
    for (host, path) in [("blog.example", "/"), ("inner.example", "/"), ("nothing.example", "/")] {
        assert_eq!(visit(at, host, path), Err(404), "{host}{path}");
    }

    marathon.send("PUT", "/v2/apps/old", &json!({"instances": 0})).expect(200);
    eventually("an app without an instance", || (visit(at, "old.example", "/") == Err(503)).then_some(()));
    assert_requests_are_shown(&cluster, &marathon, &gateway);
    assert_open_streams_block_no_request(&marathon, at);
}

/// Checks what `tepui app explain` and the console say about the requests of `old`, of which the last got 503.
fn assert_requests_are_shown(cluster: &Cluster, marathon: &Marathon, gateway: &Gateway) {
    let flag = format!("--marathon={}", marathon.address());
    let explain = |arguments: &[&str]| {
        cluster.tepui(&[&["app", "explain", flag.as_str()][..], arguments].concat()).wait().expect(0).stdout
    };
    let text = eventually("explain names the status", || {
        Some(explain(&["old"])).filter(|text| text.contains("with 503: the app had no"))
    });
    assert!(text.contains(" succeeded") && text.contains("Latency: median"), "{text}");
    let answer: Value = serde_json::from_str(&explain(&["--json", "old"])).or_fail("JSON");
    assert!(
        answer["queue"].is_array() && answer["traffic"]["hour"]["successes"].as_u64() >= Some(1),
        "{answer}"
    );
    assert!(!explain(&["inner"]).to_lowercase().contains("requests"));
    let page = get(gateway.address(), "/ui/app/old").expect(200).text();
    assert!(page.contains("Succeeded: ") && page.contains("with 503"), "{page}");
}

/// A connection over which several requests are sent.
struct TlsConnection {
    client: Child,
    sender: ChildStdin,
    receiver: BufReader<ChildStdout>,
}

impl TlsConnection {
    #[track_caller]
    fn open(host: &str, at: SocketAddr, authority: &Authority) -> TlsConnection {
        let mut command = pdeathsig_command("openssl");
        command.args(["s_client", "-quiet", "-verify_return_error", "-verify_hostname", host]);
        command.args(["-servername", host, "-connect", &at.to_string(), "-CAfile"]).arg(authority.file());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut client = command.spawn().or_fail("openssl");
        let sender = client.stdin.take().or_fail("a pipe");
        let receiver = BufReader::new(client.stdout.take().or_fail("a pipe"));
        TlsConnection { client, sender, receiver }
    }

    /// Sends a request and returns the body of the response.
    #[track_caller]
    fn get(&mut self, host: &str, path: &str) -> String {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        self.sender.write_all(request.as_bytes()).or_fail("sending a request");
        let mut length = 0;
        loop {
            let mut line = String::new();
            assert_ne!(
                self.receiver.read_line(&mut line).or_fail("a response"),
                0,
                "the connection is closed"
            );
            let line = line.trim_end().to_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().or_fail(value);
            }
        }
        let mut body = vec![0; length];
        self.receiver.read_exact(&mut body).or_fail("the body of a response");
        String::from_utf8(body).or_fail("a text")
    }
}

impl Drop for TlsConnection {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}

#[test]
#[ignore = "needs root"]
fn certificates_are_selected_by_sni_and_reloaded_live() {
    needs!("curl", "openssl", "python3");
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let directory = cluster.path("certificates");
    fs::create_dir(&directory).or_fail(directory.display());
    let served = |name: &str| Certificate {
        cert: directory.join(name).with_extension("pem"),
        key: directory.join(name).with_extension("key"),
    };
    let [old, new] = ["old", "new"].map(|name| Authority::new(&cluster.path("authorities"), name));
    served("shop").replace_with(&old.issue("shop", "DNS:shop.example"));
    served("blogs").replace_with(&old.issue("blogs", "DNS:*.blogs.example"));
    let gateway = Gateway::start(&cluster, &marathon, &[format!("--certificates={}", directory.display())]);
    let labels = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "shop.example,*.blogs.example"});
    start_apps(&marathon, &[("web", labels)]);
    let at = gateway.ingress_addresses()[1];
    for host in ["shop.example", "anna.blogs.example"] {
        eventually(format!("https://{host}"), || https_get(old.file(), host, at, "/").ok());
    }

    let mut connection = TlsConnection::open("shop.example", at, &old);
    assert!(connection.get("shop.example", "/before").contains("/before"));
    served("shop").replace_with(&new.issue("shop", "DNS:shop.example"));
    eventually("the new certificate", || https_get(new.file(), "shop.example", at, "/").ok());
    assert!(connection.get("shop.example", "/after").contains("/after"));
    assert!(https_get(old.file(), "anna.blogs.example", at, "/").is_ok(), "the other one stays");
}

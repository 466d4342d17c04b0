//! More open streams through the ingress than a real HTTP/2 server allows on one connection.

use std::net::SocketAddr;
use std::time::Duration;

use integration::client::{Next, Request, post};
use integration::eventually::default_timeout;
use integration::{Marathon, OrFail, eventually, needs};
use serde_json::json;

const STREAMS: usize = 120;
/// Allows 100 streams, like several gRPC servers. `/watch` sends one event and stays open.
const SERVER: &str = r#"require("http2").createServer({settings: {maxConcurrentStreams: 100}}, (request, response) =>
  request.url == "/watch" ? response.write("data: 1\n\n") : response.end("hello")
).listen(process.env.PORT0, process.env.HOST)"#;

/// Starts an app with Node.js, and checks that it serves every stream and a further request.
pub fn assert_open_streams_block_no_request(marathon: &Marathon, ingress: SocketAddr) {
    needs!("node");
    let labels = json!({
        "traefik.http.routers.grpc.rule": "Host(`grpc.example`)",
        "traefik.http.services.grpc.loadbalancer.server.scheme": "h2c",
    });
    let app = json!({
        "id": "grpc", "cmd": format!("exec node -e '{SERVER}'"), "cpus": 0.5, "mem": 128,
        "portDefinitions": [{"port": 0}], "labels": labels,
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let request = |path: &'static str| Request::new("GET", path).header("Host", "grpc.example");
    eventually("the HTTP/2 app responds", || {
        request("/").send(ingress).ok().filter(|reply| reply.body == b"hello")
    });

    let mut streams = Vec::new();
    for number in 1..=STREAMS {
        let stream = request("/watch").events(ingress).or_fail(format!("opening stream {number}"));
        assert_eq!(stream.next(default_timeout()), Next::Record(json!(1)), "stream {number}");
        streams.push(stream);
    }
    let reply = request("/").send(ingress).or_fail("a request beside the open streams");
    assert_eq!(reply.expect(200).text(), "hello");
    for stream in &streams {
        assert_eq!(stream.next(Duration::ZERO), Next::Timeout, "a stream was closed");
    }
}

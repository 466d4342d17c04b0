//! Tests of requests while an instance is drained, or its host is lost.

use std::net::SocketAddr;
use std::time::Duration;

use discovery::logic::Event;
use discovery::{DiscoveryPort, Task};
use model::endpoints::{Endpoint, EndpointStatus};
use model::request_drains::Drain;
use model::resources::Ranges;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::request_drains::ClosedTask;
use super::tests::{App, Cluster, SHOP};
use super::waiting_tests::{ENDLESS, Site, accept, open, received, status};
use crate::test_servers::{read_until, refusing_address};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

fn close(site: &Site, timeout: Duration) -> ClosedTask {
    let drain = Drain { task: "1".to_owned(), timeout_ms: timeout.as_millis().try_into().unwrap() };
    ClosedTask::new(&site.cluster.ingress.metrics.routes.borrow(), &drain)
}

/// Makes a port ignore handshakes, as a dead host does, by filling its queue.
async fn lose_host(app: &TcpListener) -> Vec<TcpStream> {
    let mut queued = Vec::new();
    while let Ok(stream) =
        timeout(Duration::from_millis(300), TcpStream::connect(app.local_addr().unwrap())).await
    {
        queued.push(stream.unwrap());
    }
    queued
}

async fn add_stand_in(site: &mut Site, address: SocketAddr) {
    let published = Some(Endpoint::new(EndpointStatus::Ready, address.ip()).for_reads());
    let task = Task { published, ..Cluster::task(&App::at(address), &[SHOP]) };
    site.cluster.step(Event::TaskAdded(("F".into(), "stand-in".into()), task), 0).await;
}

#[tokio::test]
async fn a_closed_instance_finishes_its_requests_and_new_ones_wait_for_its_successor() {
    let (mut site, socket) = Site::start(ENDLESS, &[SHOP]).await;
    let app = socket.listen(16).unwrap();
    let mut running = site.send("POST /running", "\r\n").await;
    let (mut stream, _) = accept(&app).await;

    let closed = close(&site, ENDLESS);
    let mut later = site.send("POST /later", "\r\n").await;
    site.until_waiting(1).await;
    assert!(closed.is_busy());

    stream.write_all(OK).await.unwrap();
    assert_eq!(status(&mut running).await, "200");
    closed.finish().await;

    site.kill_first_instance().await;
    let mut requests = open(site.add_instance("2", &[SHOP]).await);
    assert_eq!(status(&mut later).await, "200");
    assert_eq!(received(&mut requests), ["/later "]);
}

#[tokio::test]
async fn idle_connections_event_streams_and_websockets_delay_no_stop() {
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let switch = format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}");
    let events = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";

    for (headers, response) in [("\r\n", OK), ("\r\n", events), (upgrade, switch.as_bytes())] {
        let (site, socket) = Site::start(ENDLESS, &[SHOP]).await;
        let app = socket.listen(16).unwrap();
        let mut client = site.send("GET /", headers).await;
        let (mut stream, _) = accept(&app).await;
        stream.write_all(response).await.unwrap();
        read_until(&mut client, "\r\n\r\n").await;

        timeout(testkit::timeout_secs(30), close(&site, ENDLESS).finish()).await.unwrap();
    }
}

#[tokio::test]
async fn a_drain_does_not_use_up_the_wait() {
    let wait = Duration::from_millis(200);
    let (mut site, _socket) = Site::start(wait, &[SHOP]).await;
    let _closed = close(&site, ENDLESS);
    let mut client = site.send("POST /", "\r\n").await;
    site.until_waiting(1).await;

    sleep(3 * wait).await;

    site.kill_first_instance().await;
    let _requests = open(site.add_instance("2", &[SHOP]).await);
    assert_eq!(status(&mut client).await, "200");
}

#[tokio::test]
async fn a_gateway_without_a_wait_closes_no_instance() {
    assert!(Cluster::start().ingress.request_drains.is_none());
}

#[tokio::test]
async fn a_dead_port_delays_its_clients_only_once_although_another_port_works() {
    let (working, address) = refusing_address();
    let _requests = open(working);
    let (_dead, dead_address) = refusing_address();

    let mut task = Cluster::task(&App::at(dead_address), &[SHOP, ("HAPROXY_1_VHOST", "other.example")]);
    let port = DiscoveryPort { number: address.port(), is_on_host: true, ..DiscoveryPort::default() };
    task.discovery.as_mut().unwrap().ports.push(port);
    task.host_ports = Ranges::one(1, 65535);
    let mut site =
        Site { cluster: Cluster::start_with(|settings| settings.wait = Duration::from_millis(300)) };
    site.cluster.step(Event::TaskAdded(("F".into(), "1".into()), task), 1).await;

    for _ in 0..3 {
        assert_eq!(status(&mut site.send("GET /", "\r\n").await).await, "502");
        assert!(site.cluster.get("other.example", "/").await.starts_with("200 "));
    }
    assert_eq!(site.totals().counts.waited, 1);
}

#[tokio::test]
async fn a_get_leaves_a_lost_host_once_there_is_another_instance_and_a_post_stays() {
    let (mut site, socket) = Site::start(ENDLESS, &[SHOP]).await;
    let app = socket.listen(1).unwrap();
    let mut get = site.send("GET /get", "\r\n").await;
    let _get_stream = accept(&app).await;
    let mut post = site.send("POST /post", "\r\n").await;
    let (mut post_stream, _) = accept(&app).await;
    let _queued = lose_host(&app).await;

    let (second, address) = refusing_address();
    let mut requests = open(second);
    site.cluster.add("2", &App::at(address), &[SHOP], 2).await;
    assert_eq!(status(&mut get).await, "200");

    post_stream.write_all(OK).await.unwrap();
    assert_eq!(status(&mut post).await, "200");
    assert_eq!(received(&mut requests), ["/get "]);
}

#[tokio::test]
async fn a_post_fails_once_its_silent_host_is_declared_lost() {
    let (mut site, socket) = Site::start(ENDLESS, &[SHOP]).await;
    let app = socket.listen(1).unwrap();
    let mut post = site.send("POST /post", "\r\n").await;
    let _stream = accept(&app).await;
    let _queued = lose_host(&app).await;

    site.kill_first_instance().await;
    let mut requests = open(site.add_instance("2", &[SHOP]).await);

    assert_eq!(status(&mut post).await, "502");
    assert!(received(&mut requests).is_empty());
}

#[tokio::test]
async fn a_slow_request_survives_if_only_the_agent_is_lost() {
    let (mut site, socket) = Site::start(ENDLESS, &[SHOP]).await;
    let app = socket.listen(16).unwrap();
    let mut client = site.send("GET /slow", "\r\n").await;
    let (mut stream, _) = accept(&app).await;
    site.kill_first_instance().await;
    let mut requests = open(site.add_instance("2", &[SHOP]).await);

    // Two probes, which the host answers.
    for _ in 0..2 {
        app.accept().await.unwrap();
    }
    stream.write_all(OK).await.unwrap();

    assert_eq!(status(&mut client).await, "200");
    assert!(received(&mut requests).is_empty());
}

#[tokio::test]
async fn a_stand_in_gets_only_reads_and_other_requests_wait() {
    let (mut site, _lost) = Site::start(ENDLESS, &[SHOP]).await;
    site.kill_first_instance().await;
    let mut post = site.send("POST /post", "\r\n").await;
    let _websocket = site.send("GET /socket", "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n").await;
    let mut get = site.send("GET /get", "\r\n").await;
    site.until_waiting(3).await;

    let (socket, address) = refusing_address();
    let mut stand_in = open(socket);
    add_stand_in(&mut site, address).await;
    assert_eq!(status(&mut get).await, "200");
    site.until_waiting(2).await;

    let _requests = open(site.add_instance("2", &[SHOP]).await);
    assert_eq!(status(&mut post).await, "200");
    assert_eq!(status(&mut site.send("GET /later", "\r\n").await).await, "200");
    assert_eq!(received(&mut stand_in), ["/get "]);
}

#[tokio::test]
async fn requests_wait_anew_for_the_instance_that_follows_a_stand_in() {
    let (mut site, _lost) = Site::start(Duration::from_secs(2), &[SHOP]).await;
    site.kill_first_instance().await;
    let (socket, address) = refusing_address();
    let _stand_in = open(socket);
    add_stand_in(&mut site, address).await;
    assert_eq!(status(&mut site.send("POST /", "\r\n").await).await, "503");

    let replacement = site.add_instance("2", &[SHOP]).await;
    let mut get = site.send("GET /", "\r\n").await;
    site.until_waiting(1).await;

    let _requests = open(replacement);
    assert_eq!(status(&mut get).await, "200");
}

#[tokio::test]
async fn a_get_from_a_lost_host_waits_for_a_stand_in_that_starts_slowly() {
    let (mut site, socket) = Site::start(ENDLESS, &[SHOP]).await;
    let app = socket.listen(1).unwrap();
    let mut get = site.send("GET /", "\r\n").await;
    let _stream = accept(&app).await;
    let _queued = lose_host(&app).await;

    let (socket, address) = refusing_address();
    site.cluster.add("2", &App::at(address), &[SHOP], 2).await;
    site.until_waiting(1).await;

    let _requests = open(socket);
    assert_eq!(status(&mut get).await, "200");
}

//! 10,000 clients of a dead app cost the gateway a bounded amount of memory, and don't hold up another app.

use std::fs;

use integration::client::{Request, post};
use integration::process::pdeathsig_command;
use integration::third_party::{ThirdPartyClient, script};
use integration::{Cluster, Gateway, Marathon, Network, OrFail, eventually, needs};
use serde_json::json;

/// Clients that upload 16 MiB over HTTP/2, that post 60 kB over HTTP/2, and that get a page over HTTP/1.
const UPLOADS: usize = 500;
const FORMS: usize = 1_000;
const GETS: usize = 8_500;
/// The limits in docs/reference/limits.md.
const MAX_WAITING: usize = 1_000;
const MAX_WAITING_UPLOADS: usize = 100;
const MAX_MEMORY_MIB: u64 = 768;
/// Responds once it has read the whole body.
const SERVER: &str = r#"require("http").createServer((request, response) =>
  request.resume().on("end", () => response.end("hello"))
).listen(process.env.PORT0, process.env.HOST, 4096)"#;

/// Starts an app whose port stays closed until the shell condition holds.
fn start_app(marathon: &Marathon, id: &str, condition: &str) {
    let app = json!({
        "id": id, "cmd": format!("until {condition}; do sleep 0.1; done; exec node -e '{SERVER}'"),
        "cpus": 0.5, "mem": 384, "portDefinitions": [{"port": 0}],
        "labels": {format!("traefik.http.routers.{id}.rule"): format!("Host(`{id}.example`)")},
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    marathon.wait_running(id, 1);
}

/// The most memory that the gateway has had so far.
fn peak_memory_mib(gateway: &Gateway) -> u64 {
    let status =
        fs::read_to_string(format!("/proc/{}/status", gateway.pid())).or_fail("the gateway's status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).or_fail("VmHWM");
    line.trim_end_matches("kB").trim().parse::<u64>().or_fail(line) >> 10
}

fn count_responses(crowd: &ThirdPartyClient, statuses: &[u16]) -> usize {
    let events = crowd.events.iter();
    events.filter(|event| statuses.iter().any(|status| event["status"] == *status)).count()
}

/// Waits until this many clients in all have had a response or an error.
fn wait_for_responses(crowd: &mut ThirdPartyClient, total: usize) {
    for _ in crowd.events.iter().filter(|event| event["event"] == "response").count()..total {
        crowd.wait_for_event("response");
    }
}

#[test]
#[ignore = "needs root"]
fn ten_thousand_clients_of_a_dead_app_use_bounded_memory_and_block_no_other_app() {
    needs!("ip", "nft", "nsenter", "unshare", "node");
    // The clients would take a third of the machine's ephemeral ports from other tests.
    let _network = Network::with_hosts(1);
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    // No request may reach its deadline, however slow the machine is.
    let gateway = Gateway::start(&cluster, &marathon, &["--ingress_wait=5mins".to_owned()]);
    let ingress = gateway.ingress_addresses()[0];
    let revival = cluster.path("revival");
    start_app(&marathon, "dead", &format!("test -e {}", revival.display()));
    start_app(&marathon, "other", "true");
    let other = Request::new("GET", "/").header("Host", "other.example");
    eventually("the other app responds", || other.send(ingress).ok().filter(|reply| reply.body == b"hello"));

    let mut node = pdeathsig_command("node");
    node.arg(script("js/crowd.js")).arg(ingress.ip().to_string()).arg(ingress.port().to_string());
    let mut crowd = ThirdPartyClient::start(node.arg("dead.example"), &cluster);
    println!("before the clients: {} MiB", peak_memory_mib(&gateway));

    // The most expensive requests come first, so that they get the places.
    let mut clients = 0;
    for (kind, count, places) in
        [("upload", UPLOADS, MAX_WAITING_UPLOADS), ("form", FORMS, MAX_WAITING), ("get", GETS, MAX_WAITING)]
    {
        crowd.send_command(json!({"kind": kind, "count": count}));
        other.send(ingress).or_fail("the other app").expect(200);
        crowd.wait_for_event("sent");
        clients += count;
        wait_for_responses(&mut crowd, clients - places);
        other.send(ingress).or_fail("the other app").expect(200);
        println!("with {clients} clients: {} MiB", peak_memory_mib(&gateway));
    }

    // Their success shows that these requests were still waiting while the other app was served.
    fs::write(&revival, "").or_fail(revival.display());
    wait_for_responses(&mut crowd, clients);
    assert_eq!(count_responses(&crowd, &[200]), MAX_WAITING);
    assert_eq!(count_responses(&crowd, &[502, 503]), clients - MAX_WAITING);

    let peak = peak_memory_mib(&gateway);
    println!("after the app's start: {peak} MiB");
    assert!(peak <= MAX_MEMORY_MIB, "the gateway used {peak} MiB");
}

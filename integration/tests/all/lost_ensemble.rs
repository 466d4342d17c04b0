//! Agents and commands that can't learn from the ensemble which master leads: they find the leader another way, or stay
//! connected to it. And masters whose records the ensemble has lost.

use std::fs;

use integration::client::Request;
use integration::proxy::Proxy;
use integration::{Masters, Options, eventually, needs};

#[test]
#[ignore = "needs root"]
fn an_agent_with_the_address_of_a_standby_master_finds_the_leader() {
    needs!("java");
    let mut masters = Masters::start(2, &[]);
    let leader = masters.leader();
    let standby = masters.address(1 - leader);
    let redirects = || Request::new("GET", "/state").send(standby).is_ok_and(|reply| reply.status == 307);
    eventually("the leader is known to the other", || redirects().then_some(()));
    let options = Options {
        agent_master: Some(standby),
        leader_address: Some(masters.address(leader)),
        ..Options::default()
    };
    let mut cluster = integration::Cluster::empty(options);
    cluster.start_agent();
    let id = cluster.agent_id();
    // The master that the agent was given becomes the leader.
    masters.kill(leader);
    cluster.options().leader_address = Some(standby);
    assert_eq!(cluster.agent_id(), id);
}

#[test]
#[ignore = "needs root"]
fn an_agent_that_loses_the_ensemble_stays_with_the_leader() {
    needs!("java");
    let masters = Masters::start(1, &[]);
    let url = masters.url();
    let (hosts, path) = url.trim_start_matches("zk://").split_once('/').unwrap();
    let proxies: Vec<Proxy> = hosts.split(',').map(|host| Proxy::to(host.parse().unwrap())).collect();
    let addresses: Vec<String> = proxies.iter().map(|proxy| proxy.address().to_string()).collect();
    let detection_url = format!("zk://{}/{path}", addresses.join(","));
    let options = Options { master_flag: Some(detection_url), ..Options::default() }
        .agent("--zk_session_timeout=1secs");
    let mut cluster =
        integration::Cluster::empty(Options { leader_address: Some(masters.address(0)), ..options });
    cluster.start_agent();
    let id = cluster.agent_id();
    proxies.iter().for_each(Proxy::stall);
    let log = cluster.path("agent.log");
    let read_log = || fs::read_to_string(&log).unwrap_or_default();
    eventually("the agent knows no leader any more", || {
        read_log().contains("no leading master is known").then_some(())
    });
    // Running tasks continue, and new ones are accepted.
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| integration::task::task("new", offer, integration::task::program(&["true"])));
    assert_eq!(scheduler.wait_for_end("new")["state"], "TASK_FINISHED");
    assert_eq!(cluster.agent_id(), id);
    assert_eq!(read_log().matches("connected to the master").count(), 1, "{}", read_log());
    assert!(!read_log().contains("lost the connection to the master"), "{}", read_log());
}

#[test]
#[ignore = "needs root"]
fn a_restarted_master_refuses_an_ensemble_without_its_registry() {
    needs!("java");
    let dir = tempfile::tempdir().unwrap();
    let mut masters = Masters::start(1, &[&format!("--work_dir={}", dir.path().display())]);
    eventually("the registry is remembered", || dir.path().join("registry.seen").exists().then_some(()));
    masters.kill(0);
    let url = masters.url();
    let (_, path) = url.trim_start_matches("zk://").split_once('/').unwrap();
    masters.ensemble.with_client(|client| client.remove(&format!("/{path}/tepui_registry"))).unwrap();
    masters.resume(0);
    eventually("the master names the remedy", || {
        let reply = Request::new("GET", "/state").send(masters.address(0)).ok()?;
        (reply.status == 503 && reply.text().contains("--accept_empty_store")).then_some(())
    });
}

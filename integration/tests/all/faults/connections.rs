//! Slow or stalled connections between processes, and connections that are cut in the middle of a message.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use integration::images::{Layer, busybox};
use integration::leftovers::descriptors;
use integration::task::{shell, task};
use integration::{Cluster, Options, Proxy, Registry, eventually, needs, within};
use serde_json::json;

use super::{active, assert_no_panic, assert_works, wait_for_running};

/// An agent that reaches its master through a proxy. Both give up the other after a few seconds.
fn start_with_proxy() -> (Cluster, Proxy) {
    let options = Options::default().short_ping_timeout();
    let mut cluster = Cluster::empty(options);
    cluster.start_master();
    let proxy = Proxy::to(cluster.master());
    cluster.options().agent_master = Some(proxy.address());
    cluster.start_agent();
    cluster.agent_id();
    (cluster, proxy)
}

/// How often the agent reregistered with the master.
fn count_reregistrations(cluster: &Cluster) -> usize {
    let log = std::fs::read_to_string(cluster.path("master.log")).unwrap_or_default();
    log.matches("agent re-registered").count() + log.matches("agent reregistered").count()
}

#[test]
#[ignore = "needs root"]
fn tasks_survive_a_stalled_master_link() {
    needs!();
    let (mut cluster, proxy) = start_with_proxy();
    let agent = cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("survives", offer, shell("exec sleep 1000")));
    scheduler.wait_for("survives", "TASK_RUNNING");
    scheduler.start(|offer| task("ends-meanwhile", offer, shell("sleep 1; exit 5")));
    scheduler.wait_for("ends-meanwhile", "TASK_RUNNING");
    let open = descriptors(cluster.agent_process().pid());
    proxy.stall();
    scheduler.wait_for("survives", "TASK_UNREACHABLE");
    // Both still serve other clients.
    assert_eq!(cluster.state("/slaves")["slaves"], json!([]));
    assert!(cluster.agent_state("/state")["frameworks"].is_array());
    proxy.release();
    scheduler.wait_for("survives", "TASK_RUNNING");
    let end = scheduler.wait_for_end("ends-meanwhile");
    assert_eq!(
        (end["state"].as_str(), scheduler.count_ends("ends-meanwhile")),
        (Some("TASK_FAILED"), 1),
        "{end}"
    );
    assert_eq!(cluster.agent_id(), agent);
    assert_works(&mut scheduler, "after");
    // The stalled connection stays stalled, but new ones work: the agent makes a new one.
    let before = count_reregistrations(&cluster);
    proxy.stall_open();
    eventually("the agent comes back", || (count_reregistrations(&cluster) > before).then_some(()));
    assert_works(&mut scheduler, "on-new-connection");
    scheduler.kill("survives");
    assert_eq!(scheduler.wait_for_end("survives")["state"], "TASK_KILLED");
    eventually("descriptors are closed", || {
        (descriptors(cluster.agent_process().pid()) <= open + 3).then_some(())
    });
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn agent_recovers_from_a_link_cut_at_any_byte() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    cluster.start_master();
    let proxy = Proxy::to(cluster.master());
    cluster.options().agent_master = Some(proxy.address());
    cluster.start_agent();
    let agent = cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    for (number, bytes) in [1, 40, 200, 350, 700, 1200].into_iter().enumerate() {
        let id = format!("task-{number}");
        let before = count_reregistrations(&cluster);
        proxy.cut_after(bytes);
        scheduler.start(|offer| task(&id, offer, shell("exit 3")));
        // If the launch was cut off, the task never existed. Otherwise it ends normally.
        let end = scheduler.wait_for_end(&id);
        let state = end["state"].as_str().unwrap();
        assert!(["TASK_FAILED", "TASK_DROPPED"].contains(&state), "{end}");
        assert!(scheduler.count_ends(&id) <= 1, "{:?}", scheduler.states(&id));
        // The messages may have been shorter than the limit, so the connection is cut in any case.
        proxy.cut();
        eventually("the agent comes back", || (count_reregistrations(&cluster) > before).then_some(()));
    }
    proxy.cut_after(u64::MAX);
    assert_eq!(cluster.agent_id(), agent);
    // The last cut may still rescind an offer.
    let mut probes = 0;
    eventually("a launch gets through", || {
        probes += 1;
        let end = super::run_to_end(&mut scheduler, &format!("probe-{probes}"), "true");
        (end["state"] != "TASK_DROPPED").then_some(())
    });
    assert_works(&mut scheduler, "after");
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn tasks_finish_over_a_slow_master_link() {
    needs!();
    let (cluster, proxy) = start_with_proxy();
    let mut scheduler = cluster.scheduler();
    proxy.slow_down(1800);
    let before = proxy.passed();
    let offer = scheduler.offer();
    let ids: Vec<String> = (0..8).map(|number| format!("task-{number}")).collect();
    scheduler.launch(&offer, ids.iter().map(|id| task(id, &offer, shell("exit 0"))).collect());
    for id in &ids {
        assert_eq!(scheduler.wait_for_end(id)["state"], "TASK_FINISHED");
    }
    assert!(proxy.passed() > before + 1000);
    assert_eq!(active(&cluster), Some(1));
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn scheduler_gets_all_updates_over_an_unreliable_connection() {
    needs!();
    let cluster = Cluster::start();
    let proxy = Proxy::to(cluster.master());
    let master = format!("--master={}", proxy.address());
    for bytes in [300, 1100, 2500] {
        let go = cluster.path(&format!("go-{bytes}"));
        let command = format!("until test -e {}; do sleep 0.02; done; echo done; exit 3", go.display());
        proxy.cut_after(bytes);
        let run = cluster.tepui(&["run", &master, "--command", &command]);
        wait_for_running(&cluster);
        // The connection is cut once more while the command waits.
        proxy.cut();
        std::fs::write(&go, "").unwrap();
        let result = run.wait().expect(3);
        assert!(result.stdout.contains("done"), "{result:?}");
    }
    // Updates from a time without connection are delivered afterwards, all of them and once.
    let mut scheduler = integration::Scheduler::subscribe(proxy.address(), integration::task::framework());
    scheduler.start_and_suppress(|offer| task("silent", offer, shell("sleep 1; exit 4")));
    scheduler.wait_for("silent", "TASK_RUNNING");
    proxy.stall();
    let mut other = cluster.scheduler();
    assert_works(&mut other, "other");
    proxy.release();
    assert_eq!(scheduler.wait_for_end("silent")["state"], "TASK_FAILED");
    assert_eq!(scheduler.count_ends("silent"), 1);
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn incomplete_requests_dont_delay_other_clients() {
    needs!();
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let master = cluster.master_process().pid();
    // By identity, since a descriptor that is open now may close at any time.
    let open = || -> BTreeSet<_> {
        let entries = std::fs::read_dir(format!("/proc/{master}/fd")).unwrap().flatten();
        entries.filter_map(|entry| std::fs::read_link(entry.path()).ok()).collect()
    };
    let before = open();
    let added = || open().difference(&before).count();
    let sockets: Vec<TcpStream> = (0..100)
        .map(|number| {
            let mut socket = TcpStream::connect(cluster.master()).unwrap();
            // Half of the requests have no content length.
            let length =
                if number % 2 == 0 { "Content-Length: 4000000" } else { "Transfer-Encoding: chunked" };
            let head = "POST /api/v1/scheduler HTTP/1.1\r\nHost: x\r\nContent-Type: application/json";
            let first = if number % 2 == 0 { "{" } else { "1\r\n{\r\n" };
            socket.write_all(format!("{head}\r\n{length}\r\n\r\n{first}").as_bytes()).unwrap();
            socket
        })
        .collect();
    eventually("the master has them all", || (added() >= 100).then_some(()));
    // A large call of a client that sends all of it: a reconciliation of many tasks. The master waits a minute for the
    // incomplete requests, so a call that is queued behind them times out.
    let tasks: Vec<_> =
        (0..4000).map(|n| json!({"task_id": {"value": format!("unknown-{n:060}")}})).collect();
    scheduler.send(json!({"type": "RECONCILE", "reconcile": {"tasks": tasks}}));
    assert_works(&mut scheduler, "meanwhile");
    // The server forgets these clients, however they disconnect.
    for (number, mut socket) in sockets.into_iter().enumerate() {
        if number % 3 == 0 {
            socket.shutdown(std::net::Shutdown::Write).unwrap();
            // The client gets either a response or the end of the connection.
            let _ = socket.read(&mut [0; 100]);
        }
    }
    eventually("their connections are closed", || (added() <= 10).then_some(()));
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn pull_over_an_unreliable_connection_resumes_or_fails_cleanly() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let noise: Vec<u8> =
        (0..3_000_000_u64).map(|n| (n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as u8).collect();
    let image = registry.push("image", &busybox().layer(Layer::new().file("noise", &noise))).name;
    let proxy = Proxy::to(registry.address());
    let name = image.replace(&registry.address().to_string(), &proxy.address().to_string());
    let cluster = Cluster::start();
    let before = cluster.inventory();
    // The connection is cut again and again at all stages: later attempts fetch the missing parts, or the failure is
    // reported.
    let mut failed = 0;
    for bytes in [1, 500, 1500, 3000, 100_000, 1_500_000, 2_500_000] {
        proxy.cut_after(bytes);
        let store = cluster.path(&format!("store-{bytes}"));
        let result = cluster.tepui(&["image", "pull", &name, &format!("--store={}", store.display())]).wait();
        assert!(!result.stderr.contains("panicked"), "{result:?}");
        if result.code != 0 {
            failed += 1;
            assert!(result.stderr.contains(&proxy.address().to_string()), "{result:?}");
        }
        proxy.cut_after(u64::MAX);
        cluster.tepui(&["image", "pull", &name, &format!("--store={}", store.display())]).wait().expect(0);
        cluster.tepui(&["image", "verify", &format!("--store={}", store.display())]).wait().expect(0);
    }
    println!("{failed} pulls failed");
    // A task that waits for a stalled pull can be killed, and doesn't block others.
    let mut scheduler = cluster.scheduler();
    proxy.stall();
    scheduler.start(|offer| integration::task::task_in("silent", offer, shell("true"), &name));
    assert_works(&mut scheduler, "meanwhile");
    scheduler.kill("silent");
    assert_eq!(scheduler.wait_for_end("silent")["state"], "TASK_KILLED");
    // This frees resources that the last task needs.
    scheduler.send(json!({"type": "TEARDOWN"}));
    cluster.assert_nothing_left(&before);
    // A slow pull still succeeds.
    proxy.release();
    proxy.slow_down(2_000_000);
    cluster.run(&["--image", &name, "--", "true"]).expect(0);
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn agent_reconnects_if_the_link_stalls_before_the_first_message() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    cluster.start_master();
    let proxy = Proxy::to(cluster.master());
    proxy.stall_next();
    cluster.options().agent_master = Some(proxy.address());
    cluster.start_agent();
    // Neither side knows the other's timeout yet, so their own limits end the connection.
    within(Duration::from_secs(70), "the agent makes another connection", || {
        (proxy.accepted() > 1).then_some(())
    });
    cluster.agent_id();
    assert_works(&mut cluster.scheduler(), "after");
    assert_no_panic(&cluster);
}

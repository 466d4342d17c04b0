//! Many drivers at once, and drivers that leave early, don't read, or send nonsense.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration::health::{assert_healthy, memory, wait_fds_closed};
use integration::leftovers::descriptors;
use integration::libmesos::Driver;
use integration::{Cluster, OrFail, needs};
use model::random::SeededRng;
use serde_json::{Value, json};

use super::executors::launch;
use super::raw::{CALL, RawDriver, bytes, call, contains, id};
use super::wait_for_frameworks;

fn kill(framework: &str, task: &str) -> Vec<u8> {
    call(&json!({"type": "KILL", "framework_id": {"value": framework}, "kill": {"task_id": {"value": task}}}))
}

#[test]
#[ignore = "needs root"]
fn all_messages_of_a_closed_connection_are_handled_in_order() {
    needs!();
    let cluster = Cluster::start();
    let (mut driver, framework) = RawDriver::subscribed(cluster.master());
    let kills =
        (0..200).flat_map(|number| driver.request(CALL, &kill(&framework, &format!("task-{number}."))));
    drop(driver.send_from([127, 0, 0, 1], &kills.collect::<Vec<u8>>()));
    for number in 0..200 {
        assert!(contains(&driver.receive().1, &format!("task-{number}.")), "{number}");
    }
    // The process ends right after TEARDOWN, which must count although the master sees the end of its link first.
    let teardown = call(&json!({"type": "TEARDOWN", "framework_id": {"value": framework}}));
    let mut connection = driver.send_from([127, 0, 0, 1], &driver.request(CALL, &kill(&framework, "t")));
    driver.receive();
    driver.link = None;
    connection.write_all(&driver.request(CALL, &teardown)).or_fail("sending");
    drop(connection);
    wait_for_frameworks(&cluster, 0);
}

#[test]
#[ignore = "needs root"]
fn a_driver_that_subscribes_again_keeps_its_framework() {
    needs!();
    let cluster = Cluster::start();
    let mut driver = RawDriver::new("scheduler-1", cluster.master(), "master");
    // Without a failover timeout, the loss of a stream would remove the framework.
    let info = json!({"user": "root", "name": "raw", "id": {"value": "F"}});
    let subscribe = call(
        &json!({"type": "SUBSCRIBE", "framework_id": {"value": "F"}, "subscribe": {"framework_info": info}}),
    );
    for expected in [&["FrameworkRegistered"][..], &["RescindResourceOffer", "FrameworkReregistered"]] {
        driver.send(CALL, &subscribe);
        for name in expected.iter().chain(&["ResourceOffers"]) {
            assert_eq!(driver.receive().0, format!("{name}Message"));
        }
    }
    // Without `force`, another driver doesn't take it over.
    let mut other = RawDriver::new("scheduler-2", cluster.master(), "master");
    other.send(CALL, &subscribe);
    assert!(contains(&other.receive().1, "Framework failed over"));
    driver.send(CALL, &kill("F", "t"));
    assert_eq!(driver.receive().0, "StatusUpdateMessage");
}

/// Valid messages of both kinds of drivers.
fn valid_messages(driver: &RawDriver, framework: &str) -> Vec<(String, Vec<u8>)> {
    let value = |value: &str| json!({"value": value});
    let info = json!({"user": "root", "name": "fuzzed", "id": value("fuzzed")});
    let calls = [
        ("subscribe", json!({"framework_info": info})),
        ("update_framework", json!({"framework_info": info})),
        ("accept", json!({"offer_ids": [value("o")], "operations": [{"type": "LAUNCH", "launch": {}}]})),
        ("decline", json!({"offer_ids": [value("o")], "filters": {"refuse_seconds": 1}})),
        ("kill", json!({"task_id": value("t")})),
        (
            "acknowledge",
            json!({"task_id": value("t"), "agent_id": value("a"), "uuid": "AAECAwQFRgeICQoLDA0ODw=="}),
        ),
        ("reconcile", json!({"tasks": [{"task_id": value("t")}]})),
        ("message", json!({"agent_id": value("a"), "executor_id": value("x"), "data": "aGk="})),
        ("revive", json!({})),
    ];
    let call_message = |(name, fields): (&str, Value)| {
        (
            CALL.to_owned(),
            call(&json!({"type": name.to_uppercase(), "framework_id": value("fuzzed"), name: fields})),
        )
    };
    let (framework, executor) = (id(framework), id("x"));
    let status = [bytes(1, &id("t")), vec![2 << 3, 3]].concat();
    let update =
        [bytes(1, &framework), bytes(2, &executor), bytes(4, &status), bytes(6, &[0x80; 16])].concat();
    let data = [bytes(1, &id("a")), bytes(2, &framework), bytes(3, &executor), bytes(4, b"exit 1")].concat();
    let internal = [
        ("DeactivateFramework", bytes(1, &id("fuzzed"))),
        ("FrameworkToExecutor", data.clone()),
        ("Authenticate", id(&driver.pid)),
        ("AuthenticationStart", id("CRAM-MD5")),
        ("AuthenticationStep", id("fw 00")),
        ("RegisterExecutor", [bytes(1, &framework), bytes(2, &executor)].concat()),
        ("ReregisterExecutor", [bytes(1, &executor), bytes(2, &framework), bytes(4, &update)].concat()),
        ("StatusUpdate", bytes(1, &update)),
        ("ExecutorToFramework", data),
    ];
    let internal = internal.map(|(name, body)| (format!("mesos.internal.{name}Message"), body));
    calls.map(call_message).into_iter().chain(internal).collect()
}

#[test]
#[ignore = "needs root"]
fn mutated_messages_do_not_affect_other_frameworks() {
    needs!("python3");
    let mut cluster = Cluster::start();
    let mut scheduler = launch(&cluster, "sleep 100", &Value::Null);
    scheduler.wait_for_running("t");
    let drivers = [(cluster.master(), "master"), (cluster.agent(), "slave(1)")]
        .map(|(server, receiver)| RawDriver::new("fuzzer", server, receiver));
    let valid = valid_messages(&drivers[0], scheduler.id());
    let mut random = SeededRng::new(1);
    let mut below = |bound: usize| usize::try_from(random.below(bound as u64)).or_fail("a number");
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // Links stay open for a moment, so that calls find a subscription, or have just lost it.
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                drivers.iter().for_each(|driver| _ = driver.drop_connections());
                std::thread::park_timeout(Duration::from_millis(2));
            }
        });
        let statuses: Vec<u16> = (0..1500)
            .map(|_| {
                let (mut name, mut body) = valid[below(valid.len())].clone();
                let at = below(body.len());
                match below(6) {
                    0 => body[at] = u8::try_from(below(256)).or_fail("a byte"),
                    1 => body.truncate(at),
                    2 => body.extend(&valid[below(valid.len())].1),
                    3 => name.clone_from(&valid[below(valid.len())].0),
                    _ => {}
                }
                drivers[below(2)].send(&name, &body).status
            })
            .collect();
        is_done.store(true, Ordering::Relaxed);
        assert!(statuses.iter().all(|status| *status == 202), "{statuses:?}");
    });
    assert_healthy(&mut cluster);
    let logs = cluster.master_process().log() + &cluster.agent_process().log();
    assert!(!logs.contains("panicked") && logs.matches("libmesos at").count() <= 60, "{logs}");
    scheduler.kill("t");
    assert_eq!(scheduler.wait_for_end("t")["state"], "TASK_KILLED");
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root, libmesos"]
    fn two_hundred_drivers_are_unaffected_by_stalled_or_lost_ones() {
        needs!();
        let mut cluster = Cluster::start();
        let (master, pid) = (cluster.master(), cluster.master_process().pid());
        let (open, used) = (descriptors(pid), memory(pid));
        let mut all: Vec<Driver> = [50, 50, 50, 50, 1].map(|count| Driver::many(master, count)).into();
        all.iter_mut().for_each(|drivers| drop(drivers.wait_for("registered")));
        wait_for_frameworks(&cluster, 201);
        assert!(memory(pid) < used + 60, "{} MB, before {used} MB", memory(pid));
        drop(all.pop());
        wait_for_frameworks(&cluster, 200);

        let (mut deaf, framework) = RawDriver::subscribed(master);
        let tasks: Vec<Value> =
            (0..10_000).map(|task| json!({"task_id": {"value": format!("{task:0200}")}})).collect();
        let reconcile = call(
            &json!({"type": "RECONCILE", "framework_id": {"value": framework}, "reconcile": {"tasks": tasks}}),
        );
        let mut round = 0;
        while !cluster.master_process().log().contains("stopped reading") {
            round += 1;
            assert!(round < 100 && memory(pid) < used + 400, "{} MB in round {round}", memory(pid));
            deaf.send(CALL, &reconcile);
            all.iter_mut().for_each(|drivers| drivers.send(&format!("t{round}")));
            all.iter_mut().for_each(|drivers| drop(drivers.wait_for(&format!("statusUpdate t{round}"))));
        }
        deaf.link = None;
        assert!(contains(&deaf.receive().1, "Framework disconnected"));
        let mut late = Driver::start(master, &[]);
        late.wait_for("resourceOffers");
        late.expect_states("launch true", &["FINISHED"]);
        assert!(!all.iter().flat_map(|drivers| &drivers.lines).any(|line| line.starts_with("error")));
        drop((all, late, deaf));
        wait_for_frameworks(&cluster, 1);
        wait_fds_closed(pid, open);
    }
}

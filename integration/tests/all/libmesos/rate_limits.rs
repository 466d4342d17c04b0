//! `--rate_limits` for drivers.

use std::time::{Duration, Instant};

use integration::{Cluster, Options, needs};
use serde_json::json;

use super::raw::{CALL, RawDriver, call, contains};

#[test]
#[ignore = "needs root"]
fn calls_are_throttled_and_overflow_is_an_error() {
    needs!();
    let limits = r#"--rate_limits={"aggregate_default_qps": 20, "aggregate_default_capacity": 20}"#;
    let cluster = Cluster::start_with(Options::default().master(limits));
    let (mut driver, framework) = RawDriver::subscribed(cluster.master());
    let kills = |driver: &RawDriver, count: usize| {
        let kill = |number| {
            let kill = json!({"task_id": {"value": format!("task-{number}.")}});
            driver.request(
                CALL,
                &call(&json!({"type": "KILL", "framework_id": {"value": framework}, "kill": kill})),
            )
        };
        driver.send_from([127, 0, 0, 1], &(0..count).flat_map(kill).collect::<Vec<u8>>())
    };
    let began = Instant::now();
    let _first = kills(&driver, 11);
    for number in 0..11 {
        assert!(contains(&driver.receive().1, &format!("task-{number}.")), "{number}");
    }
    assert!(began.elapsed() >= Duration::from_millis(500), "{:?}", began.elapsed());
    // Calls on this protocol are in the audit log, too.
    assert_eq!(cluster.state("/audit?q=task-5.")["entries"][0]["action"], "KILL");
    let _second = kills(&driver, 2000);
    let (name, error) =
        std::iter::repeat_with(|| driver.receive()).find(|(name, _)| name != "StatusUpdateMessage").unwrap();
    assert!(contains(&error, "Message mesos.scheduler.Call dropped: capacity(20) exceeded"), "{name}");
}

//! Tests that jobs follow their named volumes.

use chronos::logic::{Event, Time};
use model::volumes::operations::Arrival;
use model::volumes::{MapContext, Presence, VolumeRecord, VolumeUpdate};
use serde_json::json;

use crate::scheduler::Scheduler;

#[test]
fn a_writable_host_path_is_advice_before_the_first_run() {
    let mut scheduler = Scheduler::new();
    let parameters =
        ["/srv/dumps:/out", "/srv/db:/in:ro"].map(|mount| json!({"key": "volume", "value": mount}));
    let container = json!({"type": "DOCKER", "image": "db", "parameters": parameters});
    scheduler.put("dump", json!({"schedule": "R/2026-07-02T09:00:00Z/P1D", "container": container}));
    let problems = scheduler.view().problems(Time::from_millis(scheduler.now));
    let [advice] = &problems[..] else { panic!("{problems:?}") };
    assert!(advice.is_advice() && advice.cause.ends_with("host path /srv/dumps"), "{advice}");
}

#[test]
fn a_host_pin_follows_a_moved_volume_after_the_switch() {
    let mut scheduler = Scheduler::new();
    let pin = |host: &str| json!([["hostname", "EQUALS", host]]);
    let parameters = json!([{"key": "volume", "value": "data:/data"}]);
    let container = json!({"type": "DOCKER", "image": "db", "parameters": parameters});
    let schedule = "R/2026-07-02T09:00:00Z/P1D";
    scheduler.put("dump", json!({"schedule": schedule, "container": container, "constraints": pin("old")}));
    scheduler.put("other", json!({"schedule": schedule, "constraints": pin("old")}));
    let (path, agent_id, host) = ("/data".to_owned(), "a1".to_owned(), "new".to_owned());
    let record = VolumeRecord {
        path: path.clone(),
        agent_id: agent_id.clone(),
        host: host.clone(),
        state: Presence::Present,
        ..VolumeRecord::default()
    };
    let arrival = Arrival { agent_id, host, paths: vec![path.clone()], handover: None, is_final: false };
    for (is_final, host) in [(false, "old"), (true, "new")] {
        let arrivals = vec![Arrival { is_final, ..arrival.clone() }];
        let context = MapContext { arrivals, ..MapContext::default() };
        let paths = [(path.clone(), vec![record.clone()])].into();
        scheduler.step(Event::Volumes(VolumeUpdate { paths, context }.into()));
        assert_eq!(scheduler.show("dump")["constraints"], pin(host));
    }
    scheduler.fail_over();
    assert_eq!(
        ["dump", "other"].map(|job| scheduler.show(job)["constraints"].clone()),
        [pin("new"), pin("old")]
    );
}

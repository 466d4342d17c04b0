//! Tests that a replica keeps its share of the quota on the way to another agent.

use std::sync::Arc;

use marathon::logic::{CheckEvent, Event, QuotaLimit};
use model::replicas::Need;
use model::volumes::operations::Arrival;
use model::volumes::{MapContext, Presence, VolumeRecord, VolumeUpdate};
use model::{AgentId, Milli, TaskState};
use serde_json::{Value, json};

use super::fixture::{APP, Fixture, PLENTY};
use super::{crashed, database, service, with_field};
use crate::moves::drain;

const VOLUME: &str = "/shop/data";

fn stop_first_service() -> Value {
    with_field(service(1), "upgradeStrategy", json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0}))
}

/// Announces that the volume is on `a1`.
fn send_volume(fixture: &mut Fixture, arrivals: Vec<Arrival>) {
    let copy = VolumeRecord {
        path: VOLUME.to_owned(),
        agent_id: "a1".to_owned(),
        host: "a1.example.org".to_owned(),
        state: Presence::Present,
        workloads: [APP.to_owned()].into(),
        ..VolumeRecord::default()
    };
    let context = MapContext { arrivals, ..MapContext::default() };
    let update = VolumeUpdate { paths: [(VOLUME.to_owned(), vec![copy])].into(), context };
    let effects = fixture.scheduler.step(Event::Volumes(update.into()));
    fixture.answer(&effects);
}

#[test]
fn moved_replica_keeps_its_room_until_its_host_pin_follows() {
    let pin = json!([["hostname", "IS", "a0.example.org"]]);
    let mut fixture = crashed(&with_field(database(128), "constraints", pin));
    send_volume(&mut fixture, Vec::new());
    fixture.change(|replica| {
        replica.record.agent = AgentId::new("a1");
        replica.record.host = "a1.example.org".into();
    });
    assert_eq!(fixture.first().need, Some(Need::default()));

    let arrival = Arrival {
        agent_id: "a1".to_owned(),
        host: "a1.example.org".to_owned(),
        paths: vec![VOLUME.to_owned()],
        handover: None,
        is_final: true,
    };
    send_volume(&mut fixture, vec![arrival]);
    assert_eq!(fixture.offer(1, "").len(), 1);
}

#[test]
fn drained_replica_keeps_its_room_and_returns_if_its_destination_is_gone() {
    for is_offered in [true, false] {
        let (mut fixture, launches) = Fixture::running(&stop_first_service());
        let effects = drain(&mut fixture.scheduler, 0);
        fixture.answer(&effects);
        assert_eq!(fixture.killed.len(), 1);
        fixture.report(&launches[0], TaskState::Killed);
        assert_eq!(fixture.first().need, Some(Need::default()));

        if is_offered {
            assert_eq!(fixture.offer(1, PLENTY)[0].replica, launches[0].replica);
        } else {
            assert!(fixture.offer(0, "").is_empty());
            fixture.wait(10);
            assert_eq!(fixture.offer(0, "")[0].replica, launches[0].replica);
        }
    }
}

#[test]
fn drain_at_the_limit_stops_nothing_and_names_the_quota() {
    let (mut fixture, _) = Fixture::running(&stop_first_service());
    let limit = Milli::from_millis(128_000);
    let limits = [("mem".to_owned(), QuotaLimit { limit, consumed: limit })].into();
    let quotas = [(fixture.first().role.clone(), limits)].into();
    fixture.scheduler.step(Event::Check(CheckEvent::Quotas(Arc::new(quotas))));
    fixture.wait(11);
    drain(&mut fixture.scheduler, 0);

    let moves = fixture.scheduler.view().moves(fixture.scheduler.now, &AgentId::new("a0"));
    let reason = &moves.instances[0].reason;
    assert!(reason.contains("has a limit of 128 MiB of memory"), "{reason}");
}

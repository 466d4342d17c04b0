//! Tests that no mistake or failure costs a resident app its data, and that it can grow.

use marathon::api::schema::read_app;
use marathon::logic::resize::{take_room, volume_sizes};
use marathon::logic::{Adoption, Creation, Effect, Event, Launch, PathId, Request, ReservationId, Uuid};
use model::volumes::operations::{Arrival, Handover};
use model::volumes::transfers::VolumeRef;
use model::volumes::{MapContext, VolumeBlock, VolumeUpdate};
use model::{AgentId, Milli, TaskState};
use serde_json::{Value, json};

use crate::resident::{Fixture, agent, database, db, total, volume};
use crate::scheduler::{cluster, launches};

fn sized(mem: u32, size: u32) -> Value {
    let mut app = database();
    app["mem"] = mem.into();
    app["container"]["volumes"][0]["persistent"]["size"] = size.into();
    app
}

impl Fixture {
    /// Changes /db, ends its instances, and returns the new ones.
    pub fn update(&mut self, body: Value) -> Vec<Launch> {
        let effects = self.scheduler.put("/db", body);
        self.end(&effects);
        (0..2).flat_map(|_| self.run()).collect()
    }

    /// Gives the volumes of a launch to an app, and ends the instance that makes way.
    pub fn adopt(&mut self, launch: &Launch, app: &PathId) {
        let adoption = Adoption {
            app: app.clone(),
            label: launch.instance.reservation_id(&launch.id).unwrap(),
            agent: launch.instance.agent.clone(),
            role: "marathon".to_owned(),
            sizes: volume_sizes(&launch.resources),
            replaces: self.scheduler.view().displaced_reservation(app, None).unwrap(),
        };
        let (answer, effects) = self.scheduler.request(Request::AdoptVolumes(Box::new(adoption)));
        answer.unwrap();
        self.end(&effects);
    }

    fn explanation(&self) -> String {
        format!("{:?}", self.scheduler.view().explanation(self.scheduler.now, &db(), true))
    }
}

#[test]
fn orphaned_volume_can_be_assigned_to_another_app() {
    let (before, orphan) = Fixture::running(1, 1);
    let mut fixture = Fixture { agents: before.agents, ..Fixture::new(1) };
    // Another leader, whose ids differ.
    fixture.scheduler = fixture.scheduler.fail_over(std::time::Duration::ZERO);
    fixture.scheduler.put("/other", database());
    fixture.run();
    let empty = fixture.run();
    fixture.adopt(&orphan[0], &PathId::new("/other"));
    fixture.scheduler = fixture.scheduler.fail_over(std::time::Duration::ZERO);
    assert_eq!(fixture.run().iter().map(volume).collect::<Vec<_>>(), [volume(&orphan[0])]);
    let rows = fixture.scheduler.view().volumes(&PathId::new("/other"));
    let rows: Vec<_> = rows.into_iter().map(|row| (row.persistence_id, row.state.to_string())).collect();
    assert_eq!(rows, [(volume(&orphan[0]), "in use".into()), (volume(&empty[0]), "replaced".into())]);
    let reserved = fixture.agents[0].filter(model::Resource::is_dynamically_reserved);
    assert_eq!(reserved.cpus(), orphan[0].resources.cpus(), "the replaced volume keeps only its disk");
}

#[test]
fn restoring_a_pre_launch_backup_releases_no_reservation() {
    let mut fixture = Fixture::new(1);
    fixture.scheduler.put("/db", database());
    fixture.run();
    // No offer has the volume, because a task that the backup lacks uses it.
    fixture.scheduler = fixture.scheduler.fail_over(std::time::Duration::ZERO);
    fixture.scheduler.wait(100);
    let id = fixture.agents[0].iter().find_map(model::Resource::volume_id).unwrap().to_owned();
    assert_eq!(fixture.run().iter().map(volume).collect::<Vec<_>>(), [id]);
}

#[test]
fn restored_volumes_are_unused_until_adopted() {
    let (mut fixture, launched) = Fixture::running(2, 1);
    let other = 1 - agent(&launched[0]);
    let id = ReservationId { app: db(), uuid: Uuid::from_bytes([7; 16]) };
    let creation =
        Creation { id: id.clone(), agent: fixture.scheduler.one_offer(other, "").agent, roots: [].into() };
    fixture.scheduler.request(Request::CreateVolumes(Box::new(creation))).0.unwrap();
    assert!(fixture.update(json!({"instances": 1})).is_empty());
    assert_eq!(
        fixture.agents[other].iter().find_map(model::Resource::volume_id),
        Some(&*id.volume_id("data"))
    );
    assert_eq!(fixture.states(), ["in use", "replaced"]);
}

#[test]
fn offers_are_wanted_until_one_has_shown_a_restored_volume() {
    let (mut fixture, launched) = Fixture::running(2, 1);
    let other = 1 - agent(&launched[0]);
    fixture.scheduler.wait(100);
    let id = ReservationId { app: db(), uuid: Uuid::from_bytes([7; 16]) };
    let creation = Creation { id, agent: fixture.scheduler.one_offer(other, "").agent, roots: [].into() };
    fixture.scheduler.request(Request::CreateVolumes(Box::new(creation))).0.unwrap();
    // The first offer is for the operations, and the second has their result.
    for is_last in [false, true] {
        let mut effects = fixture.offer(&[other]);
        effects.extend(fixture.scheduler.wait(10));
        assert_eq!(effects.iter().any(|effect| matches!(effect, Effect::Suppress)), is_last, "{effects:?}");
    }
}

#[test]
fn an_app_returns_to_a_replaced_volume_only_on_request() {
    let (mut fixture, stale) = Fixture::running(2, 1);
    let other = 1 - agent(&stale[0]);
    fixture.scheduler.report(&stale[0].id, TaskState::GoneByOperator);
    fixture.offer(&[other]);
    let current = launches(&fixture.offer(&[other]));
    fixture.scheduler.report(&current[0].id, TaskState::Running);
    // The host is offered again only when the app needs offers.
    assert_eq!(volume(&fixture.update(json!({"cmd": "serve again"}))[0]), volume(&current[0]));
    fixture.update(json!({"instances": 0}));
    let both = fixture.update(json!({"instances": 2}));
    assert!(both.len() == 2 && both.iter().all(|launch| volume(launch) != volume(&stale[0])));
    fixture.update(json!({"instances": 0}));
    fixture.adopt(&stale[0], &db());
    assert_eq!(volume(&fixture.update(json!({"instances": 1}))[0]), volume(&stale[0]));
}

#[test]
fn a_rollback_suspends_a_new_app_with_data() {
    let mut fixture = Fixture::new(1);
    fixture.scheduler.put("/db", database());
    fixture.run();
    assert_eq!(launches(&fixture.offer(&[0])).len(), 1);
    let deployment = *fixture.scheduler.view().deployments.keys().next().unwrap();
    let (_, effects) = fixture.scheduler.request(Request::RollBack(deployment, Default::default()));
    fixture.end(&effects);
    fixture.run();
    assert!(!fixture.scheduler.is_deploying() && fixture.scheduler.view().app(&db()).is_some());
    assert_eq!(fixture.states(), ["kept"]);
}

#[test]
fn reservation_is_resized_with_the_app_definition() {
    let (mut fixture, first) = Fixture::running(1, 1);
    let mut larger = sized(1000, 300);
    larger["requirePorts"] = true.into();
    larger["portDefinitions"] = json!([{"port": 31_005}]);
    // A volume keeps its size in a rollback.
    let earlier = json!({"version": first[0].instance.config});
    for (body, mem) in [(larger, 1000), (earlier, 128)] {
        let launch = fixture.update(body).remove(0);
        assert_eq!(volume(&launch), volume(&first[0]));
        assert_eq!(launch.instance.ports, [31_005]);
        assert_eq!(launch.resources, fixture.agents[0].filter(model::Resource::is_dynamically_reserved));
        assert_eq!(launch.resources.mem(), Milli::from_millis(mem * 1000));
        assert_eq!(fixture.scheduler.view().volumes(&db())[0].size, 300.0);
    }
}

#[test]
fn an_instance_runs_although_its_volume_failed_to_grow() {
    let (mut fixture, first) = Fixture::running(1, 1);
    fixture.applies = false;
    assert_eq!(fixture.update(sized(128, 300))[0].resources, first[0].resources);
    assert_eq!(fixture.scheduler.view().volumes(&db())[0].size, 100.0);
}

#[test]
fn growing_a_volume_needs_only_the_additional_disk() {
    let (fixture, first) = Fixture::running(1, 1);
    let mut ports = database();
    ports["requirePorts"] = true.into();
    ports["portDefinitions"] = json!([{"port": 80}]);
    for (mut body, expected) in [
        (sized(4001, 100), Some("it needs 3873 more MiB of memory, and 3872 are free")),
        (sized(4000, 4000), None),
        (sized(128, 4001), Some("it needs 3901 more MiB of disk, and 3900 are free")),
        (ports, Some("its host ports are in use there, or are not among the agent's ports")),
    ] {
        body["id"] = "/db".into();
        let spec = read_app(&body, &PathId::root(), &cluster()).unwrap().spec;
        let room = take_room(&spec, &first[0].resources, &mut fixture.agents[0].unreserved());
        assert_eq!(room.err().map(|why| why.to_string()).as_deref(), expected);
    }
}

#[test]
fn a_wipe_is_advised_only_when_the_volumes_are_gone() {
    let (mut fixture, launched) = Fixture::running(1, 1);
    fixture.scheduler.report(&launched[0].id, TaskState::Killed);
    assert!(fixture.explanation().contains("starts as soon as"), "{}", fixture.explanation());
    assert!(!fixture.explanation().contains("wipe"));
    fixture.scheduler.wait(100);
    assert!(fixture.explanation().contains("may be down") && !fixture.explanation().contains("wipe"));
    assert!(fixture.scheduler.view().problems(fixture.scheduler.now)[0].cause.contains("agents reactivate"));
    // The host is back with an empty work directory.
    fixture.scheduler.step(Event::AgentLost(AgentId::new("a0")));
    let mut offer = fixture.scheduler.one_offer(7, "");
    offer.resources = total();
    std::sync::Arc::make_mut(&mut offer.agent).host.clone_from(&launched[0].instance.agent.host);
    fixture.scheduler.step(Event::Offers(vec![offer]));
    assert!(fixture.explanation().contains("was replaced") && fixture.explanation().contains("app wipe"));
}

fn send_context(fixture: &mut Fixture, context: MapContext) {
    fixture.scheduler.step(Event::Volumes(VolumeUpdate { context, ..VolumeUpdate::default() }.into()));
}

#[test]
fn an_instance_waits_for_a_lost_volume_that_has_backups_until_that_is_given_up() {
    for is_foreign in [false, true] {
        let (mut fixture, launched) = Fixture::running(2, 1);
        let other = 1 - agent(&launched[0]);
        let id = if is_foreign { "db#data#1".to_owned() } else { volume(&launched[0]) };
        let backed_up = [(id.clone(), is_foreign), ("db2#data#1".to_owned(), true)].into();
        send_context(&mut fixture, MapContext { backed_up, ..MapContext::default() });
        fixture.scheduler.report(&launched[0].id, TaskState::GoneByOperator);
        assert!((0..3).all(|_| launches(&fixture.offer(&[other])).is_empty()));
        let explained = fixture.scheduler.view().explanation(fixture.scheduler.now, &db(), true);
        assert!(explained.headline.contains(&id), "{explained:?}");
        send_context(&mut fixture, MapContext::default());
        fixture.offer(&[other]);
        assert_eq!(launches(&fixture.offer(&[other])).len(), 1);
    }
}

#[test]
fn only_instances_without_volumes_wait_for_the_scan_of_the_backup_target() {
    let (mut fixture, launched) = Fixture::running(2, 1);
    send_context(&mut fixture, MapContext { awaits_scan: true, ..MapContext::default() });
    let restarted = fixture.update(json!({"cmd": "other"}));
    assert_eq!(restarted.iter().map(volume).collect::<Vec<_>>(), [volume(&launched[0])]);
    assert!(fixture.update(json!({"instances": 2})).is_empty());
    assert!(fixture.explanation().contains("tepui volume target remove"));
    send_context(&mut fixture, MapContext::default());
    fixture.run();
    assert_eq!(fixture.run().len(), 1);
}

#[test]
fn an_instance_waits_for_a_move_and_takes_the_new_volumes_only_after_the_switch() {
    let (mut fixture, launched) = Fixture::running(2, 1);
    let other = fixture.scheduler.one_offer(1 - agent(&launched[0]), "").agent;
    let new = ReservationId { app: db(), uuid: Uuid::from_bytes([7; 16]) };
    let replaces = vec![VolumeRef { role: "marathon".to_owned(), name: volume(&launched[0]) }];
    let handover = Some(Handover { app: "/db".to_owned(), reservation: new.name(), replaces });
    let arrival = Arrival {
        agent_id: other.id.to_string(),
        host: other.host.clone(),
        paths: Vec::new(),
        handover,
        is_final: false,
    };
    let held = [(volume(&launched[0]), VolumeBlock::default())].into();
    send_context(&mut fixture, MapContext { held, arrivals: vec![arrival.clone()], ..MapContext::default() });
    fixture.scheduler.report(&launched[0].id, TaskState::Killed);
    assert!((0..3).all(|_| fixture.run().is_empty()));
    assert_eq!(fixture.states(), ["replaced", "waiting"]);
    assert!(fixture.scheduler.view().apps.get(&db()).unwrap().last_failure.is_none());
    let switched =
        MapContext { arrivals: vec![Arrival { is_final: true, ..arrival }], ..MapContext::default() };
    send_context(&mut fixture, switched.clone());
    assert_eq!(volume(&fixture.run()[0]), new.volume_id("data"));
    // The master's repetition doesn't undo a return to the old volume.
    fixture.update(json!({"instances": 0}));
    fixture.adopt(&launched[0], &db());
    send_context(&mut fixture, switched);
    assert_eq!(volume(&fixture.update(json!({"instances": 1}))[0]), volume(&launched[0]));
}

//! Tests apps and pods with persistent volumes, against agents that apply the operations.

use std::sync::Arc;
use std::time::Duration;

use marathon::api::Refusal;
use marathon::api::change::{Update, update_app};
use marathon::api::schema::read_app;
use marathon::logic::{
    Change, CheckEvent, Effect, Event, InstanceId, Launch, Offer, PathId, QuotaLimit, Request, Status,
};
use marathon::messages::launch_info;
use model::resources::{Amount, parse};
use model::{AgentId, Milli, Resources, Role, TaskState};
use scheduling::reservation::{Operation, label};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster, kills, launches};

const TOTAL: &str = "cpus:4;mem:4000;disk:4000;ports:[31000-32000]";

pub fn database() -> Value {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 100}});
    json!({"cmd": "serve", "container": {"type": "MESOS", "volumes": [volume]}})
}

pub fn total() -> Resources {
    parse(TOTAL, &Role::star()).unwrap()
}

/// A scheduler, and the resources of its agents.
pub struct Fixture {
    pub scheduler: Scheduler,
    pub agents: Vec<Resources>,
    /// Whether the agents get operations.
    pub applies: bool,
}

impl Fixture {
    pub fn new(agents: usize) -> Fixture {
        Fixture { scheduler: Scheduler::new(), agents: vec![total(); agents], applies: true }
    }

    /// A database whose instances run.
    pub fn running(agents: usize, instances: u32) -> (Fixture, Vec<Launch>) {
        let (mut fixture, mut app) = (Fixture::new(agents), database());
        app["instances"] = instances.into();
        fixture.scheduler.put("/db", app);
        assert!(fixture.run().is_empty(), "the volumes are created first");
        let launched = fixture.run();
        assert_eq!(launched.len(), instances as usize);
        (fixture, launched)
    }

    /// Offers what no instance has of these agents, and applies the operations.
    pub fn offer(&mut self, agents: &[usize]) -> Vec<Effect> {
        let view = self.scheduler.view();
        let mut offers = Vec::new();
        for agent in agents {
            let is_free = |resource: &model::Resource| {
                let id = label(resource, "marathon_task_id").and_then(InstanceId::of_name);
                id.is_none_or(|id| {
                    view.instances.values().all(|instance| instance.record.reservation != Some(id.uuid))
                })
            };
            let (role, resources) = ("marathon".to_owned(), self.agents[*agent].filter(is_free));
            offers.push(Offer { role, resources, ..self.scheduler.one_offer(*agent, "") });
        }
        let effects = self.scheduler.step(Event::Offers(offers.clone()));
        if !self.applies {
            return effects;
        }
        for effect in &effects {
            let Effect::Accept { offer, operations, .. } = effect else { continue };
            let agent = agents[offers.iter().position(|sent| sent.id == *offer).unwrap()];
            operations.iter().for_each(|operation| apply(&mut self.agents[agent], operation));
        }
        effects
    }

    /// Offers all agents, and reports launched tasks as running.
    pub fn run(&mut self) -> Vec<Launch> {
        let launched = launches(&self.offer(&(0..self.agents.len()).collect::<Vec<_>>()));
        launched.iter().for_each(|launch| drop(self.scheduler.report(&launch.id, TaskState::Running)));
        launched
    }

    /// Reports the end of the tasks that get a KILL.
    pub fn end(&mut self, effects: &[Effect]) -> Vec<InstanceId> {
        let killed = kills(effects);
        killed.iter().for_each(|id| drop(self.scheduler.report(id, TaskState::Killed)));
        killed
    }

    pub fn states(&self) -> Vec<String> {
        let mut states: Vec<_> =
            self.scheduler.view().volumes(&db()).into_iter().map(|volume| volume.state.to_string()).collect();
        states.sort();
        states
    }

    fn headline(&self) -> String {
        self.scheduler.view().explanation(self.scheduler.now, &db(), true).headline
    }
}

pub fn db() -> PathId {
    PathId::new("/db")
}

fn apply(total: &mut Resources, operation: &Operation) {
    let without = |resources: &Resources, volume: bool| -> Resources {
        let plain = |resource: &model::Resource| {
            let mut plain = resource.clone();
            let kind = Arc::make_mut(&mut plain.kind);
            if volume {
                kind.disk = None;
            } else {
                kind.reservations.clear();
            }
            plain
        };
        resources.iter().map(plain).collect()
    };
    let (from, to) = match operation {
        Operation::Reserve(reserved) => (without(reserved, false), reserved.clone()),
        Operation::Create(volumes) => (without(volumes, true), volumes.clone()),
        Operation::Grow(volume, more) => {
            let sized = |size| model::Resource { amount: Amount::Scalar(size), ..volume.clone() };
            let from = [volume.clone(), sized(*more).without_volume()];
            (from.into_iter().collect(), [sized(volume.size() + *more)].into_iter().collect())
        }
        Operation::Destroy(volumes) => (volumes.clone(), without(volumes, true)),
        Operation::Unreserve(reserved) => (reserved.clone(), without(reserved, false)),
    };
    assert!(total.try_subtract(&from), "{operation:?} on {total}");
    total.add(&to);
}

pub fn volume(launch: &Launch) -> String {
    launch.resources.iter().find_map(model::Resource::volume_id).unwrap().to_owned()
}

pub fn agent(launch: &Launch) -> usize {
    launch.instance.agent.id.as_str()[1..].parse().unwrap()
}

#[test]
fn an_instance_runs_on_a_reservation_with_marathons_labels() {
    let (fixture, launched) = Fixture::running(1, 1);
    let (launch, view) = (&launched[0], fixture.scheduler.view());
    let uuid = launch.instance.reservation.unwrap();
    assert_eq!(volume(launch), format!("db#data#{uuid}"));
    for resource in &launch.resources {
        assert_eq!(resource.reserved_for().as_str(), "marathon");
        assert_eq!(label(resource, "marathon_framework_id"), Some("F"));
        assert_eq!(label(resource, "marathon_task_id"), Some(format!("db.instance-{uuid}").as_str()));
    }
    assert_eq!(launch_info(launch).tasks[0].container.as_ref().unwrap().volumes, []);
    let task = &view.tasks_json(fixture.scheduler.now, &db())[0];
    let expected =
        json!([{"runSpecId": "/db", "containerPath": "data", "uuid": uuid, "persistenceId": volume(launch)}]);
    assert_eq!((&task["localVolumes"], &task["role"]), (&expected, &json!("marathon")));
    assert!(!fixture.scheduler.is_deploying());
}

#[test]
fn restarted_instance_reuses_its_volume_and_ports() {
    let (mut fixture, launched) = Fixture::running(2, 1);
    let first = &launched[0];
    fixture.scheduler.report(&first.id, TaskState::Unreachable);
    fixture.scheduler.wait(5000);
    assert!(fixture.run().is_empty());
    assert_eq!(fixture.headline(), "1 instance waits for the agent that has its volumes");
    fixture.scheduler.report(&first.id, TaskState::Gone);
    fixture.scheduler = fixture.scheduler.fail_over(Duration::from_secs(5000));
    fixture.scheduler.wait(100);
    let other = fixture.offer(&[1 - agent(first)]);
    assert!(!other.iter().any(|effect| matches!(effect, Effect::Accept { .. })), "{other:?}");
    assert_eq!(
        (fixture.states(), fixture.headline().contains("has its volumes")),
        (vec!["waiting".into()], true)
    );
    let second = &fixture.run()[0];
    assert_eq!((volume(second), &second.instance.ports), (volume(first), &first.instance.ports));
}

#[test]
fn updates_replace_instances_in_place() {
    let (mut fixture, launched) = Fixture::running(2, 2);
    let effects = fixture.scheduler.put("/db", json!({"cmd": "serve again"}));
    assert_eq!(kills(&effects).len(), 1, "half of them serve on");
    assert!(fixture.run().is_empty(), "not while the old one has the volume");
    let killed = fixture.end(&effects);
    let new = launches(&fixture.offer(&[0, 1]));
    let old = launched.iter().find(|launch| launch.id == killed[0]).unwrap();
    assert_eq!((new.len(), volume(&new[0])), (1, volume(old)));
}

#[test]
fn scaling_down_keeps_each_instances_volume() {
    let (mut fixture, launched) = Fixture::running(2, 2);
    let effects = fixture.scheduler.put("/db", json!({"instances": 1}));
    let (gone, stays): (Vec<&Launch>, Vec<&Launch>) =
        launched.iter().partition(|launch| launch.id == kills(&effects)[0]);
    // The instance that stays ends first.
    fixture.scheduler.report(&stays[0].id, TaskState::Killed);
    fixture.end(&effects);
    fixture.scheduler = fixture.scheduler.fail_over(Duration::ZERO);
    assert_eq!(fixture.run().iter().map(volume).collect::<Vec<_>>(), [volume(stays[0])]);
    assert_eq!(fixture.states(), ["in use", "kept"]);
    let tasks = fixture.scheduler.view().tasks_json(fixture.scheduler.now, &db());
    assert_eq!(
        (&tasks[1]["id"], &tasks[1]["state"]),
        (&json!(gone[0].id.to_string()), &json!("TASK_KILLED"))
    );
    fixture.scheduler.put("/db", json!({"instances": 2}));
    assert_eq!(fixture.run().iter().map(volume).collect::<Vec<_>>(), [volume(gone[0])]);
}

#[test]
fn a_kept_volume_does_not_stand_in_for_a_lost_one() {
    let (mut fixture, launched) = Fixture::running(2, 2);
    let effects = fixture.scheduler.put("/db", json!({"instances": 1}));
    let (kept, lost): (Vec<&Launch>, Vec<&Launch>) =
        launched.iter().partition(|launch| launch.id == kills(&effects)[0]);
    assert_ne!(agent(kept[0]), agent(lost[0]));
    fixture.end(&effects);
    fixture.scheduler.report(&lost[0].id, TaskState::GoneByOperator);
    fixture.scheduler.wait(10);
    let next: Vec<_> = (0..2).flat_map(|_| launches(&fixture.offer(&[agent(kept[0])]))).collect();
    assert_eq!(next.len(), 1, "{}", fixture.headline());
    assert_ne!(volume(&next[0]), volume(kept[0]));
}

#[test]
fn a_kept_volume_that_blocks_a_replacement_is_used_after_a_wipe_of_the_lost_one() {
    let (mut fixture, mut app) = (Fixture::new(2), database());
    (app["instances"], app["constraints"]) = (json!(2), json!([["hostname", "UNIQUE"]]));
    fixture.scheduler.put("/db", app);
    fixture.run();
    let launched = fixture.run();
    let effects = fixture.scheduler.put("/db", json!({"instances": 1}));
    let (kept, lost): (Vec<&Launch>, Vec<&Launch>) =
        launched.iter().partition(|launch| launch.id == kills(&effects)[0]);
    fixture.end(&effects);
    fixture.scheduler.report(&lost[0].id, TaskState::GoneByOperator);
    fixture.scheduler.wait(10);
    fixture.offer(&[agent(kept[0])]);
    assert_eq!(fixture.states(), ["kept", "lost"]);
    fixture.scheduler.request(Request::Wipe(vec![lost[0].id.clone()])).0.unwrap();
    assert_eq!(volume(&launches(&fixture.offer(&[agent(kept[0])]))[0]), volume(kept[0]));
}

#[test]
fn a_wipe_and_a_deletion_release_everything() {
    let (mut fixture, launched) = Fixture::running(1, 1);
    let (_, effects) = fixture.scheduler.request(Request::Wipe(vec![launched[0].id.clone()]));
    assert_eq!(fixture.end(&effects).len(), 1);
    fixture.run();
    let new = fixture.run();
    assert_eq!(
        fixture.agents[0].iter().filter_map(model::Resource::volume_id).collect::<Vec<_>>(),
        [volume(&new[0])]
    );
    assert_ne!(volume(&new[0]), volume(&launched[0]));
    let effects = fixture.scheduler.delete("/db");
    fixture.end(&effects);
    // The first release is lost, and so is its leader.
    fixture.applies = false;
    fixture.run();
    (fixture.scheduler, fixture.applies) = (fixture.scheduler.fail_over(Duration::ZERO), true);
    fixture.run();
    assert_eq!(fixture.agents, [total()]);
    fixture.scheduler.wait(30);
    fixture.run();
    assert!(fixture.scheduler.view().reservations.is_empty());
}

#[test]
fn an_instance_on_a_lost_agent_is_replaced_after_a_wipe() {
    let (mut fixture, launched) = Fixture::running(2, 1);
    let (first, other) = (&launched[0], 1 - agent(&launched[0]));
    fixture.scheduler.report(&first.id, TaskState::Unreachable);
    fixture.scheduler.request(Request::Wipe(vec![first.id.clone()])).0.unwrap();
    fixture.offer(&[other]);
    assert_eq!(launches(&fixture.offer(&[other])).len(), 1);
}

#[test]
fn volumes_on_a_gone_agent_are_replaced_without_being_destroyed() {
    let (mut fixture, launched) = Fixture::running(2, 1);
    let (first, other) = (&launched[0], 1 - agent(&launched[0]));
    fixture.scheduler.report(&first.id, TaskState::Killed);
    let asked = fixture.scheduler.wait(40).into_iter().find_map(|effect| match effect {
        Effect::Reconcile(mut tasks) => tasks.pop(),
        _ => None,
    });
    let ((task, at), status) =
        (asked.unwrap(), fixture.scheduler.status(&first.id, TaskState::GoneByOperator));
    fixture.scheduler.step(Event::Status(Status {
        task,
        agent: Some(at),
        acknowledge: Vec::new(),
        ..status
    }));
    fixture.offer(&[other]);
    assert_eq!(launches(&fixture.offer(&[other])).len(), 1);
    assert_eq!(fixture.states(), ["in use", "lost"]);
    assert!(fixture.run().is_empty());
    assert_eq!(fixture.states(), ["in use", "replaced"]);
    fixture.scheduler = fixture.scheduler.fail_over(std::time::Duration::ZERO);
    for row in fixture.scheduler.view().volumes(&db()) {
        assert_eq!(row.is_diverged, row.state.to_string() == "replaced", "{row:?}");
    }
}

#[test]
fn host_can_return_with_a_new_agent_id() {
    let (mut fixture, launched) = Fixture::running(1, 1);
    fixture.scheduler.report(&launched[0].id, TaskState::Unreachable);
    let (role, resources) = ("marathon".to_owned(), fixture.agents[0].clone());
    let offer = Offer { role, resources, ..fixture.scheduler.one_offer(7, "") };
    let new = launches(&fixture.scheduler.step(Event::Offers(vec![offer])));
    assert_eq!((volume(&new[0]), &new[0].instance.agent.id), (volume(&launched[0]), &AgentId::new("a7")));
    assert_eq!(fixture.scheduler.instances("/db"), [new[0].id.clone()]);
}

#[test]
fn lost_operations_are_retried() {
    let mut fixture = Fixture { applies: false, ..Fixture::new(1) };
    fixture.scheduler.put("/db", database());
    fixture.run();
    fixture.scheduler.wait(20);
    fixture.applies = true;
    fixture.run();
    let remedies = fixture.scheduler.view().explanation(fixture.scheduler.now, &db(), true).remedies;
    assert!(remedies[0].contains("on a0.example.org, had no effect"), "{remedies:?}");
    // The master offers the volume, and fails before the agent has it.
    let launched = launches(&fixture.offer(&[0]));
    fixture.agents[0] = total();
    fixture.scheduler.report(&launched[0].id, TaskState::Unknown);
    fixture.scheduler.wait(20);
    fixture.run();
    assert_eq!((fixture.run().len(), fixture.states()), (1, vec!["in use".to_owned()]));
}

#[test]
fn missing_data_is_never_replaced_silently() {
    let (mut fixture, launched) = Fixture::running(1, 1);
    fixture.scheduler.report(&launched[0].id, TaskState::Killed);
    fixture.agents[0] = total();
    fixture.scheduler.wait(100);
    assert!(fixture.run().is_empty() && fixture.agents == [total()]);
    let rows = fixture.scheduler.view().explanation(fixture.scheduler.now, &db(), true).rows;
    assert!(rows[0].reason.contains("lacks the volumes"), "{rows:?}");
}

#[test]
fn only_own_leftover_reservations_without_volumes_are_released() {
    let (reserved, _) = Fixture::running(1, 1);
    let mut other = Fixture { agents: reserved.agents.clone(), ..Fixture::new(1) };
    other.scheduler.step(Event::Subscribed(model::FrameworkId::new("G")));
    other.scheduler.put("/marathon/web", json!({"cmd": "serve", "role": "marathon", "cpus": 3.5}));
    assert!(other.run().is_empty() && other.agents == reserved.agents);
    let mut same = Fixture { agents: reserved.agents, ..Fixture::new(1) };
    let before = same.agents.clone();
    same.run();
    assert_eq!(same.agents, before);
    same.agents = vec![before[0].iter().cloned().map(model::Resource::without_volume).collect()];
    same.run();
    assert_eq!(same.agents, [total()]);
}

#[test]
fn the_executor_of_a_pod_has_its_volumes() {
    let mut fixture = Fixture::new(1);
    let mounts = json!([{"name": "data", "mountPath": "/var/lib/db"}]);
    let container = json!({"name": "db", "exec": {"command": {"shell": "serve"}}, "resources": {"cpus": 1}, "volumeMounts": mounts});
    let volumes = json!([{"name": "data", "persistent": {"size": 100}}]);
    fixture.scheduler.put_pod(&json!({"id": "/db", "containers": [container], "volumes": volumes}));
    fixture.run();
    let info = launch_info(&fixture.run()[0]);
    let disks = info.executor.unwrap().resources.into_iter().filter_map(|resource| resource.disk);
    assert_eq!(
        disks.filter_map(|disk| disk.volume).map(|volume| volume.container_path).collect::<Vec<_>>(),
        ["data"]
    );
    let source = info.tasks[0].container.as_ref().unwrap().volumes[0].source.as_ref().unwrap();
    assert_eq!(source.sandbox_path.as_ref().unwrap().path, "data");
    let status = fixture.scheduler.view().pod_status(fixture.scheduler.now, &db()).unwrap();
    assert_eq!(status["instances"][0]["localVolumes"][0]["containerPath"], "data");
}

#[test]
fn volumes_get_the_smallest_mount_disk_that_fits() {
    let mut scheduler = Scheduler::new();
    let mut app = database();
    app["container"]["volumes"][0]["persistent"] =
        json!({"type": "mount", "size": 100, "maxSize": 900, "constraints": [["path", "UNLIKE", "/slow.*"]]});
    scheduler.put("/db", app);
    let disks = [("/small", 50), ("/slow1", 100), ("/large", 800), ("/right", 200), ("/huge", 1000)].map(
        |(root, size)| {
            let source = json!({"source": {"type": "MOUNT", "mount": {"root": root}}});
            json!({"name": "disk", "type": "SCALAR", "scalar": {"value": size}, "disk": source})
        },
    );
    let mut offer = Offer { role: "marathon".to_owned(), ..scheduler.one_offer(0, TOTAL) };
    let disks =
        disks.map(|disk| wire::json::from_slice::<wire::v1::Resource>(disk.to_string().as_bytes()).unwrap());
    offer.resources.add(&Resources::from_wire(&disks).unwrap());
    let created = scheduler.step(Event::Offers(vec![offer])).into_iter().find_map(|effect| match effect {
        Effect::Accept { mut operations, .. } => operations.pop(),
        _ => None,
    });
    assert!(
        matches!(&created, Some(Operation::Create(all)) if all.scalar("disk").millis() == 200_000),
        "{created:?}"
    );
}

#[test]
fn changes_incompatible_with_reservations_are_rejected() {
    let (mut fixture, _) = Fixture::running(1, 1);
    let mut smaller = database();
    smaller["container"]["volumes"][0]["persistent"]["size"] = 50.into();
    for (body, path, rule) in [
        (smaller, "/", "has 100 MiB, and can't shrink"),
        (json!({"container": {"type": "MESOS"}, "role": "*"}), "/", "Persistent volumes can not be changed!"),
        (json!({"role": "*"}), "/role", "Resident apps cannot have the role *"),
        (json!({"instances": "all"}), "/instances", "needs a number"),
        (
            json!({"acceptedResourceRoles": ["marathon"]}),
            "/acceptedResourceRoles",
            "A resident app must have",
        ),
    ] {
        let change = update_app(
            &fixture.scheduler.view(),
            &cluster(),
            &db(),
            &body,
            Update { partial: true, create: false },
        );
        let submit =
            |change: Change| fixture.scheduler.request(Request::Change(change)).0.map_err(Refusal::from);
        let detail = change.and_then(submit).unwrap_err().body["details"][0].clone();
        assert!(
            detail["path"] == path && detail["errors"][0].as_str().unwrap().contains(rule),
            "{body}: {detail}"
        );
    }
}

#[test]
fn invalid_volumes_are_rejected_with_their_json_path() {
    let volume = |path: &str, mode: &str, persistent| json!({"containerPath": path, "mode": mode, "persistent": persistent});
    let plain = |persistent: Value| volume("data", "RW", persistent);
    let on_path = |constraint| plain(json!({"type": "path", "size": 1, "constraints": [constraint]}));
    for (volume, path) in [
        (volume("/var/lib/db", "RW", json!({"size": 1})), "containerPath"),
        (volume("..", "RW", json!({"size": 1})), "containerPath"),
        (volume("data", "RO", json!({"size": 1})), "mode"),
        (plain(json!({})), "persistent/size"),
        (plain(json!({"size": 0})), "persistent/size"),
        (plain(json!({"size": 1, "maxSize": 2})), "persistent"),
        (plain(json!({"type": "mount", "size": 2, "maxSize": 2})), "persistent"),
        (plain(json!({"size": 1, "constraints": [["path", "LIKE", "a"]]})), "persistent"),
        (on_path(json!(["hostname", "LIKE", "a"])), "persistent/constraints(0)"),
        (on_path(json!(["path", "UNIQUE"])), "persistent/constraints(0)"),
    ] {
        let app = json!({"id": "db", "cmd": "serve", "container": {"type": "MESOS", "volumes": [volume]}});
        let refusal = read_app(&app, &PathId::root(), &cluster()).unwrap_err();
        assert_eq!(refusal.body["details"][0]["path"], format!("/container/volumes(0)/{path}"), "{volume}");
    }
}

#[test]
fn role_quota_limit_is_reported() {
    let mut fixture = Fixture::new(1);
    fixture.scheduler.put("/db", database());
    let disk = QuotaLimit { limit: Milli::from_millis(150_000), consumed: Milli::from_millis(100_000) };
    let quotas = [("marathon".to_owned(), [("disk".to_owned(), disk)].into())].into();
    fixture.scheduler.step(Event::Check(CheckEvent::Quotas(Arc::new(quotas))));
    let expected = "1 instance waits for quota: marathon has a limit of 150 MiB of disk and uses 100; an instance needs 100";
    assert_eq!(fixture.headline(), expected);
}

//! One agent with 256 MB, a scheduler with replicas, and a rival that takes whatever is free.

mod closed_agents;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject, Unreadiness};
use model::replicas::{
    AgentStanding, CHANNEL, Declaration, Need, ROOT_LABEL, Replica, ReplicaKey, ReplicaState, ReplicaUpdate,
    Slot, WATCH_LABEL, Want,
};
use model::volumes::VolumeRecord;
use model::{Moment, Resources, Role, TaskState};
use security::access::Path;
use serde_json::json;
use wire::link::from_master::Body;
use wire::v1;
use wire::v1::offer::{Operation, operation};

use super::{find_followers, growth, move_followers, set_followers, used_root};
use crate::logic::{
    AgentRegistration, AgentReport, CallId, Caller, DrainPhase, Effect, Event, LinkId, MaintenanceAction,
    OperatorAction, RegistryState, ReportedTask, RoleAction, RoleQuota, SchedulerAction, SchedulerEvent,
    State, StreamId, Subscription, TaskKey, TeamRequest, Whitelist, fixture,
};
use crate::view::{ClientView, View};

const AGENT: &str = "m-S0";
const MARATHON: &str = "marathon";
const RIVAL: &str = "rival";
const TOTAL: &str = "mem:256;ports:[80-89]";
const DB: &str = "mem:128;ports:[80-80]";

fn parse(text: &str) -> Resources {
    model::resources::parse(text, &Role::star()).unwrap()
}

fn label(key: &str, value: &str) -> v1::Label {
    v1::Label { key: key.to_owned(), value: Some(value.to_owned()) }
}

fn key(number: u32) -> ReplicaKey {
    ReplicaKey { app: "/shop/db".to_owned(), slot: Slot::Number(number) }
}

fn replica(number: u32, definition: &str) -> v1::Label {
    Replica { key: key(number), definition: Some(definition.to_owned()) }.to_label()
}

fn memory(megabytes: i64) -> Need {
    Need { scalars: [("mem".to_owned(), megabytes * 1000)].into(), ..Need::default() }
}

fn caller(name: &str) -> Caller {
    Caller { principal: Some(name.to_owned()), ..Caller::default() }
}

struct Cluster {
    state: State,
    now: Moment,
    registry: RegistryState,
    is_registry_stalled: bool,
    last_stream: u64,
    /// The scheduler's copy of the records.
    known: BTreeMap<ReplicaKey, ReplicaState>,
    released: Vec<String>,
    killed: Vec<String>,
}

impl Cluster {
    /// The database runs as `db1`, and the rival has an offer of the rest.
    fn new() -> Cluster {
        let mut cluster = Cluster::elect(RegistryState::default(), 1);
        let registration = Box::new(AgentRegistration { total: parse(TOTAL), ..fixture::registration(1) });
        cluster.step(Event::AgentRegisters { link: LinkId(1), registration });
        cluster.subscribe(MARATHON, true);
        cluster.subscribe(RIVAL, false);
        assert!(cluster.launch(MARATHON, "db1", DB, replica(1, "v1")));
        cluster
    }

    fn elect(registry: RegistryState, seed: u64) -> Cluster {
        let mut settings = fixture::settings();
        settings.agent_ping_timeout = Duration::from_secs(3600);
        settings.agent_reregister_timeout = Duration::from_secs(600);
        let mut cluster = Cluster {
            state: State::new(settings, seed, Moment::ZERO),
            now: Moment::ZERO,
            registry: registry.clone(),
            is_registry_stalled: false,
            last_stream: 0,
            known: BTreeMap::new(),
            released: Vec::new(),
            killed: Vec::new(),
        };
        cluster.step(Event::Elected(registry.into()));
        cluster
    }

    /// The agent's report with its live tasks.
    fn report(&self, total: &str) -> AgentReport {
        let mut report =
            AgentReport::new(AgentRegistration { total: parse(total), ..fixture::registration(1) });
        for task in self.state.tasks.values().filter(|task| !task.latest_state.is_terminal()) {
            report.frameworks.push(self.state.frameworks.get(&task.framework).unwrap().info.clone());
            report.tasks.push(ReportedTask {
                key: task.key(),
                launch: task.launch,
                info: task.info.clone(),
                latest_state: TaskState::Running,
                resources: task.resources.clone(),
                statuses: Vec::new(),
                unacknowledged: None,
                uuid: None,
            });
        }
        report
    }

    /// A new leader, to which the rival and the agent return.
    fn fail_over(&self, registry: &RegistryState, total: &str) -> Cluster {
        let report = self.report(total);
        let mut cluster = Cluster::elect(registry.clone(), 2);
        cluster.subscribe(RIVAL, false);
        cluster.step(Event::AgentReregisters { link: LinkId(1), agent: AGENT.into(), report: report.into() });
        cluster
    }

    fn step(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            self.state.step(self.now, event, &mut effects);
            self.state.check_invariants().unwrap();

            for effect in effects {
                match effect {
                    Effect::Persist { write_id, change } if !self.is_registry_stalled => {
                        self.registry.apply(&change);
                        events.push_back(Event::Persisted { write_id, done: true });
                    }
                    Effect::ToFramework { event: SchedulerEvent::Message(message), .. } => {
                        let Some(ReplicaUpdate { changed, removed, .. }) =
                            ReplicaUpdate::from_message(&message)
                        else {
                            continue;
                        };
                        self.known.retain(|key, _| !removed.contains(key));
                        self.known
                            .extend(changed.into_iter().map(|replica| (replica.record.key.clone(), replica)));
                    }
                    Effect::ToAgent { message, .. } => match *message {
                        Body::KeptRoots(roots) => self.released.extend(roots.released),
                        Body::KillTask(kill) => self.killed.push(kill.task_id),
                        _ => {}
                    },
                    Effect::Answer { outcome, .. } => outcome.unwrap(),
                    _ => {}
                }
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.now = self.now.after(Duration::from_secs(seconds));
        self.step(Event::Tick);
    }

    /// The framework's id is also its role and its principal.
    fn subscribe(&mut self, name: &str, watches: bool) {
        let info = v1::FrameworkInfo {
            id: Some(v1::FrameworkId { value: name.to_owned() }),
            name: name.to_owned(),
            user: "nobody".to_owned(),
            role: Some(name.to_owned()),
            principal: Some(name.to_owned()),
            checkpoint: Some(true),
            labels: watches.then(|| v1::Labels {
                labels: vec![label(WATCH_LABEL, "true"), label(model::volumes::WATCH_LABEL, "*")],
            }),
            ..Default::default()
        };
        let subscription =
            Subscription { info: info.into(), suppressed_roles: Vec::new(), constraints: None };
        self.last_stream += 1;
        let stream = StreamId(self.last_stream);
        self.step(Event::Subscribe {
            stream,
            stream_token: "token".into(),
            caller: caller(name),
            subscription,
        });
    }

    fn call(&mut self, name: &str, action: SchedulerAction) {
        let stream_token = Some("token".to_owned());
        self.step(Event::Scheduler {
            call: CallId(1),
            framework: name.into(),
            caller: caller(name).into(),
            stream_token,
            action,
        });
        self.wait(1);
    }

    fn operate(&mut self, action: OperatorAction) {
        self.step(Event::Operator { call: CallId(1), caller: caller(MARATHON), action });
    }

    /// Launches a task with all offers of a framework. Returns whether it was admitted.
    fn launch(&mut self, framework: &str, id: &str, resources: &str, extra: v1::Label) -> bool {
        let task = v1::TaskInfo {
            name: id.to_owned(),
            task_id: v1::TaskId { value: id.to_owned() },
            agent_id: v1::AgentId { value: AGENT.to_owned() },
            resources: parse(resources).to_wire(),
            command: Some(v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() }),
            labels: Some(v1::Labels { labels: vec![label("tepui.path", "/shop/db"), extra] }),
            ..Default::default()
        };
        let operations = vec![Operation {
            r#type: Some(operation::Type::Launch.into()),
            launch: Some(operation::Launch { task_infos: vec![task] }),
            ..Default::default()
        }];

        let offers = self.state.offers.ids_of(&framework.into());
        assert!(!offers.is_empty(), "{framework} has no offer for {id}");
        self.call(framework, SchedulerAction::Accept { offers, operations, refuse_seconds: Some(0.0) });
        self.state.tasks.contains(&TaskKey::new(&framework.into(), id))
    }

    fn crash(&mut self, framework: &str, id: &str) {
        let status = v1::TaskStatus {
            task_id: v1::TaskId { value: id.to_owned() },
            state: v1::TaskState::TaskFailed.into(),
            ..Default::default()
        };
        self.step(Event::TaskUpdate {
            link: self.state.agents.link_of(&AGENT.into()).unwrap_or(LinkId(1)),
            framework: framework.into(),
            launch: None,
            status: status.into(),
            latest_state: TaskState::Failed,
            end_reason: None,
        });
        self.wait(1);
    }

    fn declare(&mut self, task: &str, want: Want) {
        let data = Declaration::encode(&[Declaration { key: key(1), task: task.into(), want }]);
        self.call(MARATHON, SchedulerAction::Message { agent: AGENT.into(), executor: CHANNEL.into(), data });
    }

    fn drain(&mut self, moves_first: bool) {
        let config = v1::DrainConfig::default();
        self.operate(OperatorAction::Maintenance(MaintenanceAction::Drain {
            agent: AGENT.into(),
            config,
            moves_first,
        }));
    }

    fn drain_phase(&self) -> DrainPhase {
        self.state.agents.get(AGENT).unwrap().drain().unwrap().phase
    }

    fn has_offer(&self, framework: &str) -> bool {
        !self.state.offers.ids_of(&framework.into()).is_empty()
    }

    fn limit_memory(&mut self, megabytes: f64) {
        let quota = RoleQuota { limits: [("mem".to_owned(), megabytes)].into(), ..RoleQuota::default() };
        let configs = vec![quota.to_wire(&Role::new(MARATHON).unwrap())];
        self.operate(OperatorAction::Roles(RoleAction::UpdateQuota { configs, force: true }));
    }

    fn db(&self) -> &ReplicaState {
        &self.known[&key(1)]
    }

    fn root(&self) -> String {
        self.db().record.root.clone().unwrap()
    }

    /// The memory of each share that a user sees below a path.
    fn shares(&self, user: &str, scope: &str) -> Vec<f64> {
        let caller = caller(user);
        let rights = self.state.policy.rights(caller.subject());
        let shares =
            ClientView::with(&View::of(&self.state), &caller, &rights, |view| view.shares(&Path::of(scope)));
        shares.values().map(|share| share.named()["mem"]).collect()
    }

    fn held(&self) -> Resources {
        self.state.agents.get(AGENT).unwrap().held().allocated_to(None)
    }
}

#[test]
fn only_the_replica_gets_the_room_and_root_of_its_crashed_task() {
    let mut cluster = Cluster::new();
    let root = cluster.root();
    cluster.crash(MARATHON, "db1");
    assert_eq!(cluster.db().held.allocated_to(None), parse(DB));

    assert!(!cluster.launch(RIVAL, "thief", DB, replica(1, "v1")));
    assert!(cluster.launch(RIVAL, "job", "mem:128", label(ROOT_LABEL, &root)));
    assert!(!cluster.launch(MARATHON, "other", DB, replica(2, "v1")));
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v1")));

    let roots: Vec<&str> = cluster.state.tasks.values().filter_map(|task| used_root(task)).collect();
    assert_eq!(roots, [root.as_str()]);
    assert!(cluster.held().is_empty() && cluster.released.is_empty());
}

#[test]
fn a_host_outside_the_whitelist_takes_only_its_own_replicas() {
    let mut cluster = Cluster::new();
    cluster.step(Event::WhitelistChanged(Whitelist::of(["other"])));

    cluster.crash(MARATHON, "db1");

    assert_eq!(cluster.db().standing, AgentStanding::Closed);
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v1")));
}

#[test]
fn a_whitelist_is_a_problem_only_if_it_excludes_all_agents() {
    let mut cluster = Cluster::new();
    cluster.step(Event::AgentRegisters { link: LinkId(2), registration: fixture::registration(2).into() });

    for (hosts, count) in [(["a2"], 0), (["10.9.0.2"], 2)] {
        cluster.step(Event::WhitelistChanged(Whitelist::of(hosts)));

        assert_eq!(cluster.state.problems().len(), count, "{hosts:?}");
        let obstacle = cluster.state.agents.get(AGENT).unwrap().obstacle().unwrap();
        assert_eq!(obstacle.text, "its host name a1 is not in the master's --whitelist");
    }
}

#[test]
fn clients_see_held_resources_as_used_once() {
    let mut cluster = Cluster::new();
    let read = |cluster: &Cluster| {
        let view = View::of(&cluster.state);
        let agent_sum = crate::api::messages::used(view.agents.get(AGENT).unwrap());
        (agent_sum, crate::api::index::Index::of(&view).used(&MARATHON.into()))
    };
    let while_running = read(&cluster);

    cluster.crash(MARATHON, "db1");

    assert_eq!(read(&cluster), while_running);
    assert_eq!(while_running.1.allocated_to(None), parse(DB));
}

#[test]
fn room_grows_whole_and_lasts_for_a_rollback() {
    let mut cluster = Cluster::new();
    let first_root = cluster.root();
    assert!(cluster.launch(RIVAL, "job", "mem:100", label("a", "b")));
    cluster.declare("db1", Want::Room(memory(200)));
    assert!(!cluster.db().has_room && cluster.held().is_empty());

    cluster.crash(RIVAL, "job");
    assert!(cluster.db().has_room);
    assert_eq!(cluster.held(), parse("mem:72"));

    cluster.crash(MARATHON, "db1");
    assert!(cluster.launch(MARATHON, "db2", "mem:50", replica(1, "v2")));
    assert_eq!(cluster.held(), parse("mem:150"));
    assert_eq!(cluster.released, [first_root]);

    cluster.declare("db2", Want::Room(Need::default()));
    assert!(cluster.held().is_empty());
}

#[test]
fn replica_that_waits_for_a_port_keeps_its_memory_and_frees_its_old_port() {
    let mut cluster = Cluster::new();
    assert!(cluster.launch(RIVAL, "web", "mem:128;ports:[81-81]", label("a", "b")));
    cluster.declare("db1", Want::Room(Need { ports: [81].into(), port_count: 1, ..memory(128) }));
    cluster.crash(MARATHON, "db1");
    assert_eq!(cluster.held(), parse("mem:128"));

    cluster.crash(RIVAL, "web");
    assert_eq!(cluster.held(), parse("mem:128;ports:[81-81]"));
}

#[test]
fn holds_stay_within_the_limit_and_outrank_offers() {
    let mut cluster = Cluster::new();
    cluster.limit_memory(150.0);
    cluster.declare("db1", Want::Room(memory(200)));
    assert!(!cluster.db().has_room);

    cluster.limit_memory(200.0);
    assert_eq!(cluster.held(), parse("mem:72"));
    cluster.crash(MARATHON, "db1");
    assert_eq!(cluster.held(), parse("mem:200"));

    cluster.limit_memory(100.0);
    assert!(cluster.held().is_empty());
}

#[test]
fn waiting_replica_takes_its_share_of_the_quota_to_the_new_agent_of_its_volume() {
    for (total, expected) in [(TOTAL, DB), ("mem:128;ports:[90-91]", "mem:128;ports:[91-91]")] {
        let mut cluster = Cluster::new();
        let root = cluster.root();
        cluster.limit_memory(128.0);
        let registration = Box::new(AgentRegistration { total: parse(total), ..fixture::registration(2) });
        cluster.step(Event::AgentRegisters { link: LinkId(2), registration });

        let move_volume = |cluster: &mut Cluster, app: &str| {
            let copy = VolumeRecord {
                path: "/shop/data".to_owned(),
                agent_id: AGENT.to_owned(),
                workloads: [app.to_owned()].into(),
                ..VolumeRecord::default()
            };
            let followers = find_followers(&cluster.state, &copy, &AGENT.into()).into_iter().collect();
            let wanted = BTreeMap::from([("m-S1".into(), followers)]);
            set_followers(&mut cluster.state, &wanted);
            assert_eq!(cluster.shares(MARATHON, "/shop"), [128.0], "it counts once");

            wanted.iter().for_each(|(agent, followers)| move_followers(&mut cluster.state, followers, agent));
            cluster.wait(1);
            cluster.state.agents.get("m-S1").unwrap().held().allocated_to(None)
        };
        assert!(move_volume(&mut cluster, "/shop/db").is_empty(), "it still runs");
        cluster.crash(MARATHON, "db1");
        assert!(move_volume(&mut cluster, "/shop/web").is_empty());

        assert_eq!(move_volume(&mut cluster, "/shop/db"), parse(expected));
        assert!(cluster.held().is_empty());
        assert_eq!(cluster.released, [root]);
    }
}

#[test]
fn stopped_replica_keeps_only_its_root_until_the_release_is_stored() {
    let mut cluster = Cluster::new();
    let root = cluster.root();
    cluster.declare("db1", Want::Files);
    cluster.crash(MARATHON, "db1");
    assert!(cluster.held().is_empty());

    cluster.declare("db1", Want::Room(Need::default()));
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v1")));
    cluster.declare("db1", Want::Released);
    assert_eq!(cluster.root(), root, "a late declaration is ignored");

    cluster.crash(MARATHON, "db2");
    cluster.is_registry_stalled = true;
    cluster.declare("db2", Want::Released);
    assert!(cluster.known.is_empty() && cluster.held().is_empty() && cluster.released.is_empty());
}

#[test]
fn predecessor_keeps_its_root_when_a_start_first_update_fails() {
    let mut cluster = Cluster::new();
    let old_root = cluster.root();
    cluster.call(RIVAL, SchedulerAction::Teardown);
    assert!(cluster.launch(MARATHON, "db2", "mem:64", replica(1, "v1")));
    let new_root = cluster.root();

    cluster.crash(MARATHON, "db2");
    cluster.declare("db1", Want::Adopted);
    cluster.crash(MARATHON, "db1");
    assert_eq!(cluster.root(), old_root);
    assert_eq!(cluster.released, [new_root]);
}

#[test]
fn holds_precede_the_first_offer_of_a_new_leader_and_the_newest_lapse() {
    let mut cluster = Cluster::new();
    cluster.call(RIVAL, SchedulerAction::Teardown);
    assert!(cluster.launch(MARATHON, "second", "mem:100", replica(2, "v1")));
    cluster.crash(MARATHON, "second");
    cluster.crash(MARATHON, "db1");

    let shrunk = cluster.fail_over(&cluster.registry, "mem:200;ports:[80-89]");
    assert_eq!(shrunk.held(), parse(DB));

    let mut successor = cluster.fail_over(&cluster.registry, TOTAL);
    assert_eq!(successor.held(), parse("mem:228;ports:[80-80]"));
    successor.wait(900);
    assert!(successor.held().is_empty(), "the scheduler hasn't returned");
    successor.subscribe(MARATHON, true);
    assert_eq!(successor.known, cluster.known);
}

#[test]
fn replica_with_a_volume_keeps_its_room_on_a_shrunk_agent_before_older_ones() {
    let mut cluster = Cluster::new();
    cluster.call(RIVAL, SchedulerAction::Teardown);
    let key = ReplicaKey { app: "/shop/store".to_owned(), ..key(1) };
    assert!(cluster.launch(MARATHON, "store", "mem:100", Replica { key, definition: None }.to_label()));
    cluster.crash(MARATHON, "store");
    cluster.crash(MARATHON, "db1");

    let volume = VolumeRecord {
        path: "/shop/data".to_owned(),
        agent_id: AGENT.to_owned(),
        workloads: ["/shop/store".to_owned()].into(),
        ..VolumeRecord::default()
    };
    cluster.registry.volumes.records.insert(1, volume);
    let shrunk = cluster.fail_over(&cluster.registry, "mem:200;ports:[80-89]");

    assert_eq!(shrunk.held(), parse("mem:100"));
}

#[test]
fn running_tasks_outrank_a_restored_registry() {
    let mut cluster = Cluster::new();
    let outdated = cluster.registry.clone();
    let empty = RegistryState { replicas: BTreeMap::new(), ..outdated.clone() };
    cluster.crash(MARATHON, "db1");
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v2")));

    for backup in [outdated, empty] {
        let mut restored = cluster.fail_over(&backup, TOTAL);
        restored.subscribe(MARATHON, true);
        assert_eq!(restored.known, cluster.known);
        restored.crash(MARATHON, "db2");
        assert!(!restored.released.contains(&cluster.root()));
    }
}

#[test]
fn older_scheduler_has_no_holds_and_its_launch_retires_the_root() {
    let mut cluster = Cluster::new();
    cluster.call(RIVAL, SchedulerAction::Teardown);
    cluster.crash(MARATHON, "db1");
    cluster.subscribe(MARATHON, false);
    assert!(cluster.held().is_empty() && cluster.released.is_empty());

    assert!(cluster.launch(MARATHON, "db2", DB, label("a", "b")));
    assert_eq!(cluster.released, [cluster.root()]);

    cluster.subscribe(MARATHON, true);
    cluster.declare("db2", Want::Adopted);
    cluster.crash(MARATHON, "db2");
    assert_eq!(cluster.held(), parse(DB));
    assert_eq!(cluster.db().record.root, None);
}

#[test]
fn records_go_with_their_agent_or_framework() {
    let mut cluster = Cluster::new();
    for (text, is_disk_full, standing) in [
        ("the disk is read-only", false, AgentStanding::Away),
        ("the disk is full", true, AgentStanding::Open),
    ] {
        let problem = Some(Unreadiness { text: text.to_owned(), is_disk_full });
        cluster.step(Event::Pong { link: LinkId(1), problem });
        assert_eq!(cluster.db().standing, standing);
    }
    cluster.step(Event::LinkLost { link: LinkId(1) });
    assert_eq!(cluster.db().standing, AgentStanding::Away);
    cluster.wait(601);
    assert_eq!(cluster.db().standing, AgentStanding::Unreachable);
    assert_eq!(cluster.state.allocator.consumed(&Role::new(MARATHON).unwrap()).to_string(), "mem:128");
    cluster.operate(OperatorAction::MarkAgentGone { agent: AGENT.into() });
    assert!(cluster.known.is_empty() && cluster.registry.replicas.is_empty());

    let mut cluster = Cluster::new();
    cluster.call(MARATHON, SchedulerAction::Teardown);
    assert!(cluster.registry.replicas.is_empty());
    assert_eq!(cluster.released, [cluster.root()]);
}

#[test]
fn reported_consumption_includes_holds_on_lost_agents() {
    let consumed = |cluster: &Cluster| {
        let view = crate::view::View::of(&cluster.state);
        let role = Role::new(MARATHON).unwrap();
        let usage = crate::logic::role_usage(&view.agents, &view.absent_holds, std::iter::once(&role));
        usage[&role].consumed().to_string()
    };

    let mut cluster = Cluster::new();
    cluster.step(Event::LinkLost { link: LinkId(1) });
    cluster.wait(601);
    assert!(consumed(&cluster).contains("mem:128"), "{}", consumed(&cluster));

    cluster.operate(OperatorAction::MarkAgentGone { agent: AGENT.into() });
    assert!(!consumed(&cluster).contains("mem"), "{}", consumed(&cluster));
}

#[test]
fn share_stays_the_same_through_a_crash_and_the_loss_of_its_agent() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.shares(MARATHON, "/shop"), [128.0]);
    assert!(cluster.shares(MARATHON, "/sho").is_empty());

    cluster.crash(MARATHON, "db1");
    assert_eq!(cluster.shares(MARATHON, "/shop"), [128.0]);

    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v1")));
    cluster.step(Event::LinkLost { link: LinkId(1) });
    cluster.wait(601);
    assert_eq!(cluster.shares(MARATHON, "/shop"), [128.0]);
}

#[test]
fn another_team_neither_sees_holds_nor_gets_any() {
    let mut cluster = Cluster::new();
    cluster.crash(MARATHON, "db1");
    cluster.operate(OperatorAction::Team(Box::new(TeamRequest {
        change: serde_json::from_value(json!({"create": {"name": RIVAL, "admins": [RIVAL]}})).unwrap(),
        logins: Vec::new(),
        followers: Default::default(),
        has_anonymous_followers: false,
        force: true,
        is_checked: true,
    })));
    cluster.subscribe(RIVAL, true);

    let state = &cluster.state;
    let visible = View::of(state).visible_to(&state.policy.rights(caller(RIVAL).subject())).unwrap();
    assert_eq!(cluster.held(), parse(DB));
    assert!(visible.agents.values().all(|agent| agent.holds.is_empty()));
    assert!(!super::is_watching(state, &RIVAL.into()));

    cluster.step(Event::LinkLost { link: LinkId(1) });
    cluster.wait(601);
    assert!(cluster.shares(RIVAL, "/").is_empty());
}

#[test]
fn growth_takes_fixed_ports_and_accepted_reservations() {
    let role = Role::new("shop").unwrap();
    let free = parse("mem:50;mem(shop):30;mem(blog):500;ports:[81-89]");
    let choose = |need: Need| growth::choose(&need, &role, &parse(DB), &free);

    let ports = Need { ports: [80, 81].into(), port_count: 3, ..memory(168) };
    assert_eq!(choose(ports), Some(parse("mem(shop):30;mem:10;ports:[81-81,89-89]")));
    assert_eq!(choose(Need { roles: ["*".to_owned()].into(), ..memory(168) }), Some(parse("mem:40")));
    assert_eq!(choose(memory(209)), None);
    assert_eq!(choose(Need { ports: [443].into(), ..memory(1) }), None);
    assert_eq!(choose(Need { port_count: 11, ..memory(1) }), None);
}

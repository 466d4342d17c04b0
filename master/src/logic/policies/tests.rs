//! Tests of workload policies and the limits of teams, with the master's state.

use std::sync::Arc;
use std::time::Duration;

use model::{FrameworkId, Moment, Role, Timestamp};
use security::{Caller, SecretsKeys};
use serde_json::{Value, json};
use wire::v1;

use crate::logic::grants::GrantsRequest;
use crate::logic::secrets::{SecretChange, StoredSecret};
use crate::logic::team_limits::MAX_FRAMEWORKS;
use crate::logic::{
    AgentRegistration, CallId, Effect, Event, LinkId, OperatorAction, RegistryState, RoleConfig, RoleQuota,
    SchedulerAction, SchedulerEvent, Settings, State, StreamId, Subscription, fixture,
};

/// A closed cluster with one agent. /shop has a policy and a quota, /bank only a quota.
struct Master {
    state: State,
    now: Moment,
    /// Messages of refused calls, subscriptions and tasks.
    refusals: Vec<String>,
    counter: u64,
}

fn caller(name: &str) -> Caller {
    Caller { principal: Some(name.to_owned()), ..Caller::default() }
}

fn parse<T: wire::json::V1Message>(value: &Value) -> T {
    wire::json::from_slice(value.to_string().as_bytes()).unwrap()
}

fn scalar(name: &str, value: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": value}})
}

impl Master {
    fn new() -> Master {
        let grant = |who, path| json!({"who": who, "role": "edit", "path": path});
        let grants = json!({
            "version": 1,
            "grants": [grant("marathon", "/"), grant("anna", "/shop"), grant("bank", "/bank"), grant("carl", "/chat")],
            "policies": {
                "/shop": {"networks": ["shop"], "role": "shop"},
                "/shop/legacy": {"allow": ["no-image", "host-users"], "networks": ["shop"], "role": "shop"},
            },
        });
        let quota = RoleQuota { limits: [("cpus".to_owned(), 4.0)].into(), ..RoleQuota::default() };
        let config = Arc::new(RoleConfig { quota: Some(quota), weight: None });
        let contents = RegistryState {
            grants: Arc::new(serde_json::from_value(grants).unwrap()),
            roles: ["shop", "bank"].map(|role| (Role::new(role).unwrap(), config.clone())).into(),
            ..RegistryState::default()
        };
        let settings =
            Settings { max_agent_ping_timeouts: 1000, moved_ports: [28_000].into(), ..fixture::settings() };
        let state = State::new(settings, 1, Moment::ZERO);
        let mut master = Master { state, now: Moment::ZERO, refusals: Vec::new(), counter: 0 };
        master.step(Event::Elected(Box::new(contents)));
        let registration = Box::new(AgentRegistration {
            total: model::resources::parse("cpus:8;mem:4096;disk:1000;ports:[100-499]", &Role::star())
                .unwrap(),
            ..fixture::registration(1)
        });
        master.step(Event::AgentRegisters { link: LinkId(1), registration });
        let needs = wire::link::NetworkNeeds { cni_networks: vec!["shop".to_owned()], ..Default::default() };
        master.step(Event::NetworkNeeds { link: LinkId(1), needs: needs.into() });
        master
    }

    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.state.step(self.now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Persist { write_id, .. } => self.step(Event::Persisted { write_id, done: true }),
                Effect::ToAgent { link, message }
                    if matches!(*message, wire::link::from_master::Body::Ping(_)) =>
                {
                    self.step(Event::Pong { link, problem: None });
                }
                Effect::Answer { outcome: Err(error), .. } => self.refusals.push(error.to_string()),
                Effect::ToFramework { event: SchedulerEvent::Error(why), .. } => {
                    self.refusals.push(why.to_string());
                }
                Effect::ToFramework { event: SchedulerEvent::Update(status, _), .. } => {
                    assert_eq!(status.state(), v1::TaskState::TaskError, "{status:?}");
                    self.refusals.extend(status.message);
                }
                _ => {}
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now.after(Duration::from_secs(1));
            self.step(Event::Tick);
        }
        self.state.check_invariants().unwrap();
    }

    /// Subscribes a framework with the id `id`.
    fn subscribe(&mut self, id: &str, principal: &str, roles: &[&str]) {
        self.counter += 1;
        let info = json!({"id": {"value": id}, "name": id, "user": "nobody", "principal": principal, "roles": roles,
            "capabilities": [{"type": "MULTI_ROLE"}]});
        self.step(Event::Subscribe {
            stream: StreamId(self.counter),
            stream_token: "token".into(),
            caller: caller(principal),
            subscription: Subscription {
                info: Box::new(parse(&info)),
                suppressed_roles: Vec::new(),
                constraints: None,
            },
        });
    }

    fn call(&mut self, id: &str, action: SchedulerAction) {
        let stream_token = Some("token".to_owned());
        self.step(Event::Scheduler {
            call: CallId(1),
            framework: id.into(),
            caller: Box::default(),
            stream_token,
            action,
        });
    }

    fn offers(&self, id: &str) -> Vec<model::OfferId> {
        self.state.offers.ids_of(&FrameworkId::from(id))
    }

    fn decline(&mut self, id: &str) {
        self.call(id, SchedulerAction::Decline { offers: self.offers(id), refuse_seconds: Some(0.0) });
    }

    /// Accepts the next offer of framework `f`. Returns the first refusal, or an empty text.
    fn accept(&mut self, operation: &Value) -> String {
        self.wait(1);
        let operations = vec![parse(operation)];
        self.call(
            "f",
            SchedulerAction::Accept { offers: self.offers("f"), operations, refuse_seconds: Some(0.0) },
        );
        self.refusal()
    }

    fn refusal(&mut self) -> String {
        std::mem::take(&mut self.refusals).into_iter().next().unwrap_or_default()
    }

    /// A task that the policy of /shop allows, with a label for each path.
    fn task(&mut self, paths: &[&str]) -> Value {
        self.counter += 1;
        let labels: Vec<Value> =
            paths.iter().map(|path| json!({"key": "tepui.path", "value": path})).collect();
        let image = json!({"image": {"type": "DOCKER", "docker": {"name": "alpine"}}});
        json!({"name": "t", "task_id": {"value": format!("t{}", self.counter)}, "agent_id": {"value": "m-S0"},
            "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)], "command": {"value": "true"}, "labels": {"labels": labels},
            "container": {"type": "MESOS", "mesos": image, "network_infos": [{"name": "shop"}]}})
    }

    /// Launches such a task after a change.
    fn launch(&mut self, paths: &[&str], change: impl FnOnce(&mut Value)) -> String {
        let mut task = self.task(paths);
        change(&mut task);
        self.accept(&json!({"type": "LAUNCH", "launch": {"task_infos": [task]}}))
    }

    fn launch_group(&mut self, executor: &str, paths: &[&str]) -> String {
        let mut tasks: Vec<Value> = paths.iter().map(|path| self.task(&[path])).collect();
        tasks.iter_mut().for_each(|task| task["container"]["network_infos"] = json!([]));
        let executor = json!({"type": "DEFAULT", "executor_id": {"value": executor}, "framework_id": {"value": "f"},
            "resources": [scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 1.0)],
            "container": {"type": "MESOS", "network_infos": [{"name": "shop"}]}});
        let group = json!({"executor": executor, "task_group": {"tasks": tasks}});
        self.accept(&json!({"type": "LAUNCH_GROUP", "launch_group": group}))
    }

    fn operate(&mut self, principal: &str, action: OperatorAction) -> String {
        self.step(Event::Operator { call: CallId(1), caller: caller(principal), action });
        self.refusal()
    }

    fn reserve(&mut self, principal: &str, role: &str, mut resource: Value) -> String {
        resource["reservations"] = json!([{"type": "DYNAMIC", "role": role, "principal": principal}]);
        let operation = Box::new(parse(&json!({"type": "RESERVE", "reserve": {"resources": [resource]}})));
        self.operate(principal, OperatorAction::Operation { agent: "m-S0".into(), operation })
    }
}

fn with_framework(principal: &str, role: &str) -> Master {
    let mut master = Master::new();
    master.subscribe("f", principal, &[role]);
    master
}

#[track_caller]
fn assert_refused(message: &str, why: &str) {
    assert!(message.contains(why), "expected '{why}' in '{message}'");
}

fn without_image(task: &mut Value) {
    task["container"]["mesos"] = json!({});
}

#[test]
fn task_path_policy_applies_to_every_scheduler() {
    for principal in ["anna", "marathon"] {
        let mut master = with_framework(principal, "shop");
        assert_refused(&master.launch(&[], without_image), "tepui policy set /shop --allow=no-image");
        assert_refused(&master.launch(&["/shop/web"], without_image), "rule no-image");
        assert_eq!(master.launch(&[], |_| ()), "");
        assert_eq!(master.launch(&["/shop/legacy/a"], without_image), "");
        assert_eq!(master.state.tasks.len(), 2);
    }
}

#[test]
fn labels_cannot_bypass_the_workload_policy() {
    let mut master = with_framework("marathon", "shop");
    assert_refused(&master.launch(&["/other"], without_image), "role shop is under the workload policy");
    assert_refused(&master.launch(&["/shop/.."], without_image), "label tepui.path is invalid");
    assert_refused(&master.launch(&["/shop/legacy", "/shop/web"], without_image), "Remove that label");
    assert_refused(&with_framework("anna", "shop").launch(&["/bank"], |_| ()), "edit at /bank");
}

#[test]
fn tasks_run_in_the_role_that_has_their_quota() {
    assert_refused(&with_framework("marathon", "*").launch(&["/shop/web"], |_| ()), "requires the role shop");
    assert_eq!(with_framework("anna", "shop/batch").launch(&[], |_| ()), "");
    let on_host = |task: &mut Value| task["container"]["network_infos"] = json!([]);
    assert_refused(&with_framework("bank", "*").launch(&[], on_host), "doesn't cover the role *");
    assert_eq!(with_framework("bank", "bank").launch(&[], on_host), "");
}

#[test]
fn leftovers_of_a_deleted_team_do_not_start_unrestricted() {
    let mut master = with_framework("marathon", "shop");
    let grants = std::sync::Arc::make_mut(&mut master.state.policy.grants);
    grants.policies.clear();
    grants.deleted_teams.insert("shop".to_owned(), 0);
    assert_refused(&master.launch(&["/shop/web"], without_image), "the team of /shop was deleted");
}

#[test]
fn other_paths_cannot_join_a_teams_network() {
    let message = with_framework("bank", "bank").launch(&[], |_| ());
    assert_refused(&message, "the network shop belongs to another team");
}

#[test]
fn executor_cannot_mix_tasks_of_different_policies() {
    let mut master = with_framework("anna", "shop");
    assert_refused(&master.launch_group("e", &["/shop/a", "/shop/legacy"]), "different workload policies");
    assert_eq!(master.launch_group("e", &["/shop/legacy"]), "");
    assert_refused(&master.launch_group("e", &["/shop/a"]), "different workload policies");
    assert_eq!(master.launch_group("other", &["/shop/a", "/shop/b"]), "");
    assert_eq!(master.launch_group("other", &["/shop/c"]), "");
}

#[test]
fn restricted_tasks_announce_only_their_own_host_ports() {
    let mut master = with_framework("anna", "shop");
    let mut announce = |number: u16, scope: &str| {
        master.launch(&[], |task| {
            let port =
                json!({"number": number, "labels": {"labels": [{"key": "network-scope", "value": scope}]}});
            task["discovery"] = json!({"visibility": "FRAMEWORK", "ports": {"ports": [port]}});
            let range = json!({"range": [{"begin": number.min(150), "end": number.min(150)}]});
            task["resources"] =
                json!([scalar("mem", 32.0), {"name": "ports", "type": "RANGES", "ranges": range}]);
        })
    };
    assert_refused(&announce(5051, "host"), "announces the host port 5051");
    assert_eq!([announce(5051, "container"), announce(100, "host")], ["", ""]);
}

#[test]
fn restricted_tasks_use_no_memory_beyond_their_request() {
    let mut master = with_framework("anna", "shop");
    let refusal = master.launch(&[], |task| task["resources"] = json!([scalar("cpus", 0.1)]));
    assert_refused(&refusal, "less than 1 MB of memory");
    for limit in [json!(33), json!("Infinity")] {
        let refusal = master.launch(&[], |task| task["limits"] = json!({"mem": {"value": limit}}));
        assert_refused(&refusal, "--allow=beyond-quota");
    }
}

#[test]
fn one_team_cannot_take_all_ports_of_an_agent() {
    let ports = |first: u16, last: u16| json!({"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": first, "end": last}]}});
    let mut master = with_framework("anna", "shop");
    let launch = |master: &mut Master, ports: Value| {
        master.launch(&[], |task| task["resources"] = json!([scalar("mem", 32.0), ports]))
    };
    assert_eq!(launch(&mut master, ports(100, 199)), "");
    assert_eq!(master.reserve("anna", "shop/a", ports(200, 299)), "");
    assert_refused(&launch(&mut master, ports(300, 300)), "more than 200 ports");
    assert_refused(&master.reserve("anna", "shop", ports(300, 300)), "more than 200 ports");
    assert_eq!(master.reserve("bank", "bank", ports(300, 499)), "");
}

#[test]
fn a_policy_needs_a_role_that_the_master_allows() {
    let mut master = Master::new();
    Arc::make_mut(&mut master.state.policy.grants).rows[0].role = security::access::Role::Admin;
    let roles = Some([Role::new("shop").unwrap()].into());
    Arc::make_mut(&mut Arc::make_mut(&mut master.state.settings).sharing).roles = roles;
    let mut set = |role: &str| {
        let change = json!({"policy": {"path": "/new", "policy": {"role": role}}});
        let change = serde_json::from_value(change).unwrap();
        let request = GrantsRequest { change, logins: Vec::new(), force: false, team: None };
        master.operate("marathon", OperatorAction::Grants(request.into()))
    };
    assert_refused(&set("new"), "--roles");
    assert_eq!(set("shop"), "");
}

#[test]
fn members_cannot_reserve_beyond_their_quota() {
    let mut master = with_framework("bank", "bank");
    assert_eq!(master.offers("f").len(), 1);
    assert_eq!(master.reserve("bank", "bank/a", scalar("cpus", 3.0)), "");
    // The offer of 4 CPUs from before the reservation is gone.
    assert!(master.state.allocator.consumed(&Role::new("bank").unwrap()).get("cpus").as_f64() <= 4.0);
    assert_refused(&master.reserve("bank", "bank/b", scalar("cpus", 1.5)), "role bank has only cpus:1 left");
    assert_eq!(master.reserve("bank", "bank", scalar("cpus", 1.0)), "");
    assert_eq!(master.reserve("marathon", "bank", scalar("cpus", 1.0)), "");
    assert_eq!(master.reserve("bank", "bank", scalar("mem", 64.0)), "");
}

#[test]
fn one_team_cannot_use_up_the_reservations_of_an_agent() {
    let mut master = Master::new();
    let mut reserve = |numbers: std::ops::Range<usize>| {
        let reserved_disk = |number| {
            let mut disk = scalar("disk", 1.0);
            disk["reservations"] =
                json!([{"type": "DYNAMIC", "role": format!("shop/{number}"), "principal": "anna"}]);
            disk
        };
        let disks: Vec<_> = numbers.map(reserved_disk).collect();
        let operation = json!({"type": "RESERVE", "reserve": {"resources": disks}});
        master.operate(
            "anna",
            OperatorAction::Operation { agent: "m-S0".into(), operation: Box::new(parse(&operation)) },
        )
    };
    assert_eq!(reserve(0..400), "");
    assert_refused(&reserve(400..401), "at most 400");
}

#[test]
fn one_team_cannot_fill_the_secrets_store() {
    let mut master = Master::new();
    let keys = Arc::new(SecretsKeys::parse(&"a".repeat(32)).unwrap());
    master.state.secrets.keys = Arc::new(Ok(keys.clone()));
    let mut set = |principal: &str, path: &str, size: usize| {
        let sealed = keys.seal(path, &vec![0; size]).unwrap();
        let secret = Some(Arc::new(StoredSecret {
            sealed,
            changed: Timestamp::ZERO,
            changed_by: String::new(),
            revision: String::new(),
        }));
        master
            .operate(principal, OperatorAction::Secret(SecretChange { path: path.parse().unwrap(), secret }))
    };
    assert_eq!(set("anna", "/shop/a/large", 3 << 20), "");
    assert_refused(&set("anna", "/shop/b/large", 2 << 20), "/shop may have at most 500 secrets with 4 MB");
    assert_eq!(set("bank", "/bank/large", 2 << 20), "");
    assert_eq!(set("marathon", "/shop/b/large", 2 << 20), "");
    assert_eq!(set("anna", "/shop/b/large", 2 << 20), "", "a secret can always be rotated");
}

#[test]
fn a_team_has_a_limited_number_of_frameworks() {
    let mut master = Master::new();
    let roles: Vec<String> = (1..MAX_FRAMEWORKS).map(|number| format!("shop/{number}")).collect();
    master.subscribe("many", "anna", &roles.iter().map(String::as_str).collect::<Vec<_>>());
    master.subscribe("last", "anna", &["shop"]);
    master.subscribe("last", "anna", &["shop"]);
    assert_eq!(std::mem::take(&mut master.refusals), ["Framework failed over"]);
    master.subscribe("marathon", "marathon", &["shop"]);
    master.subscribe("other", "bank", &["bank"]);
    assert_eq!(master.refusal(), "");
    master.subscribe("excess", "anna", &["shop"]);
    assert_refused(&master.refusal(), "at most 256 frameworks");
}

/// The victim has a task, so DRF alone would always prefer the teams.
#[test]
fn teams_cannot_starve_others_by_holding_or_regaining_offers() {
    for victim in ["marathon", "anna"] {
        for declines in [false, true] {
            let mut master = with_framework(victim, "shop");
            assert_eq!(master.launch(&[], |_| ()), "");
            let hoarders = [("a", "carl", "chat/a"), ("b", "carl", "chat/b"), ("c", "bank", "bank")];
            hoarders.iter().for_each(|(id, principal, role)| master.subscribe(id, principal, &[role]));
            for _ in 0..3 {
                let has_ports = |master: &Master| {
                    let offers = master.offers("f");
                    offers.iter().any(|id| !master.state.offers.get(id).unwrap().resources.ports().is_empty())
                };
                let is_served = (0..25).any(|_| {
                    master.call(
                        "f",
                        SchedulerAction::Decline { offers: master.offers("f"), refuse_seconds: None },
                    );
                    if declines {
                        for (id, ..) in &hoarders {
                            master.decline(id);
                            master.call(id, SchedulerAction::Revive { roles: Vec::new() });
                        }
                    }
                    master.wait(1);
                    has_ports(&master)
                });
                assert!(is_served, "{victim}, declines: {declines}");
            }
        }
    }
}

#[test]
fn only_attached_tasks_stop_when_their_user_loses_access() {
    for (name, label, stays) in
        [("tepui run: sh", "other", false), ("tepui run: sh", "tepui.run", true), ("spark", "other", true)]
    {
        let mut master = with_framework("anna", "shop");
        assert_eq!(master.launch(&[], |_| {}), "");
        let id = FrameworkId::from("f");
        master.state.frameworks.update(&id, |row| {
            let info = Arc::make_mut(&mut row.info);
            info.name = name.into();
            info.labels = Some(parse(&json!({"labels": [{"key": label}]})));
        });
        let mut grants = master.state.policy.grants.clone();
        Arc::make_mut(&mut grants).rows.clear();
        crate::logic::grants::enforce(&mut master.state, grants);
        assert_eq!(master.state.frameworks.contains(&id), stays, "{name}, {label}");
    }
}

#[test]
fn tasks_outlive_the_credentials_of_their_scheduler_by_a_day() {
    let mut master = with_framework("marathon", "shop");
    assert_eq!(master.launch(&["/shop/web"], |_| {}), "");
    let id = FrameworkId::from("f");
    let stream = master.state.frameworks.get(&id).unwrap().stream.unwrap();
    master.step(Event::StreamRevoked { stream });
    master.wait(100);
    assert!(master.state.frameworks.get(&id).unwrap().stream.is_none());
    master.now = master.now.after(Duration::from_secs(24 * 3600));
    master.wait(1);
    assert!(!master.state.frameworks.contains(&id));
}

#[test]
fn only_offers_to_team_members_expire() {
    for (principal, stays) in [("marathon", true), ("anna", false)] {
        let mut master = with_framework(principal, "shop");
        let first = master.offers("f");
        master.wait(9);
        assert_eq!(master.offers("f"), first);
        master.wait(3);
        assert_eq!((master.offers("f").len(), master.offers("f") == first), (1, stays));
    }
}

#[test]
fn moved_ports_of_the_servers_are_refused_at_submission_and_at_launch() {
    let mut master = with_framework("marathon", "shop");
    let mut submit = |path: &str, claim: &str| {
        let check = json!({"check": {"framework": "f", "apps": {path: [claim]}}});
        master.operate("marathon", OperatorAction::Claims(serde_json::from_value(check).unwrap()))
    };
    assert_refused(&submit("/shop/web", "port:28000"), "reserved port 28000");
    assert_eq!(submit("/shop/web", "port:28001"), "");
    assert_eq!(submit("/bank/web", "port:28000"), "");

    let mut launch = |port: &str| {
        let labels = json!({"labels": [{"key": "tepui.publish", "value": port}]});
        let ports = json!({"ports": [{"number": 80, "labels": labels}]});
        master.launch(&["/shop/web"], |task| {
            task["discovery"] = json!({"visibility": "FRAMEWORK", "ports": ports});
        })
    };
    assert_refused(&launch("28000"), "reserved port 28000");
    assert_eq!(launch("28001"), "");
}

#[test]
fn refusal_of_a_stack_names_its_remedy() {
    let mut master = Master::new();
    master.subscribe("f", "marathon", &["shop"]);
    let unlimited = |task: &mut Value| task["limits"] = json!({"mem": {"value": 64.0}});
    let alone = master.launch(&["/shop/web"], unlimited);
    assert!(alone.contains("rule beyond-quota") && !alone.contains("tepui apply"), "{alone}");

    let in_stack = master.launch(&["/shop/web"], |task| {
        unlimited(task);
        task["labels"]["labels"].as_array_mut().unwrap().push(json!({"key": "tepui.stack", "value": "shop"}));
    });
    assert!(in_stack.contains("run `tepui apply`") && in_stack.contains("rule beyond-quota"), "{in_stack}");
}

#[test]
fn joining_a_network_namespace_needs_the_role_edit_at_its_owner() {
    let mut master = Master::new();
    master.subscribe("f", "anna", &["shop"]);
    let mut join = |owner: &str| {
        let parameters = json!([{"key": "network", "value": "none"}, {"key": "network-of", "value": owner}]);
        let container = json!({"type": "DOCKER", "docker": {"image": "alpine", "parameters": parameters}});
        master.launch(&["/shop/app"], |task| task["container"] = container)
    };

    assert_eq!(join("/shop/vpn"), "");
    let refusal = join("/bank/vpn");
    assert!(refusal.contains("no authorized to launch task"), "{refusal}");
}

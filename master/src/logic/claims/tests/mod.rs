//! Tests of claims with a whole master and its registry. `anna` edits `/shop`, `ben` edits `/bank`, and `ops` everything.

mod inside_a_team;

use std::time::Duration;

use model::{AgentId, FrameworkId, Moment, Role, resources};
use security::Caller;
use serde_json::{Value, json};

use super::table::MAX_PER_TEAM;
use super::*;
use crate::logic::fixture::{self, registration};
use crate::logic::{
    AgentReport, CallId, Event, GrantsRequest, LinkId, OperatorAction, OperatorEvent, RegistryState,
    ReportedTask, SchedulerAction, SchedulerEvent, Settings, StreamId, Subscription, TaskKey,
};

const DAY: Duration = Duration::from_secs(86_400);
const BANK: (&str, &str) = ("HAPROXY_0_VHOST", "bank.example");

struct Cluster {
    state: State,
    now: Moment,
    registry: RegistryState,
    count: u64,
}

fn caller(name: &str) -> Caller {
    Caller { principal: Some(name.to_owned()), ..Caller::default() }
}

fn agent() -> AgentId {
    AgentId::from("m-S0")
}

fn labels(path: &str, more: &[(&str, &str)]) -> Option<v1::Labels> {
    let label =
        |(key, value): &(&str, &str)| v1::Label { key: (*key).to_owned(), value: Some((*value).to_owned()) };
    Some(v1::Labels { labels: [(PATH_LABEL, path)].iter().chain(more).map(label).collect() })
}

impl Cluster {
    /// A cluster without teams, with one agent and the framework `marathon`.
    fn open() -> Cluster {
        let mut cluster = Cluster::elect(RegistryState::default());
        cluster.step(Event::AgentRegisters { link: LinkId(1), registration: registration(1).into() });
        cluster.subscribe("ops", "marathon", "marathon", "*");
        cluster
    }

    fn new() -> Cluster {
        let mut cluster = Cluster::open();
        cluster.add_teams();
        cluster
    }

    fn elect(registry: RegistryState) -> Cluster {
        let settings = Settings {
            agent_ping_timeout: DAY,
            heartbeat_interval: DAY,
            agent_reregister_timeout: Duration::from_secs(600),
            ..fixture::settings()
        };
        let now = Moment::ZERO;
        let mut cluster = Cluster { state: State::new(settings, 1, now), now, registry, count: 1 };
        cluster.step(Event::Elected(cluster.registry.clone().into()));
        cluster
    }

    /// A new leader, to which the agent reports its tasks in the opposite order.
    fn fail_over(&self, registry: RegistryState) -> Cluster {
        let reported = |task: &Arc<Task>| {
            let info = v1::Task {
                task_id: (&task.id).into(),
                framework_id: (&task.framework).into(),
                agent_id: (&agent()).into(),
                state: v1::TaskState::TaskRunning.into(),
                ..(*task.info).clone()
            };
            ReportedTask::new(info, None, task.resources.clone(), None)
        };
        let report = AgentReport {
            tasks: self.state.tasks.values().rev().map(reported).collect(),
            frameworks: self.state.frameworks.values().rev().map(|row| row.info.clone()).collect(),
            ..AgentReport::new(registration(1))
        };
        let mut next = Cluster::elect(registry);
        next.step(Event::AgentReregisters { link: LinkId(1), agent: agent(), report: report.into() });
        next
    }

    fn add_teams(&mut self) {
        let grants = [("ops", "admin", "/"), ("anna", "edit", "/shop"), ("ben", "edit", "/bank")];
        let grants =
            grants.map(|(who, role, path)| json!({"grant": {"who": who, "role": role, "path": path}}));
        for change in grants.into_iter().chain([json!({"revoke": {"who": "everyone", "path": "/"}})]) {
            let change = serde_json::from_value(change).unwrap();
            let request = GrantsRequest { change, logins: Vec::new(), force: false, team: None };
            self.operate("ops", OperatorAction::Grants(request.into())).unwrap();
        }
    }

    fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.state.step(self.now, event, &mut effects);
        self.state.check_invariants().unwrap();
        for effect in effects.clone() {
            if let Effect::Persist { write_id, change } = effect {
                self.registry.apply(&change);
                effects.extend(self.step(Event::Persisted { write_id, done: true }));
            }
        }
        effects
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.step(Event::Tick);
    }

    fn operate(&mut self, who: &str, action: OperatorAction) -> Result<(), String> {
        let effects = self.step(Event::Operator { call: CallId(1), caller: caller(who), action });
        let mut answers = effects.into_iter().filter_map(|effect| match effect {
            Effect::Answer { outcome, .. } => Some(outcome.map_err(|error| error.to_string())),
            _ => None,
        });
        answers.next().unwrap()
    }

    fn call(&mut self, who: &str, body: Value) -> Result<(), String> {
        self.operate(who, OperatorAction::Claims(serde_json::from_value(body).unwrap()))
    }

    fn declare(&mut self, path: &str, claims: &[&str]) -> Result<(), String> {
        self.call("ops", json!({"declare": {"framework": "marathon", "apps": {path: claims}}}))
    }

    fn subscribe(&mut self, who: &str, id: &str, name: &str, role: &str) {
        self.count += 1;
        let info = v1::FrameworkInfo {
            id: Some((&FrameworkId::from(id)).into()),
            name: name.to_owned(),
            user: "u".to_owned(),
            principal: Some(who.to_owned()),
            role: Some(role.to_owned()),
            webui_url: Some("http://10.0.0.66/".to_owned()),
            ..Default::default()
        };
        self.step(Event::Subscribe {
            stream: StreamId(self.count),
            stream_token: "t".into(),
            caller: caller(who),
            subscription: Subscription { info: info.into(), suppressed_roles: Vec::new(), constraints: None },
        });
    }

    /// Lets `marathon` launch a task whose id is its name. The error is the message of its status.
    fn launch(&mut self, name: &str, path: &str, more: &[(&str, &str)]) -> Result<(), String> {
        self.pass(Duration::from_secs(2));
        let task = v1::TaskInfo {
            name: name.to_owned(),
            task_id: v1::TaskId { value: name.to_owned() },
            agent_id: (&agent()).into(),
            resources: resources::parse("cpus:0.01;mem:1", &Role::star()).unwrap().to_wire(),
            command: Some(v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() }),
            labels: labels(path, more),
            discovery: Some(v1::DiscoveryInfo {
                ports: Some(v1::Ports { ports: vec![v1::Port { number: 31_000, ..Default::default() }] }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let operation = v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::Launch.into()),
            launch: Some(v1::offer::operation::Launch { task_infos: vec![task] }),
            ..Default::default()
        };
        let offers = self.state.offers.keys().cloned().collect();
        let effects = self.step(Event::Scheduler {
            call: CallId(1),
            framework: "marathon".into(),
            caller: caller("ops").into(),
            stream_token: Some("t".to_owned()),
            action: SchedulerAction::Accept {
                offers,
                operations: vec![operation],
                refuse_seconds: Some(0.0),
            },
        });
        effects.into_iter().try_for_each(|effect| match effect {
            Effect::ToFramework { event: SchedulerEvent::Update(status, _), .. } => {
                Err(status.message().to_owned())
            }
            _ => Ok(()),
        })
    }

    /// The names that a task of `marathon` doesn't own.
    fn unowned(&self, task: &str) -> Vec<String> {
        let framework = self.state.frameworks.get(&FrameworkId::from("marathon")).unwrap();
        let task = self.state.tasks.get(&TaskKey::new(&"marathon".into(), task)).unwrap();
        self.state.claims.table.standing_of(framework, task).unwrap().unowned.into_iter().collect()
    }

    fn is_published(&self, framework: &str) -> bool {
        let framework = self.state.frameworks.get(&FrameworkId::from(framework)).unwrap();
        self.state.claims.table.standing_of_framework(framework).is_none()
    }
}

#[test]
fn launch_claiming_another_teams_name_is_rejected() {
    let mut cluster = Cluster::new();
    let vip = ("vip_PORT0", "tcp://db:5432");
    let port = ("HAPROXY_0_PORT", "10000");
    let service = ("DCOS_SERVICE_NAME", "bank/ledger");
    cluster.launch("vault", "/bank/vault", &[BANK, vip, port, service]).unwrap();
    for label in [
        ("HAPROXY_2_VHOST", "BANK.example."),
        ("traefik.http.routers.x.rule", "Host(`bank.example`) && PathPrefix(`/login`)"),
        ("vip_PORT0", "udp:///DB:53"),
        port,
        ("DCOS_SERVICE_NAME", "/bank/"),
    ] {
        for path in ["/shop/x", "/no-team"] {
            let why = cluster.launch("x", path, &[label]).unwrap_err();
            assert!(why.contains("is taken") && !why.contains("vault"), "{why}");
        }
    }
    cluster.launch("second", "/bank/second", &[BANK, vip, port, service]).unwrap();
    assert!(cluster.unowned("second").is_empty());
}

#[test]
fn teams_cannot_claim_reserved_names_or_out_of_range_vips() {
    let mut cluster = Cluster::new();
    let outside = ("vip_PORT0", "tcp://10.0.0.9:5000");
    for (label, expected) in [
        (outside, "outside of 11.0.0.0/8"),
        (("vip_PORT0", "tcp://[fd01::1]:80"), "outside of 11.0.0.0/8"),
        (("DCOS_SERVICE_NAME", "marathon/v2"), "reserved"),
        (("HAPROXY_0_VHOST", "*.com"), "reserved"),
        (("traefik.http.routers.x.rule", "PathPrefix(`/login`)"), "reserved"),
    ] {
        let why = cluster.launch("x", "/shop/x", &[label]).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
    cluster.launch("inside", "/shop/x", &[("vip_PORT0", "tcp://11.1.2.3:80")]).unwrap();
    cluster.launch("infra", "/infra", &[outside, ("HAPROXY_0_VHOST", "*")]).unwrap();
    cluster.launch("web", "/bank/web", &[BANK]).unwrap();
    let share = json!({"share": {"name": "vip:10.0.0.8", "path": "/shop"}});
    assert!(cluster.call("anna", share).unwrap_err().contains("for the whole cluster"));
}

#[test]
fn app_keeps_its_claims_without_tasks_and_across_failovers() {
    let mut cluster = Cluster::new();
    cluster.declare("/bank/web", &["host:*.bank.example", "dns:web-bank.marathon"]).unwrap();
    for _ in 0..3 {
        cluster.pass(Duration::from_secs(900));
    }
    let mut cluster = cluster.fail_over(cluster.registry.clone());
    cluster.subscribe("ops", "marathon", "marathon", "*");
    assert!(cluster.launch("x", "/shop/x", &[("HAPROXY_0_VHOST", "www.bank.example")]).is_err());
    // A name that no label asks for doesn't stop the task.
    cluster.launch("web_bank", "/shop/x", &[]).unwrap();
    assert_eq!(cluster.unowned("web_bank"), ["dns:web-bank.marathon"]);
    let check = json!({"check": {"framework": "marathon", "apps": {"/shop/x": ["host:a.bank.example"]}}});
    assert!(cluster.call("ops", check.clone()).is_err());
    let withdrawal = json!({"declare": {"framework": "marathon", "apps": {"/bank/web": []}}});
    assert!(cluster.call("anna", withdrawal).unwrap_err().contains("not allowed"));
    cluster.declare("/bank/web", &[]).unwrap();
    cluster.call("ops", check).unwrap();
    cluster.declare("/bank/web", &["host:a.bank.example"]).expect("a check records nothing");
}

#[test]
fn sharing_a_host_name_requires_edit_rights_on_both_paths() {
    let mut cluster = Cluster::new();
    cluster
        .launch("web", "/bank/web", &[BANK, ("HAPROXY_1_VHOST", BANK.1), ("HAPROXY_1_PATH", "/api")])
        .unwrap();
    let share = json!({"share": {"name": "host:bank.example", "path": "/shop"}});
    assert!(!cluster.call("anna", share.clone()).unwrap_err().contains("/bank"));
    assert!(cluster.call("ben", share.clone()).is_err());
    cluster.call("ops", share).unwrap();
    for taken in ["/", "/API/login", "/a"] {
        assert!(cluster.launch("x", "/shop/x", &[BANK, ("HAPROXY_0_PATH", taken)]).is_err(), "{taken}");
    }
    cluster.launch("x", "/shop/x", &[BANK, ("HAPROXY_0_PATH", "/shop")]).unwrap();
    let release = |path: &str| json!({"release": {"name": "host:bank.example", "path": path}});
    assert!(cluster.call("anna", release("/bank")).is_err());
    cluster.step(Event::Watch { stream: StreamId(99), caller: caller("ops") });
    let action = OperatorAction::Claims(serde_json::from_value(release("/shop")).unwrap());
    let effects = cluster.step(Event::Operator { call: CallId(1), caller: caller("ops"), action });
    let is_demotion = |effect: &Effect| match effect {
        Effect::ToOperators(OperatorEvent::EndpointChanged(_, _, Some(standing))) => {
            !standing.unowned.is_empty()
        }
        _ => false,
    };
    assert_eq!(effects.iter().filter(|effect| is_demotion(effect)).count(), 1);
    // The order in which a new leader learns of the tasks makes no difference.
    let cluster = cluster.fail_over(cluster.registry.clone());
    assert_eq!(cluster.unowned("x"), ["host:bank.example"]);
    assert!(cluster.unowned("web").is_empty());
}

#[test]
fn vip_routes_only_to_its_owners_tasks() {
    let mut cluster = Cluster::new();
    cluster.launch("db", "/bank/db", &[("vip_PORT0", "tcp://db:5432")]).unwrap();
    let mut cluster = cluster.fail_over(cluster.registry.clone());
    let has_instance =
        |cluster: &Cluster| cluster.state.vips.ports.values().any(|port| port.has_only(|_| true));
    assert!(has_instance(&cluster));
    // Its address is the owner's, too.
    let address = cluster.state.vips.addresses.values().next().unwrap().address;
    assert!(cluster.declare("/shop/x", &[&format!("vip:{address}")]).unwrap_err().contains("is taken"));
    cluster.call("ben", json!({"release": {"name": "vip:db.marathon"}})).unwrap();
    assert!(!has_instance(&cluster));
}

#[test]
fn names_shared_before_teams_existed_stay_shared() {
    let mut cluster = Cluster::open();
    cluster.launch("web", "/bank/web", &[BANK]).unwrap();
    cluster.launch("x", "/shop/x", &[BANK, ("vip_PORT0", "tcp://10.0.0.9:1")]).unwrap();
    assert!(cluster.registry.claims.is_empty(), "a cluster without teams records nothing");
    cluster.add_teams();
    let upgraded =
        cluster.fail_over(RegistryState { claims: ClaimRecords::new(), ..cluster.registry.clone() });
    for mut cluster in [cluster, upgraded] {
        assert!(cluster.unowned("web").is_empty() && cluster.unowned("x").is_empty());
        cluster.declare("/shop/x", &["host:bank.example"]).unwrap();
        cluster.declare("/bank/other", &["host:bank.example"]).unwrap();
        assert!(cluster.declare("/blog", &["host:bank.example"]).is_err());
    }
}

#[test]
fn frameworks_are_published_only_under_names_they_own() {
    let mut cluster = Cluster::new();
    cluster.subscribe("ben", "first", "kafka", "bank");
    for name in ["Kafka", "broker.kafka", "leader", "master0", "bank.marathon", "x.slave", "chronos", "first"]
    {
        cluster.subscribe("anna", "second", name, "shop");
        assert!(!cluster.is_published("second"), "{name}");
    }
    cluster.subscribe("anna", "second", "kafka", "shop");
    let mut cluster = cluster.fail_over(cluster.registry.clone());
    assert!(
        cluster.is_published("marathon") && cluster.is_published("first") && !cluster.is_published("second")
    );
    cluster.operate("ben", OperatorAction::Teardown { framework: "first".into() }).unwrap();
    assert!(cluster.is_published("second"));
}

#[test]
fn claims_are_released_after_their_tasks_are_gone() {
    let mut cluster = Cluster::new();
    cluster.launch("web", "/bank/web", &[BANK]).unwrap();
    for _ in 0..3 {
        cluster.pass(Duration::from_secs(900));
    }
    assert!(cluster.declare("/shop/x", &["host:bank.example"]).is_err());
    cluster.state.drop_task(&TaskKey::new(&"marathon".into(), "web"));
    cluster.pass(Duration::from_secs(900));
    assert!(cluster.declare("/shop/x", &["host:bank.example"]).is_err(), "it may be in a crash loop");
    cluster.pass(Duration::from_secs(900));
    cluster.declare("/shop/x", &["host:bank.example"]).unwrap();
    cluster.operate("ops", OperatorAction::Teardown { framework: "marathon".into() }).unwrap();
    assert!(cluster.registry.claims.is_empty());
}

#[test]
fn the_claims_of_a_team_are_limited() {
    let mut cluster = Cluster::new();
    let holder = Holder { framework: "marathon".into(), source: Source::App, path: Path::of("/shop/many") };
    for port in (1..).take(MAX_PER_TEAM) {
        cluster.state.claims.table.insert(ClaimRow { holder: holder.clone(), name: Claim::port(port) });
    }
    assert!(cluster.declare("/shop/x", &["host:shop.example"]).unwrap_err().contains("20000 claims"));
    assert!(cluster.launch("x", "/shop/x", &[BANK]).unwrap_err().contains("20000 claims"));
    cluster.launch("web", "/bank/web", &[BANK]).unwrap();
}

//! Tests of VIPs with a whole master, its registry, and agents that apply what they get.

use std::collections::VecDeque;

use model::{Moment, Role};
use wire::link;
use wire::link::from_master::Body;
use wire::v1;
use wire::v1::TaskState::{TaskFinished, TaskKilling, TaskRunning};
use wire::v1::network_info::PortMapping;

use super::*;
use crate::logic::fixture::{self, registration};
use crate::logic::{
    AgentReport, CallId, Caller, Effect, Event, LinkId, RegistryOperation, RegistryState, ReportedExecutor,
    ReportedTask, SchedulerAction, Settings, StreamId, Subscription, WriteId,
};

mod endpoints;
mod isolation;
mod services;

const HOUR: Duration = Duration::from_secs(3600);
const SECOND: Duration = Duration::from_secs(1);

/// A master with its registry. Agents are numbered. The links of agent 7 are 7, 107, 207 and so on.
struct Cluster {
    state: State,
    now: Moment,
    registry: RegistryState,
    /// Whether writes to the registry wait.
    is_held: bool,
    writes: VecDeque<(WriteId, RegistryOperation)>,
    /// The virtual ports that each agent knows, with the instances behind them. Draining ones are in brackets.
    tables: BTreeMap<u64, BTreeMap<String, String>>,
    /// Number of messages about VIPs.
    sent: usize,
    isolation: Vec<(LinkId, link::Isolation)>,
    services: Vec<link::Services>,
}

fn settings() -> Settings {
    let hours = |count| HOUR * count;
    Settings {
        agent_ping_timeout: hours(1),
        agent_reregister_timeout: hours(1),
        registry_max_agent_age: hours(2),
        ..fixture::settings()
    }
}

fn agent_id(number: u64) -> AgentId {
    AgentId::new(format!("m-S{}", number - 1))
}

/// A running task of a framework, with a label for its port.
fn task(framework: &str, id: &str, port: u32, value: &str) -> v1::Task {
    let label = v1::Label { key: "VIP_0".to_owned(), value: Some(value.to_owned()) };
    let labels = Some(v1::Labels { labels: vec![label] });
    let port = v1::Port { number: port, protocol: Some("tcp".to_owned()), labels, ..Default::default() };
    let ports = Some(v1::Ports { ports: vec![port] });
    v1::Task {
        task_id: v1::TaskId { value: id.to_owned() },
        framework_id: v1::FrameworkId { value: framework.to_owned() },
        state: v1::TaskState::TaskRunning.into(),
        discovery: Some(Box::new(v1::DiscoveryInfo { ports, ..Default::default() })),
        ..Default::default()
    }
}

fn web(id: &str, port: u32) -> v1::Task {
    task("marathon", id, port, "/web:80")
}

/// A framework whose id is also its name and its role.
fn framework(id: &v1::FrameworkId) -> v1::FrameworkInfo {
    v1::FrameworkInfo {
        user: "u".to_owned(),
        name: id.value.clone(),
        id: Some(id.clone()),
        role: Some(id.value.clone()),
        checkpoint: Some(true),
        ..Default::default()
    }
}

impl Cluster {
    fn new(agents: u64) -> Cluster {
        Cluster::with(settings(), agents)
    }

    fn with(settings: Settings, agents: u64) -> Cluster {
        let now = Moment::ZERO;
        let mut cluster = Cluster {
            state: State::new(settings, 1, now),
            now,
            registry: RegistryState::default(),
            is_held: false,
            writes: VecDeque::new(),
            tables: BTreeMap::new(),
            sent: 0,
            isolation: Vec::new(),
            services: Vec::new(),
        };
        cluster.step(Event::Elected(Box::default()));
        for number in 1..=agents {
            let registration = Box::new(registration(number));
            cluster.step(Event::AgentRegisters { link: LinkId(number), registration });
        }
        cluster
    }

    fn step(&mut self, event: Event) {
        let (mut out, mut pings) = (Vec::new(), Vec::new());
        self.state.step(self.now, event, &mut out);
        self.state.check_invariants().unwrap();
        for effect in out {
            match effect {
                Effect::Persist { write_id, change } => self.writes.push_back((write_id, change)),
                Effect::ToAgent { link, message } => match *message {
                    Body::Ping(_) => pings.push(link),
                    Body::VirtualAddresses(message) => self.apply(link, message),
                    Body::Services(message) => self.services.push(message),
                    Body::Isolation(message) => self.isolation.push((link, *message)),
                    _ => {}
                },
                _ => {}
            }
        }
        if !self.is_held {
            self.write();
        }
        for link in pings {
            self.step(Event::Pong { link, problem: None });
        }
    }

    fn apply(&mut self, link: LinkId, message: link::VirtualAddresses) {
        self.sent += 1;
        assert_eq!(message.range, "11.0.0.0/8");
        let table = self.tables.entry(link.0 % 100).or_default();
        if message.complete {
            table.clear();
        }
        for entry in message.addresses {
            assert_eq!(entry.protocol, "tcp");
            let draining = entry.draining.iter().map(|address| format!("({address})"));
            let backends: Vec<String> = entry.backends.iter().cloned().chain(draining).collect();
            let port = format!("{}:{}", entry.address, entry.port);
            if entry.removed {
                table.remove(&port);
            } else {
                table.insert(port, backends.join(" "));
            }
        }
    }

    /// Completes all writes to the registry.
    fn write(&mut self) {
        while let Some((write_id, change)) = self.writes.pop_front() {
            self.registry.apply(&change);
            self.step(Event::Persisted { write_id, done: true });
        }
        assert_eq!(*self.state.vips.addresses, self.registry.virtual_addresses);
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now.after(time);
        while let Some(due) = self.state.next_wakeup().filter(|due| *due <= end) {
            self.now = self.now.after(due.since(self.now));
            self.step(Event::Tick);
        }
        self.now = end;
    }

    /// An agent registers again on a new link, with these tasks and executors.
    fn report_all(&mut self, link: u64, tasks: &[v1::Task], executors: Vec<ReportedExecutor>) {
        let agent = agent_id(link % 100);
        let reported = |task: &v1::Task| {
            let role = Role::new(&task.framework_id.value).unwrap();
            let resources = model::resources::parse("cpus:0.01", &Role::star()).unwrap();
            let task = v1::Task { agent_id: (&agent).into(), ..task.clone() };
            ReportedTask::new(task, None, resources.allocated_to(Some(&role)), None)
        };
        let report = AgentReport {
            tasks: tasks.iter().map(reported).collect(),
            executors,
            frameworks: tasks.iter().map(|task| framework(&task.framework_id).into()).collect(),
            ..AgentReport::new(registration(link % 100))
        };
        self.step(Event::AgentReregisters { link: LinkId(link), agent, report: Box::new(report) });
    }

    fn report(&mut self, link: u64, tasks: &[v1::Task]) {
        self.report_all(link, tasks, Vec::new());
    }

    /// A task of the framework `marathon` has a new status.
    fn status(&mut self, link: u64, task: &str, state: v1::TaskState, healthy: Option<bool>) {
        let status = v1::TaskStatus {
            task_id: v1::TaskId { value: task.to_owned() },
            state: state.into(),
            healthy,
            uuid: Some(vec![1; 16].into()),
            ..Default::default()
        };
        self.step(Event::TaskUpdate {
            link: LinkId(link),
            framework: "marathon".into(),
            launch: None,
            status: Box::new(status),
            latest_state: state.into(),
            end_reason: None,
        });
    }

    /// What an agent knows, after the changes of the last second.
    fn table(&mut self, number: u64) -> String {
        self.pass(SECOND);
        let rows = self.tables.get(&number).into_iter().flatten();
        rows.map(|(port, backends)| format!("{port} = {backends}")).collect::<Vec<_>>().join(", ")
    }

    /// Elects another master, which reads the registry.
    fn fail_over(&mut self) {
        self.state = State::new(settings(), 1, self.now);
        self.step(Event::Elected(Box::new(self.registry.clone())));
    }
}

#[test]
fn vip_backends_track_task_changes() {
    let mut cluster = Cluster::new(2);
    cluster.report(101, &[web("t1", 31_001), web("t2", 31_002)]);
    cluster.report(102, &[web("t3", 31_001)]);
    let all = "11.0.0.1:80 = 10.9.0.1:31001 10.9.0.1:31002 10.9.0.2:31001";
    assert_eq!((cluster.table(1).as_str(), cluster.table(2).as_str()), (all, all));
    let unhealthy = "11.0.0.1:80 = 10.9.0.1:31002 10.9.0.2:31001 (10.9.0.1:31001)";
    cluster.status(101, "t1", TaskRunning, Some(false));
    assert_eq!(cluster.table(2), unhealthy);
    cluster.status(101, "t1", TaskRunning, Some(true));
    assert_eq!(cluster.table(2), all);
    cluster.status(101, "t1", TaskKilling, None);
    assert_eq!(cluster.table(2), unhealthy);
    cluster.status(101, "t1", TaskFinished, None);
    assert_eq!(cluster.table(2), "11.0.0.1:80 = 10.9.0.1:31002 10.9.0.2:31001");
    // Connections are refused while there is none.
    cluster.status(101, "t2", TaskFinished, None);
    cluster.status(102, "t3", TaskFinished, None);
    assert_eq!(cluster.table(2), "11.0.0.1:80 = ");
}

#[test]
fn a_task_drains_as_soon_as_its_kill_is_requested() {
    let mut cluster = Cluster::new(1);
    cluster.report(101, &[web("t1", 31_001), web("t2", 31_002)]);
    let info = Box::new(framework(&v1::FrameworkId { value: "marathon".to_owned() }));
    let (stream, stream_token, caller) = (StreamId(1), "token".into(), Caller::default());
    cluster.step(Event::Subscribe {
        stream,
        stream_token,
        caller,
        subscription: Subscription { constraints: None, info, suppressed_roles: Vec::new() },
    });
    cluster.step(Event::Scheduler {
        call: CallId(1),
        framework: "marathon".into(),
        caller: Box::default(),
        stream_token: Some("token".to_owned()),
        action: SchedulerAction::Kill { task: "t1".into(), agent: None, grace: None },
    });
    assert_eq!(cluster.table(1), "11.0.0.1:80 = 10.9.0.1:31002 (10.9.0.1:31001)");
}

#[test]
fn a_task_with_a_health_check_waits_for_its_first_success() {
    let mut cluster = Cluster::new(1);
    let checked = v1::Task { health_check: Some(Box::default()), ..web("t1", 31_001) };
    cluster.report(101, &[checked]);
    assert_eq!(cluster.table(1), "11.0.0.1:80 = (10.9.0.1:31001)");
    cluster.status(101, "t1", TaskRunning, Some(true));
    assert_eq!(cluster.table(1), "11.0.0.1:80 = 10.9.0.1:31001");
}

#[test]
fn vip_is_stored_before_it_is_sent_to_agents() {
    let mut cluster = Cluster::new(1);
    cluster.is_held = true;
    cluster.report(101, &[web("t1", 31_001)]);
    assert_eq!((cluster.writes.len(), cluster.sent), (1, 0));
    cluster.is_held = false;
    cluster.write();
    // The first change is sent at once.
    assert_eq!((cluster.tables[&1].len(), cluster.sent), (1, 1));
}

#[test]
fn vip_changes_are_coalesced() {
    let mut cluster = Cluster::new(1);
    cluster.report(101, &[web("t1", 31_001)]);
    assert_eq!(cluster.sent, 1);
    for number in 0..100 {
        cluster.status(101, "t1", TaskRunning, Some(number % 2 == 0));
        cluster.pass(Duration::from_millis(10));
    }
    assert!((2..=5).contains(&cluster.sent), "{} messages in a second", cluster.sent);
    assert_eq!(cluster.table(1), "11.0.0.1:80 = (10.9.0.1:31001)");
    let sent = cluster.sent;
    cluster.status(101, "t1", TaskRunning, Some(true));
    assert_eq!(cluster.sent, sent + 1, "the first change after a pause is sent at once");
    // Nothing changes.
    cluster.status(101, "t1", TaskRunning, Some(true));
    cluster.pass(HOUR);
    assert_eq!(cluster.sent, sent + 1);
}

#[test]
fn agents_get_the_full_vip_table_on_registration_unless_empty() {
    let mut cluster = Cluster::new(2);
    cluster.report(101, &[v1::Task { discovery: None, ..web("t1", 31_001) }]);
    cluster.pass(SECOND);
    assert_eq!(cluster.sent, 0);
    cluster.report(201, &[web("t2", 31_002)]);
    cluster.step(Event::LinkLost { link: LinkId(2) });
    cluster.status(201, "t2", TaskFinished, None);
    cluster.report(201, &[web("t3", 31_003), task("marathon", "t4", 31_004, "/db:5432")]);
    let all = "11.0.0.1:80 = 10.9.0.1:31003, 11.0.0.2:5432 = 10.9.0.1:31004";
    assert_eq!((cluster.table(1).as_str(), cluster.table(2).as_str()), (all, "11.0.0.1:80 = 10.9.0.1:31002"));
    cluster.report(102, &[]);
    assert_eq!(cluster.table(2), all);
}

#[test]
fn updates_to_many_agents_are_batched() {
    let mut cluster = Cluster::new(30);
    let tasks: Vec<v1::Task> = (0..1000).map(|number| web(&format!("t{number}"), 31_000 + number)).collect();
    cluster.report(101, &tasks);
    assert!((1..15).contains(&cluster.sent), "{} in one step", cluster.sent);
    cluster.pass(SECOND);
    assert_eq!(cluster.sent, 30);
}

#[test]
fn agents_keep_their_tables_until_a_new_master_knows_the_tasks() {
    let mut cluster = Cluster::new(3);
    cluster.report(101, &[web("t1", 31_001)]);
    cluster.report(102, &[web("t2", 31_002)]);
    let all = "11.0.0.1:80 = 10.9.0.1:31001 10.9.0.2:31002";
    assert_eq!(cluster.table(1), all);
    let sent = cluster.sent;
    cluster.fail_over();
    cluster.report(201, &[web("t1", 31_001)]);
    cluster.report(203, &[task("marathon", "t3", 31_003, "/db:5432")]);
    assert_eq!((cluster.table(1).as_str(), cluster.sent), (all, sent));
    cluster.report(202, &[web("t2", 31_002)]);
    let more = format!("{all}, 11.0.0.2:5432 = 10.9.0.3:31003");
    assert_eq!((cluster.table(1), cluster.table(3)), (more.clone(), more.clone()));
    // An agent that doesn't come back is waited for only for a while.
    cluster.fail_over();
    cluster.report(301, &[web("t1", 31_001)]);
    cluster.report(303, &[task("marathon", "t3", 31_003, "/db:5432")]);
    cluster.pass(RECOVERY_PAUSE - 2 * SECOND);
    assert_eq!(cluster.table(1), more);
    cluster.pass(SECOND);
    assert_eq!(cluster.table(1), "11.0.0.1:80 = 10.9.0.1:31001, 11.0.0.2:5432 = 10.9.0.3:31003");
}

#[test]
fn fixed_vip_is_owned_by_one_role() {
    let mut cluster = Cluster::new(2);
    cluster.report(101, &[task("marathon", "t1", 31_001, "11.1.2.3:80")]);
    // The second task has another port of the address.
    let others = [task("other", "t2", 31_002, "11.1.2.3:80"), task("other", "t3", 31_003, "11.1.2.3:81")];
    cluster.report(102, &others);
    assert_eq!(cluster.table(1), "11.1.2.3:80 = 10.9.0.1:31001, 11.1.2.3:81 = ");
    // The owner stays the same after a failover, whichever agent is back first.
    cluster.fail_over();
    cluster.report(202, &others);
    cluster.report(201, &[task("marathon", "t1", 31_001, "11.1.2.3:80")]);
    assert_eq!(cluster.table(2), "11.1.2.3:80 = 10.9.0.1:31001, 11.1.2.3:81 = ");
    cluster.status(201, "t1", TaskFinished, None);
    assert_eq!(cluster.table(2), "11.1.2.3:80 = 10.9.0.2:31002, 11.1.2.3:81 = 10.9.0.2:31003");
}

#[test]
fn named_vips_get_free_addresses() {
    let mut cluster = Cluster::new(1);
    let tasks = [
        task("marathon", "t1", 31_001, "11.0.0.1:81"),
        task("marathon", "t2", 31_002, "/web:80"),
        task("other", "t3", 31_003, "/web:80"),
        // The address of the agent, and one of another IP version.
        task("marathon", "t4", 31_004, "10.9.0.1:22"),
        task("marathon", "t5", 31_005, "[fd01::1]:80"),
    ];
    cluster.report(101, &tasks);
    let named = "11.0.0.2:80 = 10.9.0.1:31002, 11.0.0.3:80 = 10.9.0.1:31003";
    assert_eq!(cluster.table(1), format!("11.0.0.1:81 = 10.9.0.1:31001, {named}, fd01::1:80 = "));
    // Another task wants the address of a name.
    cluster.report(201, &[task("other", "t6", 31_006, "11.0.0.2:81")]);
    assert!(!cluster.table(1).contains("31006"), "{}", cluster.table(1));
}

#[test]
fn unused_ports_and_addresses_are_forgotten() {
    let mut cluster = Cluster::new(1);
    cluster.report(101, &[web("t1", 31_001)]);
    cluster.status(101, "t1", TaskFinished, None);
    cluster.pass(HOUR);
    assert_eq!((cluster.table(1).as_str(), cluster.registry.virtual_addresses.len()), ("", 1));
    // The name keeps its address, although another one has come.
    cluster.report(201, &[task("marathon", "t2", 31_002, "/a:80"), web("t3", 31_003)]);
    assert_eq!(cluster.table(1), "11.0.0.1:80 = 10.9.0.1:31003, 11.0.0.2:80 = 10.9.0.1:31002");
    cluster.status(201, "t3", TaskFinished, None);
    cluster.pass(HOUR * 3);
    assert_eq!(cluster.table(1), "11.0.0.2:80 = 10.9.0.1:31002");
    let names: Vec<String> = cluster.registry.virtual_addresses.keys().map(ToString::to_string).collect();
    assert_eq!(names, ["a.marathon"]);
}

#[test]
fn masters_without_a_range_have_no_vips() {
    let mut cluster = Cluster::with(Settings { virtual_addresses: None, ..settings() }, 1);
    cluster.report(101, &[web("t1", 31_001)]);
    cluster.pass(HOUR);
    assert_eq!((cluster.sent, cluster.registry.virtual_addresses.len()), (0, 0));
}

/// A container in a network, with a mapping from port 31005 of the host to its port 80.
fn container(name: Option<&str>, protocol: Option<&str>) -> v1::ContainerInfo {
    let mapping = |protocol: &str| PortMapping {
        host_port: 31_005,
        container_port: 80,
        protocol: Some(protocol.to_owned()),
    };
    let port_mappings = protocol.map(mapping).into_iter().collect();
    let info = v1::NetworkInfo { name: name.map(str::to_owned), port_mappings, ..Default::default() };
    v1::ContainerInfo { network_infos: vec![info], ..Default::default() }
}

#[test]
fn vip_backends_are_host_ports() {
    let mapped = "10.9.0.1:31005";
    for (container, scope, number, backends) in [
        (None, None, 31_001, "10.9.0.1:31001"),
        (Some(container(None, None)), Some("container"), 31_001, "10.9.0.1:31001"),
        (Some(container(None, Some("tcp"))), None, 80, mapped),
        (Some(container(Some("vnet1"), Some("TCP"))), Some("container"), 80, mapped),
        (Some(container(Some("vnet1"), Some("tcp"))), Some("host"), 31_005, mapped),
        (Some(container(Some("vnet1"), Some("tcp"))), None, 31_005, mapped),
        (Some(container(Some("vnet1"), Some("tcp"))), Some("container"), 31_005, ""),
        (Some(container(Some("vnet1"), Some("udp"))), Some("container"), 80, ""),
        (Some(container(Some("vnet1"), None)), None, 80, ""),
    ] {
        let mut task = web("t1", number);
        let scope_label = scope
            .map(|scope| v1::Label { key: "network-scope".to_owned(), value: Some(str::to_owned(scope)) });
        let ports = task.discovery.iter_mut().flat_map(|discovery| &mut discovery.ports);
        let labels = ports.flat_map(|ports| &mut ports.ports).flat_map(|port| &mut port.labels);
        labels.for_each(|labels| labels.labels.extend(scope_label.clone()));
        let case = format!("{container:?} {scope:?} {number}");
        let mut cluster = Cluster::new(1);
        cluster.report(101, &[v1::Task { container: container.clone().map(Box::new), ..task.clone() }]);
        let expected = if backends.is_empty() { String::new() } else { format!("11.0.0.1:80 = {backends}") };
        assert_eq!(cluster.table(1), expected, "{case}");
        // Tasks of an executor are in its network.
        let executor_id = v1::ExecutorId { value: "e".to_owned() };
        let executor = ReportedExecutor {
            framework: "marathon".into(),
            id: "e".into(),
            info: v1::ExecutorInfo { executor_id: executor_id.clone(), container, ..Default::default() },
            resources: Default::default(),
        };
        let mut cluster = Cluster::new(1);
        cluster.report_all(101, &[v1::Task { executor_id: Some(executor_id), ..task }], vec![executor]);
        assert_eq!(cluster.table(1), expected, "executor with {case}");
    }
}

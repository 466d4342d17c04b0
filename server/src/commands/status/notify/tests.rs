//! Runs the trackers of up to three servers on a simulated clock, and checks the messages that they send.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use model::overview::Agent;
use model::problems::{Problem, ProblemKind, Subject};
use serde_json::Value;

use super::observation::Observation;
use super::tracker::{Change, PeerState, Tracker};
use super::{Notifier, NotifyFlags, message};
use crate::commands::status::components::Component;
use crate::commands::status::probe::{Facts, Listing};
use crate::commands::status::tests::{NOW, agent, healthy, ip, probe, stop};

const DELAY: u64 = 120;
const POLL_INTERVAL: u64 = 10;
/// Long enough for any message that is due.
const LONG: u64 = 3 * DELAY;

struct Server {
    tracker: Tracker,
    process: u64,
    is_failing: bool,
    reaches_receiver: bool,
}

struct World {
    now: Instant,
    facts: Facts,
    servers: BTreeMap<u8, Server>,
    is_partitioned: bool,
    processes: u64,
}

impl World {
    fn new(servers: u8) -> World {
        let facts = healthy(servers);
        let mut world = World {
            now: Instant::now(),
            facts,
            servers: BTreeMap::new(),
            is_partitioned: false,
            processes: 0,
        };
        (1..=servers).for_each(|number| world.start(number));
        world.expect(LONG, &[]);
        world
    }

    fn start(&mut self, number: u8) {
        self.processes += 1;
        let tracker = Tracker::new(ip(number), Duration::from_secs(DELAY), self.now);
        let server = Server { tracker, process: self.processes, is_failing: false, reaches_receiver: true };
        self.servers.insert(number, server);
    }

    fn list(&mut self, component: Component, problems: &[Problem]) {
        probe(&mut self.facts, 1, component).listing = Listing::Listed(problems.to_vec());
    }

    fn connect_receiver(&mut self, number: u8, is_connected: bool) {
        self.servers.get_mut(&number).unwrap().reaches_receiver = is_connected;
    }

    fn poll(&mut self, number: u8) -> Option<Change> {
        let mut peers = BTreeMap::new();
        for (peer, server) in &self.servers {
            if *peer != number && !self.is_partitioned {
                let announced = server.tracker.announced();
                peers.insert(
                    ip(*peer),
                    PeerState { process: server.process, is_failing: server.is_failing, announced },
                );
            }
        }
        let server = self.servers.get_mut(&number).unwrap();
        server.tracker.update(self.now, Observation::new(&self.facts, NOW), &peers);
        let change = server.tracker.due(self.now);
        server.is_failing = change.is_some() && !server.reaches_receiver;
        server.tracker.record_delivery(change.as_ref()?, server.reaches_receiver);
        if server.is_failing { None } else { change }
    }

    fn run(&mut self, seconds: u64) -> Vec<(u8, Change)> {
        let mut sent = Vec::new();
        for _ in 0..seconds / POLL_INTERVAL {
            self.now += Duration::from_secs(POLL_INTERVAL);
            for number in self.servers.keys().copied().collect::<Vec<_>>() {
                sent.extend(self.poll(number).map(|change| (number, change)));
            }
        }
        sent
    }

    /// Each message is `SERVER: +KIND -KIND`, for a problem and a resolved one.
    #[track_caller]
    fn expect(&mut self, seconds: u64, expected: &[&str]) {
        let describe = |(server, change): &(u8, Change)| {
            let open = change.problems.iter().map(|problem| format!(" +{}", problem.kind));
            let resolved = change.resolved.iter().map(|problem| format!(" -{}", problem.kind));
            format!("{server}:{}", open.chain(resolved).collect::<String>())
        };
        assert_eq!(self.run(seconds).iter().map(describe).collect::<Vec<_>>(), expected);
    }
}

fn app(kind: &str, id: &str) -> Problem {
    let noun = if kind == "task_cut_off" { "workload" } else { "app" };
    Problem::warning(kind.to_owned().into(), Subject::new(noun, id), "it fails", "look").owned_by(id)
}

fn agent_down() -> Problem {
    Problem::critical(ProblemKind::AgentDown, Subject::new("agent", "a9"), "it is lost", "start it")
        .on_agent("S9")
}

fn json(message: &message::Message) -> Value {
    serde_json::from_str(&message.to_json()).unwrap()
}

#[test]
fn lasting_problem_is_announced_and_resolved_once() {
    let mut world = World::new(3);
    world.list(Component::Master, &[agent_down()]);
    world.expect(DELAY, &[]);
    world.expect(POLL_INTERVAL, &["1: +agent_down"]);
    world.list(Component::Master, &[]);
    world.expect(DELAY, &[]);
    world.list(Component::Master, &[agent_down()]);
    world.expect(LONG, &[]);
    world.list(Component::Master, &[]);
    world.expect(DELAY, &[]);
    world.expect(LONG, &["1: -agent_down"]);
}

#[test]
fn problem_that_returns_as_its_resolver_dies_is_announced_again() {
    let mut world = World::new(2);
    world.list(Component::Master, &[agent_down()]);
    world.expect(LONG, &["1: +agent_down"]);
    world.list(Component::Master, &[]);
    world.expect(DELAY, &[]);
    // The other server doesn't poll between the message and the sender's death.
    world.now += Duration::from_secs(POLL_INTERVAL);
    assert_eq!(world.poll(1).unwrap().resolved.len(), 1);
    world.servers.remove(&1);
    world.list(Component::Master, &[agent_down()]);
    world.expect(LONG, &["2: +agent_down"]);
}

#[test]
fn short_problems_and_advice_are_silent() {
    let mut world = World::new(1);
    world.list(
        Component::Master,
        &[Problem::advice(ProblemKind::VolumeUnprotected, Subject::cluster(), "none", "add")],
    );
    for _ in 0..5 {
        world.list(Component::Marathon, &[app("app_down", "/web")]);
        world.expect(DELAY, &[]);
        world.list(Component::Marathon, &[]);
        world.expect(POLL_INTERVAL, &[]);
    }
}

#[test]
fn crash_loop_is_one_message() {
    let mut world = World::new(1);
    let mut sent = Vec::new();
    for (kind, seconds) in
        [("app_down", 20), ("app_failing", 110), ("app_down", LONG), ("app_unhealthy", LONG)]
    {
        world.list(Component::Marathon, &[app(kind, "/web")]);
        sent.extend(world.run(seconds));
    }
    assert_eq!(sent.len(), 1, "{sent:?}");
}

#[test]
fn open_problem_hides_no_other_or_graver_one_of_its_subject() {
    let mut world = World::new(1);
    let route = app("route_conflict", "/web");
    world.list(Component::Marathon, std::slice::from_ref(&route));
    world.expect(LONG, &["1: +route_conflict"]);
    for (kind, seconds, expected) in [
        ("app_unhealthy", LONG, &["1: +app_unhealthy"][..]),
        ("app_down", DELAY, &[]),
        ("app_unhealthy", LONG, &[]),
        ("app_down", LONG, &["1: +app_down"]),
    ] {
        world.list(Component::Marathon, &[route.clone(), app(kind, "/web")]);
        world.expect(seconds, expected);
    }
}

#[test]
fn app_that_is_stopped_for_the_disk_has_not_recovered() {
    let mut world = World::new(1);
    world.list(Component::Marathon, &[app("app_down", "/web")]);
    world.expect(LONG, &["1: +app_down"]);

    world.list(Component::Marathon, &[]);
    world.list(Component::Master, &[app("disk_writer_stopped", "/web")]);
    world.expect(LONG, &[]);
}

#[test]
fn old_oom_kill_and_other_limit_hide_nothing() {
    let mut world = World::new(1);
    world.list(Component::Marathon, &[app("app_oom_killed", "/web")]);
    world.expect(LONG, &["1: +app_oom_killed"]);
    world.list(Component::Marathon, &[app("app_failing", "/web")]);
    world.expect(LONG, &["1: +app_failing -app_oom_killed"]);
    let limit = |cause, remedy| Problem::warning(ProblemKind::LimitNear, Subject::cluster(), cause, remedy);
    world.list(Component::Master, &[limit("80 secrets", "delete secrets")]);
    world.expect(LONG, &["1: +limit_near"]);
    world.list(
        Component::Master,
        &[limit("90 secrets", "delete secrets"), limit("80 grants", "revoke grants")],
    );
    world.expect(LONG, &["1: +limit_near"]);
}

#[test]
fn dead_host_with_200_apps_is_one_short_message() {
    let mut world = World::new(1);
    let apps = |kind| (0..200).map(|number| app(kind, &format!("/{number:0>200}"))).collect::<Vec<_>>();
    world.list(Component::Master, &[agent_down()]);
    world.expect(POLL_INTERVAL, &[]);
    world.list(Component::Master, &[vec![agent_down()], apps("task_cut_off")].concat());
    world.expect(70, &[]);
    world.list(Component::Master, &[agent_down()]);
    world.list(Component::Marathon, &apps("app_down"));
    let [(_, change)] = world.run(LONG).try_into().unwrap();
    let message = message::of_change(&"n".repeat(500), &change);
    let whole = json(&message);
    let text = whole["text"].as_str().unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert!(text.len() <= 2000 && lines[0].ends_with(": 201 problems"), "{text}");
    assert_eq!(lines[2], "critical: agent a9: it is lost; start it");
    assert!(lines.len() == 14 && lines[13].starts_with("and 191 more"), "{text}");
    assert!(whole["problems"][200]["path"].is_string());

    let shortened = message.shortened().unwrap();
    assert!(shortened.to_json().len() < 32 << 10);
    let shortened = json(&shortened);
    assert_eq!((&shortened["text"], &shortened["problems"][0]), (&whole["text"], &whole["problems"][0]));
    assert_eq!(shortened["truncated"], true);
}

#[test]
fn problems_of_a_silent_component_are_not_resolved() {
    let mut world = World::new(3);
    let disk = Problem::critical(ProblemKind::DiskFull, Subject::this_host(), "full", "free it");
    let images =
        Problem::critical(ProblemKind::ImagesFail, Subject::new("host", "a9"), "no", "fix").on_agent("S9");
    world.list(Component::Marathon, &[app("app_down", "/web")]);
    world.list(Component::Master, &[images]);
    probe(&mut world.facts, 3, Component::Cluster).listing = Listing::Listed(vec![disk]);
    probe(&mut world.facts, 3, Component::Gateway).metrics = Err("refused".to_owned());
    world.expect(LONG, &["1: +app_down +component_down +disk_full +images_fail"]);

    probe(&mut world.facts, 1, Component::Marathon).listing = Listing::Failed("timeout".to_owned());
    world.list(Component::Master, &[agent_down()]);
    world.facts.agents = Some(vec![Agent { state: "disconnected".to_owned(), ..agent(9) }]);
    stop(&mut world.facts, 3);
    world.expect(LONG, &["1: +agent_down +list_incomplete +server_down"]);
    world.list(Component::Marathon, &[]);
    world.expect(LONG, &["1: -app_down -list_incomplete"]);

    world.facts = Facts { hosts: None, agents: None, ..healthy(3) };
    stop(&mut world.facts, 1);
    stop(&mut world.facts, 3);
    world.servers.retain(|number, _| *number == 2);
    world.expect(LONG, &["2: +no_leader +server_down"]);
    world.facts = healthy(3);
    let all = "2: -agent_down -component_down -disk_full -images_fail -no_leader -server_down -server_down";
    world.expect(LONG, &[all]);
}

#[test]
fn changes_wait_for_a_receiver_that_is_down() {
    let mut world = World::new(1);
    world.connect_receiver(1, false);
    world.list(Component::Master, &[agent_down()]);
    world.list(Component::Marathon, &[app("app_down", "/web")]);
    world.expect(LONG, &[]);
    world.list(Component::Marathon, &[]);
    world.expect(LONG, &[]);
    assert!(world.servers[&1].is_failing);
    world.connect_receiver(1, true);
    world.expect(LONG, &["1: +agent_down -app_down"]);
}

#[test]
fn next_server_steps_in_for_a_sender_that_cannot_deliver() {
    let mut world = World::new(3);
    world.connect_receiver(1, false);
    world.list(Component::Master, &[agent_down()]);
    world.expect(LONG, &["2: +agent_down"]);
    world.list(Component::Master, &[]);
    world.expect(LONG, &["2: -agent_down"]);
}

#[test]
fn successor_resolves_what_a_lost_or_restarted_sender_has_announced() {
    for is_restarted in [false, true] {
        let mut world = World::new(3);
        world.list(Component::Master, &[agent_down()]);
        world.expect(LONG, &["1: +agent_down"]);
        world.list(Component::Master, &[]);
        world.servers.remove(&1);
        if is_restarted {
            world.start(1);
        }
        world.expect(LONG, &["2: -agent_down"]);
    }
}

#[test]
fn announcement_that_no_peer_has_seen_is_resolved() {
    let mut world = World::new(2);
    world.list(Component::Master, &[agent_down()]);
    world.expect(DELAY, &[]);
    world.now += Duration::from_secs(POLL_INTERVAL);
    assert!(world.poll(1).is_some());
    world.start(1);
    world.list(Component::Master, &[]);
    world.expect(LONG, &["2: -agent_down"]);
}

#[test]
fn restarted_sender_sends_one_summary() {
    for servers in [1, 3] {
        let mut world = World::new(servers);
        world.list(Component::Master, &[agent_down()]);
        world.expect(LONG, &["1: +agent_down"]);
        world.list(Component::Marathon, &[app("app_down", "/web")]);
        world.expect(LONG, &["1: +app_down"]);
        if servers > 1 {
            world.start(2);
            world.expect(LONG, &[]);
        }
        world.start(1);
        world.expect(LONG, &["1: +agent_down +app_down"]);
        world.facts = healthy(servers);
        world.expect(LONG, &["1: -agent_down -app_down"]);
    }
}

#[test]
fn both_sides_of_a_partition_send() {
    let mut world = World::new(2);
    world.is_partitioned = true;
    world.list(Component::Master, &[agent_down()]);
    world.expect(LONG, &["1: +agent_down", "2: +agent_down"]);
    world.is_partitioned = false;
    world.list(Component::Master, &[]);
    world.expect(LONG, &["1: -agent_down"]);
}

#[test]
fn markup_and_mentions_stay_text() {
    let cause = "```\n<!channel> @here";
    let problem = Problem::warning(ProblemKind::AppDown, Subject::new("app", "/web"), cause, "look");
    let change = Change { problems: vec![problem.clone()], resolved: vec![problem] };
    let message = message::of_change("tepui (m1)", &change);
    assert!(message.shortened().is_none());
    let message = json(&message);
    assert_eq!(
        message["text"],
        "tepui (m1): 1 problem, 1 resolved\n```\n\
         warning: app /web: '''\\n‹!channel› ＠here; look\n\
         resolved: app /web (was: '''\\n‹!channel› ＠here)\n```"
    );
    assert_eq!(message["problems"][0]["cause"], cause);
}

#[test]
fn invalid_flags_are_refused_without_quoting_a_url() {
    let error = |change: fn(&mut NotifyFlags)| {
        let mut flags = NotifyFlags::default();
        change(&mut flags);
        Notifier::from_flags(&flags, None).err().unwrap().to_string()
    };
    assert!(error(|flags| flags.notify_delay.set("0secs")).contains("1secs to 24hrs"));
    for error in [
        error(|flags| flags.notify_url.set("chat.example/SECRET")),
        error(|flags| flags.heartbeat_url.set("ftp://chat.example/SECRET")),
    ] {
        assert!(error.contains("https://") && !error.contains("SECRET"), "{error}");
    }
}

#[tokio::test]
async fn a_crashed_notifier_is_a_critical_problem_and_stops_the_heartbeat() {
    let _ = x509::crypto_provider().install_default();
    let monitor = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut flags = NotifyFlags::default();
    flags.heartbeat_url.set(format!("http://{}/", monitor.local_addr().unwrap()));
    let notifier = Notifier::from_flags(&flags, None).unwrap();
    let state = PeerState { process: 1, is_failing: false, announced: Default::default() };
    notifier.0.state.send_replace(Some(state));
    let (crash, has_crashed) = tokio::sync::oneshot::channel::<()>();
    let mut loops = background::Loops::default();
    notifier.clone().start_with(&mut loops, async {
        has_crashed.await.unwrap();
        panic!("expected")
    });
    let _heartbeat = monitor.accept().await.unwrap();

    crash.send(()).unwrap();
    let problem = loop {
        let problems = serving::problems::current().problems;
        if let Some(problem) = problems.into_iter().find(|problem| problem.kind == ProblemKind::LoopEnded) {
            break problem;
        }
        tokio::task::yield_now().await;
    };

    assert!(
        problem.is_critical() && problem.to_string().starts_with("background task notifier: "),
        "{problem}"
    );
    assert!(notifier.0.state.borrow().is_none(), "other servers must take over");
    assert_eq!(std::sync::Arc::strong_count(&notifier.0), 1, "the heartbeat has stopped");
}

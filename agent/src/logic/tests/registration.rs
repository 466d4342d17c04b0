//! Registration, pings, epochs and shutdown.

use expect_test::expect;
use wire::link;
use wire::link::from_agent::Body;

use super::world::{TERMINATED, World, framework, task};
use crate::logic::{Event, LinkId, Recovered};

#[test]
fn new_agent_retries_registration_until_answered() {
    let mut world = World::recovered(Recovered::default());
    world.step(Event::LinkUp { link: LinkId(1) });
    world.link = LinkId(1);
    let mut tries = 0;
    let mut moments = Vec::new();
    while tries < 40 {
        let due = world.state.next_wakeup().expect("it wants to register");
        world.now = world.now.after(due.since(world.now));
        world.step(Event::Tick);
        moments.push(world.now);
        tries += 1;
    }
    let waits: Vec<f64> = moments.windows(2).map(|w| w[1].since(w[0]).as_secs_f64()).collect();
    // The first registration is sent as soon as the link is up.
    assert!(waits.iter().zip(2..).all(|(wait, n)| *wait <= 60.0_f64.min(2.0_f64.powi(n))), "{waits:?}");
    assert!(waits.iter().any(|wait| *wait > 30.0), "{waits:?}");
    let Some(Body::Register(hello)) = &world.hello else { panic!("no registration") };
    assert_eq!((hello.incarnation.as_str(), hello.address.as_str()), ("i1", "10.0.0.1:5051"));
    world.take_log();
    world.accept_registration();
    world.pass(50.0);
    expect![[r#"
        write agent A-S0
    "#]]
    .assert_eq(&world.take_log());
    assert_eq!(world.state.agent_id().unwrap().as_str(), "A-S0");
}

#[test]
fn a_refused_agent_tries_again() {
    let mut world = World::recovered(Recovered::default());
    world.step(Event::LinkUp { link: LinkId(1) });
    world.link = LinkId(1);
    world.pass(1.0);
    world.receive(link::Refused { message: "not yet".to_owned() });
    world.pass(2.0);
    let log = world.take_log();
    assert!(log.contains("warn The master refuses the registration: not yet\nsend register\n"), "{log}");
    assert!(!world.state.is_registered());
}

#[test]
fn agent_problems_are_sent_on_change_and_at_registration() {
    let problem =
        |text: Option<&str>| Event::ProblemChanged { problem: text.map(model::problems::Unreadiness::new) };
    let mut world = World::registered();
    world.step(problem(Some("full")));
    world.step(problem(Some("full")));
    world.receive(link::Ping { sequence: 7, connected: true, unix_secs: None });
    world.step(problem(None));
    expect![[r#"
        warn This agent takes no new tasks: full
        send pong 0 (full)
        send pong 7 (full)
        warn This agent takes new tasks again
        send pong 0
    "#]]
    .assert_eq(&world.take_log());
    world.step(Event::LinkLost { link: world.link });
    world.step(problem(Some("full")));
    world.join();
    let Some(Body::Reregister(hello)) = &world.hello else { panic!("{:?}", world.hello) };
    assert_eq!(hello.problem.as_deref(), Some("full"));
}

#[test]
fn agent_reconnects_after_a_timeout_or_lost_link() {
    let mut world = World::registered();
    world.receive(link::Ping { sequence: 7, connected: true, unix_secs: None });
    world.pass(74.0);
    expect![[r#"
        send pong 7
    "#]]
    .assert_eq(&world.take_log());
    world.pass(2.0);
    expect![[r#"
        warn No ping from the master for 75 s; reconnecting
        Reconnect { link: LinkId(1) }
    "#]]
    .assert_eq(&world.take_log());
    world.step(Event::LinkLost { link: LinkId(1) });
    world.join();
    expect![[r#"
        send reregister [] of [] epoch 1
    "#]]
    .assert_eq(&world.take_log());
    // The end of an older link is ignored.
    world.step(Event::LinkLost { link: LinkId(1) });
    assert!(world.state.is_registered());
    world.step(Event::LinkLost { link: world.link });
    assert!(!world.state.is_registered());
}

#[test]
fn agent_reregisters_with_a_master_that_lost_it() {
    let mut world = World::registered();
    world.receive(link::Ping { sequence: 1, connected: false, unix_secs: None });
    assert!(!world.state.is_registered());
    world.pass(1.0);
    expect![[r#"
        send pong 1
        send reregister [] of [] epoch 1
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn stale_master_is_ignored() {
    let mut world = World::registered();
    world.receive_at(5, link::Ping { sequence: 1, connected: true, unix_secs: None });
    world.take_log();
    let (framework, task) = (Some(framework("F", true)), Some(task("t")));
    let run = link::RunTask { framework, task, ..Default::default() };
    world.receive_at(4, run);
    let log = world.take_log();
    assert!(log.starts_with("warn Ignoring a master of epoch 4"), "{log}");
    assert!(log.ends_with("Reconnect { link: LinkId(1) }\n"), "{log}");
    assert!(!world.framework_is_live("F"));
}

#[test]
fn agent_exits_when_assigned_a_different_id() {
    let mut world = World::registered();
    world.receive(link::Registered { agent_id: "A-S9".to_owned(), ..Default::default() });
    expect![[r#"
        exit clean=false The master registered this agent as A-S9, but its id is A-S0
    "#]]
    .assert_eq(&world.take_log());
    world.receive(link::Ping { sequence: 1, connected: true, unix_secs: None });
    assert_eq!(world.take_log(), "");
}

#[test]
fn agent_kills_its_tasks_before_unregistering() {
    let mut world = World::running(true);
    world.step(Event::ShutdownRequested);
    expect![[r#"
        kill t grace 4s
        send pong 0 (it is leaving the cluster)
    "#]]
    .assert_eq(&world.take_log());
    world.run(&framework("F", true), task("late"));
    world.acknowledge();
    world.exited(TERMINATED);
    assert!(!world.log().contains("exit"));
    world.acknowledge();
    expect![[r#"
        send late TASK_DROPPED SOURCE_AGENT REASON_EXECUTOR_TERMINATED 'The agent is shutting down: the operator asked for it'
        write update t TASK_LOST
        destroy t
        send t TASK_LOST SOURCE_AGENT REASON_AGENT_REMOVED 'Agent a1 removed: the agent unregistered'
        write acknowledged t
        write done t
        send unregister
        ForgetAgent
        exit clean=true the operator asked for it
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn second_shutdown_request_skips_the_grace_period() {
    let mut world = World::running(true);
    world.step(Event::ShutdownRequested);
    world.take_log();
    world.step(Event::ShutdownRequested);
    expect![[r#"
        kill t grace 0ns
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn shutdown_completes_without_a_reply_from_the_master() {
    let mut world = World::running(true);
    world.step(Event::ShutdownRequested);
    world.exited(TERMINATED);
    world.pass(4.0);
    assert!(!world.take_log().contains("exit"));
    world.pass(2.0);
    expect![[r#"
        send unregister
        ForgetAgent
        exit clean=true the operator asked for it
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn shutdown_completes_even_if_tasks_cannot_be_killed() {
    let mut world = World::running(true);
    world.receive(link::Shutdown { message: "gone by operator".to_owned(), keeps_id: false, is_gone: None });
    world.pass(34.0);
    assert!(!world.take_log().contains("exit"));
    world.pass(2.0);
    expect![[r#"
        ForgetAgent
        exit clean=true gone by operator
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn agent_exits_if_its_id_cannot_be_checkpointed() {
    let mut world = World::recovered(Recovered::default());
    world.disk = false;
    world.link = LinkId(1);
    world.step(Event::LinkUp { link: LinkId(1) });
    world.pass(1.0);
    world.accept_registration();
    world.take_log();
    world.saved(Err("no space left on device".to_owned()));
    expect![[r#"
        exit clean=false The agent could not write its id to its work directory: no space left on device
    "#]]
    .assert_eq(&world.take_log());
}

//! Tests all combinations of state and event, and properties of every sequence.
use std::fmt::Write;

use expect_test::expect;
use proptest::prelude::*;

use super::*;

const S: fn(u64) -> Duration = Duration::from_secs;

fn machine(state: State) -> Lifecycle {
    Lifecycle { state, max_completion: Some(S(60)), grace: S(3), has_pre_stop: false }
}

#[test]
fn pre_stop_hooks_delay_the_stop_signal_for_a_bounded_time() {
    let kill = |seconds| Event::Kill { grace: S(seconds) };
    let run = |events: &[(u64, Event)]| {
        let mut machine = Lifecycle::new(None, S(3), true);
        let mut out = Vec::new();
        machine.step(S(0), Event::Ran, &mut out);
        events.iter().for_each(|(at, event)| machine.step(S(*at), *event, &mut out));
        out.retain(|effect| !matches!(effect, Effect::Announce { .. }));
        (out, machine.wake_at().map(|at| at.as_secs()))
    };

    assert_eq!(run(&[(0, kill(10)), (59, Event::Tick)]), (vec![], Some(60)));
    assert_eq!(run(&[(0, kill(300))]), (vec![], Some(300)));
    assert_eq!(run(&[(0, kill(10)), (20, Event::PreStopEnded)]), (vec![Effect::Terminate], Some(30)));
    assert_eq!(
        run(&[(0, kill(10)), (60, Event::Tick)]),
        (vec![Effect::AbortPreStop, Effect::Terminate], Some(70))
    );
    assert_eq!(
        run(&[(0, kill(10)), (11, kill(10)), (12, kill(5)), (20, Event::PreStopEnded)]),
        (vec![Effect::Terminate], Some(25)),
        "a repeated kill doesn't interrupt the hooks"
    );
    assert_eq!(run(&[(0, kill(0))]), (vec![Effect::KillAll], Some(1)));
    assert_eq!(run(&[(0, kill(10)), (5, kill(0))]), (vec![Effect::KillAll], Some(6)));
    assert_eq!(run(&[(0, kill(10)), (5, Event::Gone)]), (vec![Effect::Finish], None));
}

#[test]
fn every_state_handles_every_event() {
    let why = KillReason::Requested;
    let states = [
        State::Starting { sigkill_at: None },
        State::Starting { sigkill_at: Some(S(19)) },
        State::Starting { sigkill_at: Some(S(25)) },
        State::Running { until: None },
        State::Running { until: Some(S(10)) },
        State::Ending { why, sigkill_at: S(10) },
        State::Ending { why, sigkill_at: S(100) },
        State::Killing { why, again: S(10) },
        State::Ended { why: None, forced: false },
    ];
    let events =
        [Event::Ran, Event::Kill { grace: S(2) }, Event::Kill { grace: S(0) }, Event::Tick, Event::Gone];
    let mut table = String::new();
    for state in states {
        writeln!(table, "{state:?}").unwrap();
        for event in events {
            let (mut machine, mut out) = (machine(state), Vec::new());
            machine.step(S(20), event, &mut out);
            let after = if machine.state == state { "-".to_owned() } else { format!("{:?}", machine.state) };
            writeln!(table, "  {event:?} -> {after} {out:?}").unwrap();
        }
    }
    expect![[r#"
        Starting { sigkill_at: None }
          Ran -> Running { until: Some(80s) } []
          Kill { grace: 2s } -> Starting { sigkill_at: Some(22s) } []
          Kill { grace: 0ns } -> Starting { sigkill_at: Some(20s) } []
          Tick -> - []
          Gone -> Ended { why: None, forced: false } [Finish]
        Starting { sigkill_at: Some(19s) }
          Ran -> Killing { why: Requested, again: 21s } [Announce { why: Requested, grace: 0ns }, KillAll]
          Kill { grace: 2s } -> - []
          Kill { grace: 0ns } -> - []
          Tick -> Killing { why: Requested, again: 21s } [Announce { why: Requested, grace: 0ns }, KillAll]
          Gone -> Ended { why: Some(Requested), forced: false } [Finish]
        Starting { sigkill_at: Some(25s) }
          Ran -> Ending { why: Requested, sigkill_at: 25s } [Announce { why: Requested, grace: 5s }, Terminate]
          Kill { grace: 2s } -> Starting { sigkill_at: Some(22s) } []
          Kill { grace: 0ns } -> Starting { sigkill_at: Some(20s) } []
          Tick -> - []
          Gone -> Ended { why: Some(Requested), forced: false } [Finish]
        Running { until: None }
          Ran -> - []
          Kill { grace: 2s } -> Ending { why: Requested, sigkill_at: 22s } [Announce { why: Requested, grace: 2s }, Terminate]
          Kill { grace: 0ns } -> Killing { why: Requested, again: 21s } [Announce { why: Requested, grace: 0ns }, KillAll]
          Tick -> - []
          Gone -> Ended { why: None, forced: false } [Finish]
        Running { until: Some(10s) }
          Ran -> - []
          Kill { grace: 2s } -> Ending { why: Requested, sigkill_at: 22s } [Announce { why: Requested, grace: 2s }, Terminate]
          Kill { grace: 0ns } -> Killing { why: Requested, again: 21s } [Announce { why: Requested, grace: 0ns }, KillAll]
          Tick -> Ending { why: CompletionTime, sigkill_at: 23s } [Announce { why: CompletionTime, grace: 3s }, Terminate]
          Gone -> Ended { why: None, forced: false } [Finish]
        Ending { why: Requested, sigkill_at: 10s }
          Ran -> - []
          Kill { grace: 2s } -> - []
          Kill { grace: 0ns } -> Killing { why: Requested, again: 21s } [KillAll]
          Tick -> Killing { why: Requested, again: 21s } [KillAll]
          Gone -> Ended { why: Some(Requested), forced: false } [Finish]
        Ending { why: Requested, sigkill_at: 100s }
          Ran -> - []
          Kill { grace: 2s } -> Ending { why: Requested, sigkill_at: 22s } []
          Kill { grace: 0ns } -> Killing { why: Requested, again: 21s } [KillAll]
          Tick -> - []
          Gone -> Ended { why: Some(Requested), forced: false } [Finish]
        Killing { why: Requested, again: 10s }
          Ran -> - []
          Kill { grace: 2s } -> - []
          Kill { grace: 0ns } -> - []
          Tick -> Killing { why: Requested, again: 21s } [KillAll]
          Gone -> Ended { why: Some(Requested), forced: true } [Finish]
        Ended { why: None, forced: false }
          Ran -> - []
          Kill { grace: 2s } -> - []
          Kill { grace: 0ns } -> - []
          Tick -> - []
          Gone -> - []
    "#]].assert_eq(&table);
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        Just(Event::Ran),
        (0u64..5).prop_map(|grace| Event::Kill { grace: S(grace) }),
        Just(Event::Tick),
        Just(Event::Gone),
    ]
}

proptest! {
    /// After a kill request, a container receives SIGKILL within its grace period, whatever other events occur, and
    /// `Finish` occurs exactly once, with `Gone`.
    #[test]
    fn kill_always_terminates(events in prop::collection::vec((event(), 0u64..3), 1..40)) {
        let mut machine = Lifecycle::new(Some(S(20)), S(3), false);
        let (mut now, mut out, mut deadline) = (S(0), Vec::new(), None::<Duration>);
        let mut gone = 0;
        for (event, pause) in events {
            now += S(pause);
            let before = out.len();
            machine.step(now, event, &mut out);
            machine.step(now, Event::Tick, &mut out);
            gone += usize::from(out[before..].contains(&Effect::Finish));
            if let State::Ending { sigkill_at, .. } = machine.state {
                prop_assert!(sigkill_at > now && deadline.is_none_or(|d| sigkill_at <= d));
                deadline = Some(sigkill_at);
            }
            if let (Some(deadline), State::Ending { .. } | State::Running { .. }) = (deadline, machine.state) {
                prop_assert!(now < deadline);
            }
            if !matches!(machine.state, State::Ended { .. } | State::Starting { sigkill_at: None } | State::Running { until: None }) {
                prop_assert!(machine.wake_at().is_some());
            }
        }
        prop_assert!(gone <= 1);
        prop_assert_eq!(gone == 1, matches!(machine.state, State::Ended { .. }));
    }
}

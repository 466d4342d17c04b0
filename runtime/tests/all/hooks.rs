//! Tests of the commands that the keeper runs after a container's start and before its stop.
use runtime::protocol::{Command, JoinRequest, Report};
use runtime::{CheckResults, ContainerSpec, Exit, KeeperHandle};

use crate::world::{World, eventually, wait_for, world};

/// A grace period that no test outlasts.
const PATIENT: Option<u64> = Some(1_000_000);

fn hook(line: &str) -> JoinRequest {
    JoinRequest { argv: ["sh", "-c", line].map(str::to_owned).into(), ..JoinRequest::default() }
}

/// A container whose command writes to its standard error when it gets the stop signal.
fn server(world: &World, id: &str) -> ContainerSpec {
    world.script(
        id,
        "trap 'echo term >&2; exit' TERM; echo $$ >/dev/shm/pid; echo up; while :; do sleep 0.05; done",
    )
}

fn start(world: &World, spec: &ContainerSpec) -> KeeperHandle {
    let keeper = world.start(spec);
    eventually("the trap is set", || world.stdout(spec.id.as_str()) == "up\n");
    keeper
}

fn next_results(keeper: &mut KeeperHandle) -> CheckResults {
    let report = wait_for(keeper, |report| matches!(report, Report::Checked(_)));
    let Report::Checked(results) = report else { panic!("{report:?}") };
    results
}

#[test]
#[ignore = "needs root"]
fn hooks_run_in_turn_with_their_own_settings() {
    let world = world();
    let mut spec = server(&world, "hooked");
    spec.stops_main_process = true;
    spec.user = Some("1000".into());
    let bounding = "[ $(grep CapBnd /proc/self/status | cut -f2) = $(grep CapBnd /proc/1/status | cut -f2) ]";
    let script = format!("echo $(id -u) $PWD $WORD $({bounding} && echo same || echo more)");
    let as_root = JoinRequest { user: Some("0".into()), may_change_user: true, ..hook(&script) };
    spec.post_start = vec![
        hook(&format!("{script}; sleep 1234 &")),
        JoinRequest { cwd: Some("/tmp".into()), env: vec![("WORD".into(), "b".into())], ..as_root.clone() },
        JoinRequest { privileged: true, ..as_root },
    ];
    spec.pre_stop = vec![hook("sleep 0.2; echo first"), hook("ps | grep -q 'sleep 123[4]' && echo second")];

    let mut keeper = start(&world, &spec);
    assert_eq!(next_results(&mut keeper).post_start, Some(Ok(())));
    world.kill(keeper, PATIENT);

    assert_eq!(world.stderr("hooked"), "1000 / same\n0 /tmp b same\n0 / more\nfirst\nsecond\nterm\n");
}

#[test]
#[ignore = "needs root"]
fn a_failed_hook_skips_the_rest_but_neither_causes_nor_prevents_a_stop() {
    let world = world();
    let mut spec = server(&world, "failing");
    spec.stops_main_process = true;
    spec.post_start = vec![hook("true"), hook("echo why; exit 3"), hook("echo skipped")];
    spec.pre_stop = vec![hook("exit 4"), hook("echo skipped")];

    let mut keeper = start(&world, &spec);
    let post_start = "post_start hook 2 exited with status 3";
    assert_eq!(next_results(&mut keeper).post_start, Some(Err(post_start.into())));

    keeper.send(&Command::Kill { grace_ms: PATIENT, why: None }).unwrap();
    let pre_stop = "pre_stop hook 1 exited with status 4";
    assert_eq!(next_results(&mut keeper).pre_stop_failure.as_deref(), Some(pre_stop));
    assert!(!keeper.wait_exit().unwrap().forced);
    world.clean_up(keeper, &spec.id);
    assert_eq!(world.stderr("failing"), format!("why\ntepui: {post_start}\ntepui: {pre_stop}\nterm\n"));
}

#[test]
#[ignore = "needs root"]
fn hooks_that_hang_do_not_withstand_a_kill() {
    let world = world();
    let mut spec = server(&world, "hanging");
    spec.post_start = vec![hook("sleep 1000")];
    spec.pre_stop = vec![hook("echo waiting; sleep 1000")];

    let mut keeper = start(&world, &spec);
    keeper.send(&Command::Kill { grace_ms: PATIENT, why: None }).unwrap();
    eventually("pre_stop runs", || world.stderr("hanging") == "waiting\n");
    assert_eq!(world.kill(keeper, Some(0)).status, Exit::Signal(9));
}

#[test]
#[ignore = "needs root"]
fn a_hook_that_stops_the_command_has_not_failed() {
    let world = world();
    let mut spec = server(&world, "quitting");
    spec.pre_stop = vec![hook("kill $(cat /dev/shm/pid); sleep 1000")];

    world.kill(start(&world, &spec), PATIENT);
    assert_eq!(world.stderr("quitting"), "term\n");
}

//! Tests of checks that the keeper runs while the container's command runs.
use std::fs;
use std::time::Duration;

use runtime::protocol::{JoinRequest, Report};
use runtime::{
    Check, CheckResults, ContainerSpec, Finding, Health, HealthCheck, KeeperHandle, KillReason, Network,
    Probe,
};
use testkit::rounds;

use crate::world::{World, eventually, keeper_pid, open_descriptors, resident_kilobytes, wait_for, world};

const OFTEN: Duration = Duration::from_millis(100);

fn often(probe: Probe) -> Check {
    let timeout = Some(testkit::timeout_secs(60));
    Check { probe, delay: Duration::ZERO, interval: OFTEN, timeout, other_address: None }
}

fn command(line: &str) -> Probe {
    let argv = ["sh", "-c", line].map(str::to_owned).into();
    Probe::Command(JoinRequest { argv, ..JoinRequest::default() })
}

fn http(path: &str) -> Probe {
    Probe::Http { address: SERVER.into(), tls: false, path: path.to_owned() }
}

/// A server in the container's own network.
const SERVER: ([u8; 4], u16) = ([127, 0, 0, 1], 80);

/// A container with an idle command.
fn sleeper(world: &World, id: &str) -> ContainerSpec {
    world.spec(id, &["sleep", "1000"])
}

fn results(report: Report) -> CheckResults {
    let Report::Checked(results) = report else { panic!("{report:?}") };
    results
}

/// Waits until the check results meet a condition, and returns them.
fn wait_until(keeper: &mut KeeperHandle, wanted: impl Fn(&CheckResults) -> bool) -> CheckResults {
    results(wait_for(keeper, |report| matches!(report, Report::Checked(results) if wanted(results))))
}

#[test]
#[ignore = "needs root"]
fn unhealthy_container_is_killed() {
    let world = world();
    let mut spec = sleeper(&world, "sick");
    let check = often(command("echo looked; [ -e /mnt/mesos/sandbox/well ]"));
    spec.health_check = Some(HealthCheck { check, grace: Duration::from_secs(1000), max_failures: 3 });
    let mut keeper = world.start(&spec);
    let well = world.sandbox("sick").join("well");
    eventually("it was looked at", || world.stderr("sick").contains("looked"));
    fs::write(&well, "").unwrap();
    // Earlier failures are within the grace period.
    let first = results(wait_for(&mut keeper, |report| matches!(report, Report::Checked(_))));
    assert_eq!(first, CheckResults { health: Some(Health::Healthy), ..CheckResults::default() });
    fs::remove_file(&well).unwrap();
    for failures in 1..=3 {
        let why = "the command exited with status 1".to_owned();
        let latest = results(wait_for(&mut keeper, |report| matches!(report, Report::Checked(_))));
        assert_eq!(latest.health, Some(Health::Unhealthy { failures, why, kills: failures == 3 }));
    }
    let record = keeper.wait_exit().unwrap();
    assert_eq!((record.killed_by_us, record.unhealthy), (Some(KillReason::Requested), true), "{record:?}");
    world.clean_up(keeper, &spec.id);
}

#[test]
#[ignore = "needs root"]
fn ports_are_checked_in_the_containers_own_network() {
    let world = world();
    let serve =
        "mkdir /tmp/www; echo ok >/tmp/www/here; until [ -e /mnt/mesos/sandbox/go ]; do sleep 0.05; done
        exec busybox httpd -f -p 80 -h /tmp/www";
    for (id, probe, before, after) in [
        ("tcp", Probe::Tcp(SERVER.into()), Some(Finding::Connected(false)), Finding::Connected(true)),
        ("http", http("/here"), None, Finding::HttpStatus(200)),
        ("none", http("/gone"), None, Finding::HttpStatus(404)),
    ] {
        let mut spec = world.script(id, serve);
        spec.isolation.network = Network::None;
        spec.check = Some(often(probe));
        let mut keeper = world.start(&spec);
        if before.is_some() {
            assert_eq!(wait_until(&mut keeper, |_| true).finding, before, "{id}");
        }
        fs::write(world.sandbox(id).join("go"), "").unwrap();
        assert_eq!(wait_until(&mut keeper, |_| true).finding, Some(after), "{id}");
        world.kill(keeper, Some(0));
    }
}

#[test]
#[ignore = "needs root"]
fn a_check_that_times_out_is_killed_and_fails() {
    let world = world();
    let mut spec = sleeper(&world, "slow");
    let check = Check { timeout: Some(OFTEN), ..often(command("trap '' TERM; sleep 1000 & sleep 1000")) };
    spec.health_check = Some(HealthCheck { check, grace: Duration::ZERO, max_failures: u32::MAX });
    let mut keeper = world.start(&spec);
    let command_processes = world.processes().len();
    let latest = wait_until(&mut keeper, |results| {
        matches!(results.health, Some(Health::Unhealthy { failures: 3, .. }))
    });
    let Some(Health::Unhealthy { why, .. }) = latest.health else { panic!("{:?}", latest.health) };
    assert_eq!(why, "timed out after 100ms");
    eventually("those of before have ended", || world.processes().len() <= command_processes + 4);
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn checks_continue_without_a_caller() {
    let world = world();
    let mut spec = sleeper(&world, "alone");
    spec.check = Some(often(command("exit $(cat /mnt/mesos/sandbox/code)")));
    let code = world.sandbox("alone").join("code");
    fs::write(&code, "3").unwrap();
    let mut keeper = world.start(&spec);
    wait_until(&mut keeper, |results| results.finding == Some(Finding::ExitCode(3)));
    drop(keeper);
    fs::write(&code, "4").unwrap();
    let greeting = || {
        let mut keeper = world.connect(&spec.id);
        keeper.wait_started().unwrap();
        results(keeper.report().unwrap()).finding
    };
    eventually("it is looked at", || greeting() == Some(Finding::ExitCode(4)));
    world.kill(world.connect(&spec.id), Some(0));
}

/// K22: a check each second that leaves a child process behind.
#[test]
#[ignore = "needs root"]
fn k22_checks_with_remaining_processes_leak_nothing() {
    let world = world();
    let mut spec = sleeper(&world, "leaving");
    let leaves = "echo >>/mnt/mesos/sandbox/runs; setsid sleep 86400 & sleep 86400 & exit 0";
    let check = often(command(leaves));
    spec.health_check = Some(HealthCheck { check, grace: Duration::ZERO, max_failures: 1 });
    spec.check = Some(often(Probe::Tcp(SERVER.into())));
    spec.isolation.network = Network::None;
    let keeper = world.start(&spec);
    let mut other = world.connect(&spec.id);
    let pid = keeper_pid(&mut other);
    let runs = || fs::read(world.sandbox("leaving").join("runs")).unwrap_or_default().len();
    eventually("it has begun", || runs() >= 5);
    let (kilobytes, open) = (resident_kilobytes(pid), open_descriptors(pid));
    let end = runs() + rounds(30, 6000);
    let mut seen = runs();
    while seen < end {
        // None of the checks may delay the others.
        eventually("it goes on", || runs() > seen);
        seen = runs();
    }
    eventually("no process of earlier checks is left", || world.processes().len() <= 12);
    eventually("they are closed", || open_descriptors(pid) <= open + 8);
    let after = resident_kilobytes(pid);
    assert!(after < kilobytes + 256, "{kilobytes} KB before, {after} KB after");
    drop(other);
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn a_failed_port_check_has_a_reason() {
    let world = world();
    let mut spec = sleeper(&world, "silent");
    spec.isolation.network = Network::None;
    let probe = Probe::Http { address: "[::1]:80".parse().unwrap(), tls: true, path: String::new() };
    spec.health_check =
        Some(HealthCheck { check: often(probe), grace: Duration::ZERO, max_failures: u32::MAX });
    let mut keeper = world.start(&spec);
    let latest = wait_until(&mut keeper, |_| true);
    let Some(Health::Unhealthy { why, .. }) = latest.health else { panic!("{:?}", latest.health) };
    assert!(why.starts_with("can't connect to [::1]:80: "), "{why}");
    world.kill(keeper, Some(0));
}

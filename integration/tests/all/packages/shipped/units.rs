//! The package's units in a virtual machine: restarts, an upgrade, a crash and a stop of the agent don't affect its tasks.

use std::process::Command;

use integration::machine::{Results, Scenario, run};
use integration::needs;
use integration::process::check_output;

use super::package;

#[test]
#[ignore = "needs root, Debian, x86-64"]
fn tasks_survive_restarts_and_upgrades_of_systemd_units() {
    needs!("qemu-system-x86_64", "mmdebstrap", "umoci");
    let results = run(&Scenario { name: "units", programs: &[], runtime_tests: &[] });
    check_units(&results);
}

fn check_units(results: &Results) {
    let value = |name: &str| results.value(&format!("units::{name}"));
    assert!(value("systemd").starts_with("systemd 2"), "{}", value("systemd"));
    assert!(value("cgroup").contains("memory"), "pure cgroup v2: {}", value("cgroup"));
    assert_eq!(value("started"), "0");
    let running = value("running");
    assert!(
        ["tepui-keeper=", "tepui-ini", "sh="].iter().all(|name| running.contains(name)),
        "the container and its keeper: {running}"
    );
    assert_eq!(
        value("unit"),
        "tepui tepui-zygote",
        "in the agent's unit is the agent, and what forks keepers for it"
    );
    for what in ["restart", "upgrade", "crash", "reload", "failed_start", "stop"] {
        assert_eq!(value(what), "same", "the task's processes after {what}");
    }
    assert_eq!(value("limits"), "same", "the task's limits after systemd was loaded anew");
    for what in ["plain_restart", "plain_upgrade", "plain_failed_start"] {
        assert_eq!(value(what), "same", "a task that is not root and has no image after {what}");
    }
    assert_eq!(value("plain_exit_code"), "5");

    let version = check_output(Command::new("dpkg-deb").arg("--field").arg(package()).arg("Version"));
    let version = version.trim();
    assert_eq!(value("installed"), format!("0 {version} installed"), "the package can be installed");
    assert_eq!(value("upgraded"), format!("0 {version}+1 installed"), "and a newer one over it");
    assert_eq!(value("new_binary"), "/usr/bin/tepui", "the upgrade starts the agent with the new binary");
    assert_eq!(value("found"), "yes", "a container in the cgroup of an earlier version");
    assert_eq!(value("last_group"), "delegated");
    assert_eq!(value("last"), "asked inactive gone", "tasks end with their unit, after the agent");
    assert_eq!(
        value("protection"),
        "67108864 67108864",
        "memory.low of the unit and its slice after a reload"
    );
    assert_eq!(value("tasks_restart"), "back", "the agent restarts with tepui-tasks");
    assert_eq!(value("priority"), "2", "the master's loop has a real-time priority");
    assert_eq!(value("removed"), "inactive", "an agent that was removed isn't started again");
    assert_eq!(value("stopped"), "inactive");
    assert_eq!(value("unit_left"), "none", "what is in the unit of an agent that was stopped");
    assert_eq!(value("limit"), "67108864", "the limits hold without an agent");
    assert_eq!(value("exit_code"), "7", "the end came while no agent was there, and was told nevertheless");
    assert_eq!(value("groups_left"), "0");
    for server in ["marathon", "chronos", "dns"] {
        assert_eq!(value(server), "answers", "{server} as a unit");
    }
    assert_eq!(value("failed"), "none", "units that failed");
}

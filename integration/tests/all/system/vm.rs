//! Tests in a virtual machine with cgroup v2 alone: a cluster's limits, devices, GPUs and a fork bomb, and the tests of the
//! runtime that depend on the version of cgroups.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use integration::machine::{Results, Scenario, build_dir, run};
use integration::{OrFail, needs};

/// Tests of the runtime that run in the machine.
const RUNTIME_TESTS: [&str; 18] = [
    "isolation::k12_cgroups_cannot_be_changed_from_inside",
    "isolation::k18_only_default_devices_are_allowed",
    "threats::k18_devices_stay_denied_without_a_keeper_and_in_nested_cgroups",
    "limits::cpus_and_memory_nodes_can_be_selected",
    "limits::disk_throughput_is_limited_and_counted",
    "limits::io_weight_is_applied_or_reported_as_unsupported",
    "limits::huge_pages_are_limited_or_the_missing_controller_is_reported",
    "limits::statistics_are_complete_with_and_without_the_keeper",
    "limits::requested_memory_is_protected_in_parent_cgroups",
    "limits::an_oom_kill_is_distinguished_from_other_kills",
    "limits::an_oom_kill_takes_one_worker_or_the_whole_container",
    "limits::limits_of_a_running_container_can_be_changed",
    "namespaces::user_namespace_root_is_unprivileged_on_the_host",
    "output::cgroup_limits_are_readable_inside_the_container",
    "neighbours::k20_sockets_refuse_containers_on_the_hosts_network",
    "sharing::a_container_without_a_command_lasts_until_it_is_killed",
    "sharing::containers_in_one_network_reach_each_other_but_not_the_hosts_loopback",
    "sharing::shared_memory_belongs_to_the_ipc_namespace",
];

/// The runtime's test program from this build.
fn runtime_tests() -> PathBuf {
    let deps = build_dir().join("deps");
    let programs = fs::read_dir(&deps).or_fail(deps.display()).flatten().map(|entry| entry.path());
    let named = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("all-") && !name.contains('.')
    };
    let modified =
        |path: &PathBuf| fs::metadata(path).and_then(|data| data.modified()).or_fail(path.display());
    let mut programs: Vec<_> = programs.filter(named).map(|path| (modified(&path), path)).collect();
    programs.sort();
    let has_tests = |path: &PathBuf| {
        let list = Command::new(path).arg("--list").output().or_fail(path.display()).stdout;
        String::from_utf8_lossy(&list).contains(RUNTIME_TESTS[0])
    };
    let newest = programs.into_iter().rev().map(|(_, path)| path).find(has_tests);
    newest.or_fail("the runtime's tests; build them with: cargo nextest run -p runtime --no-run")
}

#[test]
#[ignore = "needs root, Debian, x86-64"]
fn containers_run_on_a_pure_cgroup_v2_host() {
    needs!("qemu-system-x86_64", "mmdebstrap", "umoci");
    let tests = runtime_tests();
    let probe = build_dir().join("keeper-probe");
    // The path of the keeper's program is compiled into the tests.
    let programs = [(tests.as_path(), Path::new("/runtime-tests")), (&probe, &probe)];
    let results = run(&Scenario { name: "cgroups", programs: &programs, runtime_tests: &RUNTIME_TESTS });
    check_cluster_limits(&results);
    check_gpus(&results);
    for test in RUNTIME_TESTS {
        assert_eq!(results.value(&format!("cluster::runtime::{test}")), "ok");
    }
}

fn check_gpus(results: &Results) {
    let value = |name: &str| results.value(&format!("gpus::{name}"));
    assert_eq!(
        ["first", "second", "reloaded", "third"].map(value),
        ["GPUs: 0", "GPUs: 1", "GPUs: 0", "GPUs: 0"]
    );
    assert_eq!(["third_waits", "released"].map(value), ["yes", "yes"]);
}

fn check_cluster_limits(results: &Results) {
    let value = |name: &str| results.value(&format!("cluster::{name}"));
    let controllers = value("controllers");
    assert!(["cpu", "memory", "pids", "io"].iter().all(|c| controllers.contains(c)), "{controllers}");
    let blkio = value("blkio");
    assert!(blkio.starts_with("1 ") && blkio.contains("cgroups/io"), "{blkio}");
    assert!(value("cpuset").contains("--container_cpuset_cpus=1,77 is not available"), "{}", value("cpuset"));
    let limits = value("limits");
    // 0.1 CPUs and 32 MB, both as request and as limit. Below the limit the container isn't throttled.
    for limit in [
        "cpuset.cpus=1 ",
        "cpuset.mems=0 ",
        "wbps=41943040",
        "riops=100000",
        "hugetlb.2MB.max=4194304 ",
        "memory.low=33554432 ",
        "memory.max=33554432 ",
        "memory.high=max ",
    ] {
        assert!(limits.contains(limit), "{limit}: {limits}");
    }
    let statistics = value("statistics");
    for name in
        ["mem_total_bytes", "mem_kmem_usage_bytes", "cpus_user_time_secs", "tepui_pressure", "total_secs"]
    {
        assert!(statistics.contains(name), "{name}: {statistics}");
    }
    assert_eq!(value("exit_code"), "7");
    let inside = value("inside");
    assert!(inside.starts_with("0::/ "), "a cgroup namespace of its own: {inside}");
    assert!(inside.contains("Seccomp: 2") && inside.contains("NoNewPrivs: 1"), "{inside}");
    assert_ne!(value("memory_code"), "0");
    assert!(value("memory_message").to_lowercase().contains("memory"), "{}", value("memory_message"));
    let device = value("device");
    assert!(device.contains("null-ok") && device.contains("Operation not permitted"), "{device}");
    let threads: u32 = value("threads_max").parse().unwrap_or_default();
    assert_eq!(value("pids_max"), (threads / 4).to_string(), "a quarter of this small host's processes");
    let pids = value("pids");
    assert!(pids.starts_with("max ") && !pids.starts_with("max 0"), "{pids}");
    assert_ne!(value("bomb_code"), "0");
    assert_eq!(value("groups_left"), "0");
    assert_eq!(value("processes"), "calm");
    assert_eq!(value("mounts"), "0");
}

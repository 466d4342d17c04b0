//! Tests the values that reach the kernel's files, in a directory that stands in for a cgroup.

use std::fs;

use super::*;
use crate::spec::{HugetlbLimit, IoMax};

/// Files that cgroups-rs or this module looks at before it writes them.
const EXISTING: [&str; 11] = [
    "blkio.bfq.weight",
    "blkio.weight",
    "cpu.cfs_quota_us",
    "cpu.max",
    "io.bfq.weight",
    "io.weight",
    "memory.low",
    "memory.memsw.limit_in_bytes",
    "memory.oom.group",
    "memory.soft_limit_in_bytes",
    "memory.swap.max",
];
const UNTOUCHED_CPU_MAX: &str = "1 1";
const V2: bool = true;
const V1: bool = false;

/// Writes the limits in a directory with the `existing` files, and returns the written ones as sorted `name=value`.
fn write_with(existing: &[&str], is_v2: bool, limits: &Limits, mode: Mode) -> Result<Vec<String>, Error> {
    let dir = tempfile::tempdir().unwrap();
    for name in existing {
        fs::write(dir.path().join(name), if *name == "cpu.max" { UNTOUCHED_CPU_MAX } else { "" }).unwrap();
    }
    let writer = Writer { dir: dir.path().to_owned(), is_v2, limits, mode };
    Controller::ALL.into_iter().try_for_each(|controller| writer.write(controller))?;
    let mut written = Vec::new();
    for entry in fs::read_dir(dir.path()).unwrap().flatten() {
        let value = fs::read_to_string(entry.path()).unwrap();
        if !value.is_empty() && value != UNTOUCHED_CPU_MAX {
            written.push(format!("{}={value}", entry.file_name().display()));
        }
    }
    written.sort();
    Ok(written)
}

fn created(is_v2: bool, limits: &Limits) -> Vec<String> {
    write_with(&EXISTING, is_v2, limits, Mode::Create).unwrap()
}

fn unlimited() -> Limits {
    Limits { pids_max: None, ..Limits::default() }
}

fn limits(request: u64, limit: Option<u64>, memory: u64) -> Limits {
    Limits {
        cpu_request_milli: Some(request),
        cpu_limit_milli: limit,
        memory_request_bytes: Some(memory),
        memory_limit_bytes: Some(memory),
        ..Limits::default()
    }
}

#[test]
fn cpuset_io_and_hugetlb_limits_are_written() {
    let limits = Limits {
        cpuset_cpus: Some("0-3,5".into()),
        cpuset_mems: Some("0".into()),
        io_weight: Some(5000),
        io_max: vec![IoMax { major: 254, minor: 0, write_iops: Some(50), ..IoMax::default() }],
        hugetlb: vec![
            HugetlbLimit { page_bytes: 2 << 20, limit_bytes: 64 << 20 },
            HugetlbLimit { page_bytes: 1 << 30, limit_bytes: 0 },
            HugetlbLimit { page_bytes: 64 << 10, limit_bytes: 1 },
        ],
        ..unlimited()
    };
    let want = [
        "cpuset.cpus=0-3,5",
        "cpuset.mems=0",
        "hugetlb.1GB.max=0",
        "hugetlb.2MB.max=67108864",
        "hugetlb.64KB.max=1",
        "io.bfq.weight=1000",
        "io.max=254:0 wiops=50",
        "io.weight=default 5000",
        "memory.oom.group=1",
    ];
    assert_eq!(created(V2, &limits), want);
    let want = [
        "blkio.bfq.weight=1000",
        "blkio.throttle.write_iops_device=254:0 50",
        "blkio.weight=1000",
        "cpuset.cpus=0-3,5",
        "cpuset.mems=0",
        "hugetlb.1GB.limit_in_bytes=0",
        "hugetlb.2MB.limit_in_bytes=67108864",
        "hugetlb.64KB.limit_in_bytes=1",
    ];
    assert_eq!(created(V1, &limits), want);
    assert_eq!(limits.needed_controllers(), [Controller::Cpuset, Controller::Io, Controller::Hugetlb]);
    assert!(Limits::default().needed_controllers().is_empty());
    assert!(needed(&limits, &BTreeSet::new()).is_empty());
}

#[test]
fn v2_values_match_mesos() {
    let want = [
        "cpu.max=200000 100000",
        "cpu.weight=150",
        "memory.low=134217728",
        "memory.max=134217728",
        "memory.oom.group=1",
        "memory.swap.max=0",
        "pids.max=4096",
    ];
    assert_eq!(created(V2, &limits(1500, Some(2000), 128 << 20)), want);
}

#[test]
fn v1_values_match_mesos() {
    let want = [
        "cpu.cfs_period_us=100000",
        "cpu.cfs_quota_us=200000",
        "cpu.shares=1536",
        "memory.limit_in_bytes=134217728",
        "memory.memsw.limit_in_bytes=134217728",
        "memory.soft_limit_in_bytes=134217728",
        "pids.max=4096",
    ];
    assert_eq!(created(V1, &limits(1500, Some(2000), 128 << 20)), want);
}

#[test]
fn values_below_and_above_the_kernels_bounds_are_clamped() {
    let least = limits(0, Some(1), 1);
    assert_eq!(
        created(V2, &least)[..4],
        ["cpu.max=1000 100000", "cpu.weight=1", "memory.low=33554432", "memory.max=33554432"]
    );
    assert_eq!(created(V1, &least)[1..3], ["cpu.cfs_quota_us=1000", "cpu.shares=2"]);
    let most = limits(u64::MAX, None, u64::MAX);
    assert_eq!(created(V2, &most)[0], "cpu.weight=10000");
    assert_eq!(created(V1, &most)[..2], ["cpu.shares=262144", "memory.limit_in_bytes=9223372036854775807"]);
}

#[test]
fn limits_can_be_removed() {
    let mode = Mode::Update { memory_limit: Some(64 << 20) };
    let want =
        ["cpu.max=max 100000", "memory.low=0", "memory.max=max", "memory.swap.max=max", "pids.max=max"];
    assert_eq!(write_with(&EXISTING, V2, &unlimited(), mode).unwrap(), want);
    let want = [
        "cpu.cfs_period_us=100000",
        "cpu.cfs_quota_us=-1",
        "memory.limit_in_bytes=-1",
        "memory.memsw.limit_in_bytes=-1",
        "memory.soft_limit_in_bytes=-1",
        "pids.max=max",
    ];
    assert_eq!(write_with(&EXISTING, V1, &unlimited(), mode).unwrap(), want);
}

#[test]
fn absent_limits_are_not_written() {
    assert_eq!(created(V2, &unlimited()), ["memory.oom.group=1"]);
    assert!(created(V1, &unlimited()).is_empty());
}

#[test]
fn optional_files_may_be_missing() {
    let limits = Limits { io_weight: Some(200), ..unlimited() };
    let mode = Mode::Update { memory_limit: None };
    for weight in ["blkio.weight", "blkio.bfq.weight"] {
        let want = [&format!("{weight}=200"), "memory.limit_in_bytes=-1", "pids.max=max"];
        assert_eq!(write_with(&[weight], V1, &limits, mode).unwrap(), want);
    }
    assert!(write_with(&[], V1, &limits, mode).unwrap_err().to_string().contains("blkio.weight"));
}

#[test]
fn a_missing_file_is_reported() {
    let limits = Limits { cpu_limit_milli: Some(1000), ..unlimited() };
    let error = write_with(&[], V2, &limits, Mode::Create).unwrap_err();
    assert!(matches!(&error, Error::Unsupported { path } if path.ends_with("cpu.max")), "{error}");
}

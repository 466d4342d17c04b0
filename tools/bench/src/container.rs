//! Benchmark of a container from start to exit with `/bin/true`: by a runtime that is already running, as in an agent,
//! by crun and by runc. Beside them stand a new runtime, whose first container waits for the process from which keepers
//! are forked, and a plain process without a container, which is the minimum.
//!
//! All use the same root file system and the same namespaces. The rounds are interleaved, so that a busy moment of the
//! machine affects all alike; each figure is the median.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use nix::sched::{CloneFlags, unshare};
use runtime::{
    ContainerId, ContainerSpec, Exit, IdRange, Isolation, Network, Rootfs, Runtime, RuntimeConfig,
};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};
use serde_json::{Value, json};

use crate::cluster::{run_command, sibling, timed};
use crate::figures::{Figures, Limits, millis, percentile};

const ROUNDS: usize = 100;
const WARM_UP: usize = 5;
/// The cgroup that contains the containers' cgroups.
pub const CGROUPS_ROOT: &str = "tepui-bench";
/// The namespaces that every container has here, and the optional ones.
const NAMESPACES: [&str; 5] = ["mount", "pid", "ipc", "uts", "cgroup"];
const OPTIONAL_NAMESPACES: [&str; 2] = ["user", "network"];
/// Host ids for a user namespace.
const IDS: IdRange = IdRange { base: 100_000, length: 65_536 };

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    // The root user of a user namespace must be able to reach the directory.
    fs::set_permissions(dir.path(), Permissions::from_mode(0o711))?;
    let root = dir.path().join("rootfs");
    root_file_system(&root)?;
    let (plain, with_optional) = (dir.path().join("plain"), dir.path().join("optional"));
    oci_bundle(&plain, &root, &[])?;
    oci_bundle(&with_optional, &root, &OPTIONAL_NAMESPACES)?;
    let runtime = warm_runtime(dir.path())?;

    let mut samples: [Vec<Duration>; 7] = Default::default();
    for round in 0..ROUNDS + WARM_UP {
        let name = |kind: &str| format!("tepui-bench-{kind}-{round}");
        let mut with_users = spec(name("users"), &root)?;
        with_users.user_namespace = Some(IDS);
        with_users.isolation.network = Network::None;

        let times = [
            run_container(&runtime, &spec(name("warm"), &root)?)?,
            crun(&plain, &name("crun"))?,
            timed(Command::new("runc").args(["run", "--bundle"]).arg(&plain).arg(name("runc")))?,
            run_cold(&spec(name("cold"), &root)?, dir.path())?,
            timed(Command::new(root.join("bin/true")).env_clear())?,
            run_container(&runtime, &with_users)?,
            crun(&with_optional, &name("crun-users"))?,
        ];
        if round >= WARM_UP {
            samples.iter_mut().zip(times).for_each(|(all, time)| all.push(time));
        }
    }
    runtime.host().layout.remove_root(CGROUPS_ROOT)?;

    let [ours, crun, runc, cold, floor, our_users, crun_users] = samples.map(|all| percentile(&all, 50));
    for (what, time) in [
        ("container, start to exit", ours),
        ("the same by crun run", crun),
        ("the same by runc run", runc),
        ("the same by a new runtime", cold),
        ("bare clone and exec", floor),
        ("with user and network namespaces", our_users),
        ("the same by crun run", crun_users),
    ] {
        figures.note(what, &millis(time));
    }

    let ratio = |ours: Duration, peer: Duration| ours.as_secs_f64() / peer.as_secs_f64();
    figures.at_most("container: ratio to crun run", ratio(ours, crun), Limits { aim: 0.6, bound: 0.9 });
    figures.at_most("container: ratio to runc run", ratio(ours, runc), Limits { aim: 0.55, bound: 0.8 });
    figures.at_most(
        "with user and network namespaces: ratio to crun run",
        ratio(our_users, crun_users),
        Limits { aim: 0.7, bound: 1.0 },
    );
    Ok(())
}

/// A runtime as in an agent, with its files in `dir`.
pub fn warm_runtime(dir: &Path) -> Result<Runtime> {
    let mut config = RuntimeConfig::new(dir.join("warm"));
    config.cgroups_root = CGROUPS_ROOT.to_owned();
    config.executable = sibling("keeper-probe")?;
    let host = Runtime::probe(&Isolation::default())?;
    Ok(Runtime::new(config, host)?)
}

/// A container that runs `/bin/true` in a root file system. Its overlay and sandbox are left out, since crun and runc
/// have none.
pub fn spec(name: String, root: &Path) -> Result<ContainerSpec> {
    let mut spec = ContainerSpec::new(ContainerId::new(name)?, vec!["/bin/true".into()]);
    spec.rootfs = Rootfs::Directory(root.to_owned());
    Ok(spec)
}

/// Runs one container.
pub fn run_container(runtime: &Runtime, spec: &ContainerSpec) -> Result<Duration> {
    let start = Instant::now();
    let record = runtime.launch(spec)?.wait_exit()?;
    let took = start.elapsed();
    ensure!(record.status == Exit::Code(0), "/bin/true ended with {:?}", record.status);
    runtime.cleanup(&spec.id)?;
    Ok(took)
}

pub fn root_file_system(root: &Path) -> Result<()> {
    for directory in ["bin", "dev", "proc", "sys", "tmp", "etc"] {
        fs::create_dir_all(root.join(directory))?;
    }
    fs::copy("/bin/busybox", root.join("bin/busybox"))
        .context("copying /bin/busybox (package busybox-static)")?;
    fs::hard_link(root.join("bin/busybox"), root.join("bin/true"))?;
    Ok(())
}

/// Runs the first container of a newly started program.
fn run_cold(spec: &ContainerSpec, dir: &Path) -> Result<Duration> {
    let file = dir.join("spec.json");
    fs::write(&file, serde_json::to_vec(spec)?)?;
    let mut command = Command::new(sibling("keeper-probe")?);
    timed(command.arg("run").arg(file).arg(dir.join("cold")).arg(CGROUPS_ROOT))
}

/// runc's default bundle without a terminal, with the usual namespaces and `more`.
fn oci_bundle(bundle: &Path, root: &Path, more: &[&str]) -> Result<()> {
    fs::create_dir(bundle)?;
    run_command(Command::new("runc").args(["spec", "--bundle"]).arg(bundle))?;
    let path = bundle.join("config.json");
    let mut spec: Value = serde_json::from_slice(&fs::read(&path)?)?;
    spec["root"]["path"] = json!(root);
    spec["process"]["terminal"] = json!(false);
    spec["process"]["args"] = json!(["/bin/true"]);
    spec["linux"]["namespaces"] = NAMESPACES.iter().chain(more).map(|kind| json!({ "type": kind })).collect();
    if more.contains(&"user") {
        for map in ["uidMappings", "gidMappings"] {
            spec["linux"][map] = json!([{ "containerID": 0, "hostID": IDS.base, "size": IDS.length }]);
        }
    }
    fs::write(&path, serde_json::to_vec(&spec)?)?;
    Ok(())
}

/// crun refuses the `unified` mount of a host with both versions of cgroups, so it is started by a thread that doesn't
/// see this mount.
fn crun(bundle: &Path, name: &str) -> Result<Duration> {
    let start = || {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        // Hosts with cgroup v2 alone don't have this mount.
        let _ = unmount("/sys/fs/cgroup/unified", UnmountFlags::DETACH);
        timed(Command::new("crun").args(["run", "--bundle"]).arg(bundle).arg(name))
    };
    let ended = std::thread::scope(|scope| scope.spawn(start).join());
    ended.map_err(|_| anyhow!("the thread that starts crun has panicked"))?
}

//! Probes the host's features once at startup.

use std::fs;
use std::path::Path;

use plain_text::error_chain;
use rustix::io::Errno;
use rustix::mount::{FsOpenFlags, fsopen};

use crate::Controller;
use crate::cgroups::{Error as CgroupError, Layout};
use crate::kernel::linux::kernel_version;
use crate::launch::Runtime;
use crate::spec::{Isolation, Network};

/// Oldest supported kernel: 5.14 added `cgroup.kill`; pidfd, openat2 and mount_setattr are older.
const OLDEST_KERNEL: (u32, u32) = (5, 14);
/// Has an entry for each kind of namespace that the kernel supports.
const NAMESPACES: &str = "/proc/self/ns";

/// The result of probing the host.
#[derive(Clone, Debug)]
pub struct Host {
    pub layout: Layout,
    /// Requested features that the host lacks, with remedies. Containers run without them, unless the caller treats
    /// these as errors.
    pub missing: Vec<Missing>,
    /// Features that work differently than on a plain cgroup v2 host.
    pub warnings: Vec<String>,
    /// All isolation that the kernel offers, whether it was requested or not.
    pub available: Isolation,
}

impl Host {
    /// Why containers can't have their own user namespaces on this host, if so.
    #[must_use]
    pub fn missing_user_namespace(&self) -> Option<Missing> {
        missing_user_namespace(Path::new("/proc"))
    }

    /// Whether any disk currently applies the containers' I/O weights.
    #[must_use]
    pub fn applies_io_weights(&self) -> bool {
        applies_io_weights(&self.layout.root_file("io.cost.qos"), Path::new("/sys/block"))
    }
}

/// A feature that the host lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} is not available: {why}; {remedy}")]
pub struct Missing {
    /// Its name as in `--isolation`.
    pub name: String,
    pub why: String,
    /// Advice for the operator.
    pub remedy: String,
}

impl Missing {
    fn new(name: impl Into<String>, why: impl Into<String>, remedy: &str) -> Self {
        Self { name: name.into(), why: why.into(), remedy: remedy.to_owned() }
    }
}

/// Why this host can't run any container.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The kernel is too old.
    #[error("Linux {release} is too old: containers need {major}.{minor} or newer (cgroup.kill, pidfd, openat2, mount_setattr)", major = OLDEST_KERNEL.0, minor = OLDEST_KERNEL.1)]
    Kernel {
        /// The release as uname prints it.
        release: String,
    },
    #[error("containers need root: start this command as root")]
    NotRoot,
    #[error("the host's cgroups can't be used")]
    Cgroups(#[source] CgroupError),
}

/// Checks the kernel's version and the user, and detects the cgroups.
fn usable() -> Result<Layout, ProbeError> {
    let uname = rustix::system::uname();
    let release = uname.release().to_string_lossy().into_owned();
    if kernel_version(&release) < OLDEST_KERNEL {
        return Err(ProbeError::Kernel { release });
    }
    if !rustix::process::geteuid().is_root() {
        return Err(ProbeError::NotRoot);
    }
    Layout::host().map_err(ProbeError::Cgroups)
}

impl Runtime {
    /// Checks whether this host can run containers at all.
    pub fn check_host() -> Result<(), ProbeError> {
        usable().map(drop)
    }

    /// Detects which of the wanted features the host has.
    pub fn probe(wanted: &Isolation) -> Result<Host, ProbeError> {
        let layout = usable()?;
        let mut missing = missing_controllers(&layout, wanted)?;
        missing.extend(missing_namespaces(wanted, Path::new(NAMESPACES)));
        missing.extend(missing_features(wanted));
        let warnings = layout.warning().into_iter().chain(absent_features(Path::new("/proc"))).collect();
        let available = available_isolation(&layout)?;
        Ok(Host { layout, missing, warnings, available })
    }
}

fn available_isolation(layout: &Layout) -> Result<Isolation, ProbeError> {
    let has_namespace = |name: &str| Path::new(NAMESPACES).join(name).exists();
    let mut available = Isolation {
        pid: has_namespace("pid"),
        ipc: has_namespace("ipc"),
        uts: has_namespace("uts"),
        cgroup: has_namespace("cgroup"),
        seccomp: has_seccomp(),
        ..Isolation::default()
    };

    let lacking = layout.lacking(&available.controllers).map_err(ProbeError::Cgroups)?;
    available.controllers.retain(|controller| !lacking.contains(controller));
    Ok(available)
}

fn has_seccomp() -> bool {
    Path::new("/proc/sys/kernel/seccomp/actions_avail").exists()
}

/// Two mechanisms apply I/O weights: io.cost, where it is enabled, and the scheduler BFQ (CFQ on older kernels).
fn applies_io_weights(costs: &Path, block_dir: &Path) -> bool {
    let costs = fs::read_to_string(costs).unwrap_or_default();
    // The file lists all schedulers, with the active one in brackets.
    let has_weighted_scheduler = |disk: fs::DirEntry| {
        let schedulers = fs::read_to_string(disk.path().join("queue/scheduler")).unwrap_or_default();
        ["[bfq]", "[cfq]"].iter().any(|active| schedulers.contains(active))
    };
    costs.contains("enable=1")
        || fs::read_dir(block_dir).into_iter().flatten().flatten().any(has_weighted_scheduler)
}

fn missing_controllers(layout: &Layout, wanted: &Isolation) -> Result<Vec<Missing>, ProbeError> {
    let lacking = layout.lacking(&wanted.controllers).map_err(ProbeError::Cgroups)?;
    let isolator = |controller: &Controller| match controller {
        Controller::Memory => "cgroups/mem,".to_owned(),
        other => format!("cgroups/{},", other.as_str()),
    };
    // The remedy suggests an `--isolation` value with just the available controllers.
    let others: String =
        wanted.controllers.iter().filter(|controller| !lacking.contains(controller)).map(isolator).collect();
    let missing = lacking.into_iter().map(|controller| {
        let name = controller.as_str();
        Missing::new(
            format!("cgroups/{name}"),
            format!("the kernel offers no {name} controller here"),
            &format!(
"add cgroup_enable={name} to the kernel's command line, have systemd delegate it, or leave it out, as in --isolation={others}namespaces"),
        )
    });
    Ok(missing.collect())
}

fn missing_namespaces(wanted: &Isolation, directory: &Path) -> Vec<Missing> {
    let namespaces = [
        ("mnt", true),
        // libcontainer reads `/proc/self/uid_map` at each start.
        ("user", true),
        ("pid", wanted.pid),
        ("ipc", wanted.ipc),
        ("uts", wanted.uts),
        ("cgroup", wanted.cgroup),
        ("net", wanted.network != Network::Host),
    ];
    let absent =
        namespaces.into_iter().filter(|(name, is_wanted)| *is_wanted && !directory.join(name).exists());
    let missing = absent.map(|(name, _)| {
        let why = format!("the kernel was built without {name} namespaces");
        Missing::new(format!("namespaces/{name}"), why, "use a kernel that has them")
    });
    missing.collect()
}

/// Missing features that only some containers request, or that only statistics need. They are logged once; a container
/// that requests one is refused with its name.
fn absent_features(proc: &Path) -> Vec<String> {
    let mut absent = Vec::new();
    if let Some(missing) = missing_user_namespace(proc) {
        absent.push(format!("{}: containers that ask for a user namespace are refused", missing.why));
    }
    if !proc.join("pressure/memory").exists() {
        absent.push(
            "the kernel has no pressure stall information (CONFIG_PSI, psi=1 on its command line): its statistics are omitted"
                .to_owned(),
        );
    }
    absent
}

fn missing_user_namespace(proc: &Path) -> Option<Missing> {
    let limit = fs::read_to_string(proc.join("sys/user/max_user_namespaces")).unwrap_or_default();
    let (why, remedy) = if !proc.join("self/ns/user").exists() {
        ("the kernel was built without user namespaces", "use a kernel that has CONFIG_USER_NS")
    } else if limit.trim() == "0" {
        ("the sysctl user.max_user_namespaces is 0", "set it to a few thousand")
    } else {
        return None;
    };
    Some(Missing::new("namespaces/user", why, remedy))
}

fn missing_features(wanted: &Isolation) -> Vec<Missing> {
    let mut missing = Vec::new();
    if wanted.seccomp && !has_seccomp() {
        let remedy = "use a kernel that has CONFIG_SECCOMP_FILTER";
        missing.push(Missing::new("linux/seccomp", "the kernel was built without it", remedy));
    }
    // Ask with `fsopen`, which loads the module: /proc/filesystems lists overlayfs only afterwards.
    if matches!(fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC), Err(Errno::NODEV)) {
        let remedy = "load the module: modprobe overlay";
        missing.push(Missing::new("filesystem/linux (overlay)", "the kernel has no overlayfs", remedy));
    }
    if let Err(error) = crate::init::image() {
        let remedy = "set the sysctl vm.memfd_noexec to 0 or 1";
        missing.push(Missing::new("namespaces/pid (init)", error_chain(&error), remedy));
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_versions_are_parsed() {
        assert_eq!(kernel_version("6.1.0-18-cloud-amd64"), (6, 1));
        assert_eq!(kernel_version("5.14"), (5, 14));
        assert_eq!(kernel_version("6.18.44-fc-v595"), (6, 18));
        assert!(kernel_version("odd") < OLDEST_KERNEL);
    }

    #[test]
    fn io_weights_need_bfq_or_io_cost() {
        let dir = tempfile::tempdir().unwrap();
        let (costs, disks) = (dir.path().join("io.cost.qos"), dir.path().join("block"));
        assert!(!applies_io_weights(&costs, &disks));
        fs::create_dir_all(disks.join("vda/queue")).unwrap();
        fs::write(disks.join("vda/queue/scheduler"), "[none] mq-deadline bfq\n").unwrap();
        fs::write(&costs, "254:0 enable=0 ctrl=auto rpct=0.00\n").unwrap();
        assert!(!applies_io_weights(&costs, &disks));
        fs::write(&costs, "254:0 enable=1 ctrl=auto rpct=0.00\n").unwrap();
        assert!(applies_io_weights(&costs, &disks));
        fs::write(disks.join("vda/queue/scheduler"), "none mq-deadline [bfq]\n").unwrap();
        assert!(applies_io_weights(Path::new("/none"), &disks));
    }

    #[test]
    fn missing_optional_features_are_warnings() {
        let dir = tempfile::tempdir().unwrap();
        let put = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let absent = absent_features(dir.path());
        assert!(absent[0].contains("user namespaces") && absent[1].contains("CONFIG_PSI"), "{absent:?}");
        put("self/ns/user", "");
        put("sys/user/max_user_namespaces", "0\n");
        put("pressure/memory", "");
        let absent = absent_features(dir.path());
        assert!(matches!(&absent[..], [feature] if feature.contains("max_user_namespaces")), "{absent:?}");
        put("sys/user/max_user_namespaces", "96365\n");
        assert!(absent_features(dir.path()).is_empty());
    }

    #[test]
    fn missing_namespaces_are_reported_only_if_requested() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["mnt", "user", "pid", "ipc", "uts"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let names: Vec<_> =
            missing_namespaces(&Isolation::default(), dir.path()).into_iter().map(|m| m.name).collect();
        assert_eq!(names, ["namespaces/cgroup"]);
    }
}

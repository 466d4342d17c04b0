//! Finds what a cluster leaves behind on its host: an inventory of mounts, cgroups, processes and files is compared
//! with an earlier one.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};

use crate::eventually::{default_timeout, pause};

/// Mount point of cgroups on hosts.
const CGROUPS: &str = "/sys/fs/cgroup";

/// Everything that belongs to one cluster at a moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// One line for each thing, beginning with its kind.
    lines: BTreeSet<String>,
}

/// The places that belong to one cluster.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The cgroup, in each hierarchy, that contains the cgroups of the cluster's containers.
    pub cgroups_root: String,
    /// The directory that contains all of the cluster's files.
    pub dir: PathBuf,
    /// Directories whose files are listed.
    pub directories: Vec<PathBuf>,
    /// Directories among them whose files are meant to stay.
    pub expected_files: Vec<PathBuf>,
    /// Processes that aren't listed, such as master and agent.
    pub known: Vec<u32>,
    /// The process whose mount namespace is used.
    pub mount_ns_pid: Option<u32>,
}

impl Scope {
    /// Lists everything that is there now.
    pub fn take_inventory(&self) -> Inventory {
        let mounts = self.mounts().into_iter().map(|line| format!("mount {line}"));
        let cgroups = self.cgroups().into_iter().map(|path| format!("cgroup {}", path.display()));
        let processes = self.processes().into_iter().map(|(pid, line)| format!("process {pid} {line}"));
        let files = self.files().into_iter().map(|path| format!("file {}", self.stable_path(&path)));
        Inventory { lines: mounts.chain(cgroups).chain(processes).chain(files).collect() }
    }

    /// Waits until nothing is left that wasn't in the earlier inventory.
    #[track_caller]
    pub fn assert_nothing_left(&self, before: &Inventory) {
        let start = Instant::now();
        loop {
            let more: Vec<String> = self.take_inventory().lines.difference(&before.lines).cloned().collect();
            if more.is_empty() {
                return;
            }
            assert!(start.elapsed() < default_timeout(), "left behind:\n{}", more.join("\n"));
            pause(start);
        }
    }

    /// Mounts below the cluster's directory.
    fn mounts(&self) -> Vec<String> {
        let table = match self.mount_ns_pid {
            Some(pid) => format!("/proc/{pid}/mountinfo"),
            None => "/proc/self/mountinfo".to_owned(),
        };
        let text = fs::read_to_string(table).unwrap_or_default();
        let dir = self.dir.to_string_lossy().into_owned();
        // The first two fields are ids that differ each time.
        text.lines()
            .filter(|line| line.contains(&dir))
            .map(|line| line.splitn(4, ' ').last().unwrap_or(line).to_owned())
            .collect()
    }

    /// Cgroups below the cluster's in every hierarchy, except the keepers' own, which stays.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for root in roots(&self.cgroups_root) {
            let mut todo = vec![root.clone()];
            while let Some(directory) = todo.pop() {
                let below = directories(&directory);
                todo.extend(below.iter().cloned());
                found.extend(below.into_iter().filter(|path| *path != root.join("keepers")));
            }
        }
        found
    }

    /// Processes of the cluster that aren't in `known`: those in its cgroups, and those with open files, a root directory
    /// or a command line in its directory.
    pub fn processes(&self) -> Vec<(u32, String)> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        let ours = |pid: &u32| *pid != std::process::id() && !self.known.contains(pid) && self.owns(*pid);
        pids.filter(ours).map(|pid| (pid, command_line(pid))).collect()
    }

    fn owns(&self, pid: u32) -> bool {
        let process = PathBuf::from(format!("/proc/{pid}"));
        let cgroup = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
        let root = format!("/{}", self.cgroups_root);
        let inside = |line: &str| {
            let path = line.splitn(3, ':').last().unwrap_or_default();
            path == root || path.starts_with(&format!("{root}/"))
        };
        // A zombie is in no cgroup that could be left behind.
        if cgroup.lines().any(inside) {
            return true;
        }
        let points =
            |name: &str| fs::read_link(process.join(name)).is_ok_and(|path| path.starts_with(&self.dir));
        ["root", "cwd", "fd/0", "fd/1", "fd/2"].iter().any(|name| points(name)) && !is_registry(pid)
    }

    /// Files in the listed directories, except those that are meant to stay.
    fn files(&self) -> Vec<PathBuf> {
        let prefix =
            self.mount_ns_pid.map_or_else(PathBuf::new, |pid| PathBuf::from(format!("/proc/{pid}/root")));
        let host_path = |path: &Path| prefix.join(path.strip_prefix("/").unwrap_or(path));
        let expected: Vec<PathBuf> = self
            .expected_files
            .iter()
            .map(|path| if self.mount_ns_pid.is_some() { host_path(path) } else { path.clone() })
            .collect();
        let mut todo: Vec<PathBuf> = self
            .directories
            .iter()
            .map(|path| if self.mount_ns_pid.is_some() { host_path(path) } else { path.clone() })
            .collect();
        let mut found = Vec::new();
        while let Some(directory) = todo.pop() {
            for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
                let path = entry.path();
                // The image store writes these two files of a layer in the background, after its first task has started.
                let is_late = entry.file_name() == "seal" || entry.file_name() == "settled";
                if expected.contains(&path) || is_late {
                    continue;
                }
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    todo.push(path.clone());
                }
                found.push(path);
            }
        }
        found
    }

    /// A path without the agent's process id, which is in the name of its staging directory, so that it is the same after
    /// a restart.
    fn stable_path(&self, path: &Path) -> String {
        let is_staging_dir = |part: &str| {
            let pid = part.strip_prefix('s').and_then(|rest| rest.split('-').next()?.parse().ok());
            pid.is_some_and(|pid| self.known.contains(&pid))
        };
        let parts = path.iter().map(|part| part.to_string_lossy().into_owned());
        parts
            .map(|part| if is_staging_dir(&part) { "s(agent)".to_owned() } else { part })
            .collect::<Vec<_>>()
            .join("/")
    }

    /// Kills everything that [`Scope::processes`] finds, and removes the cluster's cgroups.
    pub fn clear(&self) {
        let start = Instant::now();
        loop {
            let left = self.processes();
            if left.is_empty() || start.elapsed() > default_timeout() {
                break;
            }
            for (pid, _) in left {
                kill(pid);
            }
            pause(start);
        }
        remove_cgroups(&self.cgroups_root);
    }
}

fn is_registry(pid: u32) -> bool {
    command_line(pid).starts_with("docker-registry")
}

/// A process's command line, or its name if it has none.
pub fn command_line(pid: u32) -> String {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line).replace('\0', " ");
    if line.is_empty() { fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default() } else { line }
}

/// Sends SIGKILL to a process that one of our clusters has started.
pub(crate) fn kill(pid: u32) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // The process may have ended by itself.
        let _ = kill_process(pid, Signal::KILL);
    }
}

/// The paths of a cgroup: one on a host with cgroup v2 alone, otherwise one in each hierarchy.
pub fn roots(name: &str) -> Vec<PathBuf> {
    let base = Path::new(CGROUPS);
    let all = directories(base).into_iter().chain([base.to_owned()]);
    all.map(|hierarchy| hierarchy.join(name)).filter(|root| root.is_dir()).collect()
}

fn directories(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

/// Kills the processes in one of our cgroups and removes it from all hierarchies, as far as possible.
pub(crate) fn remove_cgroups(name: &str) {
    let mut all = roots(name);
    let mut next = 0;
    while let Some(directory) = all.get(next) {
        all.extend(directories(directory));
        next += 1;
    }
    // Children come before their parents.
    all.reverse();
    for directory in &all {
        // Only cgroup v2 has this file, and it contains all processes.
        let _ = fs::write(directory.join("cgroup.kill"), "1");
    }
    let start = Instant::now();
    loop {
        all.retain(|directory| directory.is_dir() && fs::remove_dir(directory).is_err());
        if all.is_empty() {
            return;
        }
        if start.elapsed() > default_timeout() {
            eprintln!("can't be removed: {all:?}");
            return;
        }
        pause(start);
    }
}

/// Processes that have a variable in their environment, with their start times, because process ids are reused.
pub fn processes_with(variable: &str) -> BTreeSet<(u32, u64)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let has = |pid: u32| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|entry| entry == variable.as_bytes())
    };
    pids.filter(|pid| has(*pid)).filter_map(|pid| Some((pid, start_time(pid)?))).collect()
}

/// Start time of a process, in clock ticks since boot.
fn start_time(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may contain anything, so fields are counted after it. The start time is field 22.
    stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}

/// The parent of a process.
pub fn parent(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

/// Number of open file descriptors of a process.
pub fn descriptors(pid: u32) -> usize {
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().count()
}

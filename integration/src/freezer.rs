//! Stops some threads of a process and not the others, to make a race happen reliably.
//!
//! Cgroup v2 can freeze single threads: the process is moved into a cgroup of the test, which has one child cgroup for
//! the threads with a certain name and one for all others. When this is dropped, all threads continue and the process
//! returns to its old cgroup.

use std::fs;
use std::path::{Path, PathBuf};

use crate::OrFail;
use crate::eventually::eventually;
use crate::test_env::TestEnv;

/// Mount points of cgroup v2: alone, or beside cgroup v1.
const ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// One of the two groups of threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threads {
    /// The threads with the name.
    Named,
    /// All other threads.
    Others,
}

/// A process whose threads are in two groups.
#[derive(Debug)]
pub struct Freezer {
    pid: u32,
    cgroup: PathBuf,
    /// The process' original cgroup.
    original_cgroup: PathBuf,
    _env: TestEnv,
}

impl Freezer {
    /// Splits the threads of a process into those with that name and the others. New threads join the group of the
    /// thread that creates them.
    #[track_caller]
    pub fn of(pid: u32, name: &str) -> Freezer {
        let root = root().or_fail("cgroup v2");
        let env = TestEnv::new();
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).or_fail("a process that runs");
        let before = cgroups.lines().find_map(|line| line.strip_prefix("0::/")).or_fail("its cgroup");
        let freezer =
            Freezer { pid, cgroup: root.join(env.name()), original_cgroup: root.join(before), _env: env };
        make(&freezer.cgroup);
        write(&freezer.cgroup.join("cgroup.procs"), &pid.to_string());
        for part in [Threads::Named, Threads::Others] {
            make(&freezer.part(part));
            write(&freezer.part(part).join("cgroup.type"), "threaded");
        }
        for (thread, called) in threads(pid) {
            let part = if called == name { Threads::Named } else { Threads::Others };
            // The thread may just have ended.
            let _ = fs::write(freezer.part(part).join("cgroup.threads"), thread);
        }
        freezer
    }

    fn part(&self, threads: Threads) -> PathBuf {
        self.cgroup.join(if threads == Threads::Named { "named" } else { "others" })
    }

    /// Freezes a group and waits until all its threads stand still.
    #[track_caller]
    pub fn freeze(&self, threads: Threads) {
        let part = self.part(threads);
        write(&part.join("cgroup.freeze"), "1");
        eventually("threads stand still", || {
            let state = fs::read_to_string(part.join("cgroup.events")).or_fail("the state of a cgroup");
            state.contains("frozen 1").then_some(())
        });
    }

    /// Lets a group continue.
    #[track_caller]
    pub fn thaw(&self, threads: Threads) {
        write(&self.part(threads).join("cgroup.freeze"), "0");
    }
}

impl Drop for Freezer {
    fn drop(&mut self) {
        let parts = [Threads::Named, Threads::Others].map(|threads| self.part(threads));
        for part in &parts {
            let _ = fs::write(part.join("cgroup.freeze"), "0");
        }
        // The process may have been killed meanwhile.
        let _ = fs::write(self.original_cgroup.join("cgroup.procs"), self.pid.to_string());
        for directory in parts.iter().chain([&self.cgroup]) {
            let removed = fs::remove_dir(directory);
            if let (Err(error), false) = (removed, std::thread::panicking()) {
                eprintln!("{} can't be removed: {error}", directory.display());
            }
        }
    }
}

fn root() -> Option<&'static Path> {
    ROOTS.iter().map(Path::new).find(|root| root.join("cgroup.controllers").exists())
}

fn threads(pid: u32) -> Vec<(String, String)> {
    let entries = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let named = entries.filter_map(|entry| {
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        Some((entry.file_name().into_string().ok()?, name.trim_end().to_owned()))
    });
    named.collect()
}

#[track_caller]
fn make(directory: &Path) {
    fs::create_dir(directory).or_fail(directory.display());
}

#[track_caller]
fn write(file: &Path, text: &str) {
    fs::write(file, text).or_fail(file.display());
}

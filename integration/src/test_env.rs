//! An environment for each test fixture: an address on the loopback interface, a directory and a name that no other
//! fixture has.
//!
//! Tests run in parallel, in one process or in many. The address in 127.0.0.0/8 is made from the process id, so it
//! can't collide with other ports, not even after a server is restarted.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicU16, Ordering};

use crate::OrFail;
use crate::leftovers::remove_cgroups;

/// Prefix of the names of all fixtures.
const PREFIX: &str = "tepui-it-";
/// Prefix of directories that are kept: the next test run doesn't remove them.
const KEPT_PREFIX: &str = "tepui-kept-";
/// Parent directory of the fixtures' directories, on a file system that overlayfs can write to.
const PARENT_DIR: &str = "/var/tmp";

/// An address, a directory and a name that no other fixture has.
#[derive(Debug)]
pub struct TestEnv {
    name: String,
    dir: PathBuf,
    number: u16,
}

impl TestEnv {
    /// Creates a new environment. The first one of a process also removes what killed test runs have left.
    pub fn new() -> TestEnv {
        static CLEANED: Once = Once::new();
        static NEXT: AtomicU16 = AtomicU16::new(0);
        CLEANED.call_once(remove_leftovers);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("{PREFIX}{}-{number}", std::process::id());
        let dir = Path::new(PARENT_DIR).join(&name);
        fs::create_dir(&dir).or_fail(format!("making {}", dir.display()));
        TestEnv { name, dir, number }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The directory. It is removed when this is dropped.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The address with a port: one of ten, `port` is below 10.
    pub fn socket(&self, port: u16) -> SocketAddr {
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, 128 | high, middle, low);
        SocketAddr::from((ip, 5000 + self.number * 10 + port))
    }
}

impl Default for TestEnv {
    fn default() -> TestEnv {
        TestEnv::new()
    }
}

impl Drop for TestEnv {
    fn drop(&mut self) {
        // A failure of a soak test can't be repeated at will, so its logs are kept.
        let is_soak_failure = std::thread::panicking() && testkit::is_soak();
        if is_soak_failure || std::env::var_os("TEPUI_KEEP").is_some() {
            let kept = Path::new(PARENT_DIR).join(self.name.replacen(PREFIX, KEPT_PREFIX, 1));
            match fs::rename(&self.dir, &kept) {
                Ok(()) => eprintln!("kept: {}", kept.display()),
                Err(error) => eprintln!("kept: {} (until tests run again: {error})", self.dir.display()),
            }
            return;
        }
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            eprintln!("{} can't be removed: {error}", self.dir.display());
        }
    }
}

/// Removes the leftovers of killed test processes: their clusters' processes, cgroups and directories.
fn remove_leftovers() {
    let dead = |name: &str| {
        let owner = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        owner.is_some_and(|pid| pid.parse::<u32>().is_ok() && !Path::new("/proc").join(pid).exists())
    };
    let names = |directory: &str| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|n| dead(n))
            .collect::<Vec<_>>()
    };
    let hierarchies = fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten();
    for hierarchy in hierarchies.map(|entry| entry.path()).chain([PathBuf::from("/sys/fs/cgroup")]) {
        for name in names(&hierarchy.to_string_lossy()) {
            remove_cgroups(&name);
        }
    }
    for name in names(PARENT_DIR) {
        // Another test process may remove the same directory at the same time.
        let _ = fs::remove_dir_all(Path::new(PARENT_DIR).join(name));
    }
}

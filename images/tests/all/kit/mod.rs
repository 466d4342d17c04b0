//! Helpers shared by the tests.

pub mod cosign;
pub mod layout;
pub mod proxy;
pub mod registry;
pub mod server;
pub mod tars;
pub mod zips;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use images::{
    Digest, Image, ImageStore, LayerEvent, Limits, NoProgress, Progress, PullError, PullOptions, StoreConfig,
};
use plain_text::error_chain;

/// A temporary directory, in memory if possible, because tests create and delete thousands of files.
pub fn in_memory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

pub fn config(root: &Path) -> StoreConfig {
    let _ = x509::crypto_provider().install_default();
    StoreConfig { limits: short_limits(), ..StoreConfig::at(root) }
}

/// Limits with short pauses between retries, and with timeouts that a passing test never reaches.
pub fn short_limits() -> Limits {
    Limits {
        connect_timeout: testkit::timeout_secs(60),
        idle_timeout: testkit::timeout_secs(60),
        retries: 3,
        first_pause: Duration::from_millis(10),
        max_pause: Duration::from_secs(2),
        max_retry_after: Duration::from_secs(2),
        resume_from: 1,
        ..Limits::default()
    }
}

/// Limits with which a stall is detected within a second.
pub fn stall_limits() -> Limits {
    Limits { idle_timeout: Duration::from_secs(1), ..short_limits() }
}

/// Limits with which a stall outlasts the test.
pub fn endless_stall_limits() -> Limits {
    Limits { idle_timeout: Duration::from_secs(86_400), ..short_limits() }
}

/// Waits for a future, and fails the test if it takes too long.
pub async fn with_timeout<T>(what: &str, work: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(testkit::timeout_secs(60), work).await;
    done.unwrap_or_else(|_| panic!("timed out: {what}"))
}

pub async fn open(root: &Path) -> ImageStore {
    ImageStore::open(config(root)).await.unwrap()
}

pub async fn pull(store: &ImageStore, name: &str) -> Result<Image, PullError> {
    pull_with(store, name, false).await
}

pub async fn pull_with(store: &ImageStore, name: &str, force: bool) -> Result<Image, PullError> {
    let name = store.name(name).unwrap();
    store.pull(&name, PullOptions { force, ..PullOptions::default() }, Arc::new(NoProgress)).await
}

/// The error with its causes.
pub async fn pull_error(store: &ImageStore, name: &str) -> String {
    match pull(store, name).await {
        Ok(image) => panic!("{name} was pulled: {image:?}"),
        Err(error) => error_chain(&error),
    }
}

/// Remembers every event.
#[derive(Default)]
pub struct Events(pub Mutex<Vec<(String, LayerEvent)>>);

impl Progress for Events {
    fn layer(&self, digest: &Digest, event: LayerEvent) {
        self.0.lock().unwrap().push((digest.to_string(), event));
    }
}

impl Events {
    pub fn count(&self, wanted: LayerEvent) -> usize {
        self.0.lock().unwrap().iter().filter(|(_, event)| *event == wanted).count()
    }
}

/// Waits for a condition, and fails the test if it takes too long.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + testkit::timeout_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "never came true: {what}");
        pause(Duration::from_millis(10));
    }
}

/// Everything below the store that a failed pull must not leave: unfinished layers, and layers without a name.
pub fn leftovers(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for session in list(&root.join("staging")) {
        let inside = list(&session);
        if inside.is_empty() && !session.is_dir() {
            found.push(session);
        }
        found.extend(inside);
    }
    found.extend(list(&root.join("layers/sha256")));
    found
}

pub fn list(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Path, type, mode, owner, size, time, link target, attributes and content of everything below a directory.
pub fn describe(dir: &Path) -> Vec<String> {
    let script = "cd \"$1\" && find . -printf '%P|%y|%m|%U:%G|%T@|%l|%n\\n' | sort";
    let meta = shell(script, &[dir]);
    let sums = shell("cd \"$1\" && find . -type f -print0 | sort -z | xargs -0r sha256sum", &[dir]);
    let paths = shell("cd \"$1\" && find . -print0 | sort -z | tr '\\0' '\\n'", &[dir]);
    let attributes = paths.lines().flat_map(|path| attributes(dir, path));
    meta.lines().chain(sums.lines()).map(str::to_owned).chain(attributes).collect()
}

/// Extended attributes that an image may set.
fn attributes(dir: &Path, path: &str) -> Vec<String> {
    let (whole, mut names) = (dir.join(path), [0u8; 4096]);
    let length = rustix::fs::llistxattr(&whole, &mut names[..]).unwrap_or(0);
    let names =
        names[..length].split(|b| *b == 0).filter(|n| n.starts_with(b"user.") || n.starts_with(b"security."));
    let read_attribute = |name: &[u8]| {
        let mut value = [0u8; 4096];
        let length = rustix::fs::lgetxattr(&whole, name, &mut value[..]).unwrap();
        format!("{path}#{}={:?}", String::from_utf8_lossy(name), &value[..length])
    };
    names.map(read_attribute).collect()
}

pub fn shell(script: &str, arguments: &[&Path]) -> String {
    let output = Command::new("sh").arg("-c").arg(script).arg("sh").args(arguments).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{script}: {error}");
    String::from_utf8(output.stdout).unwrap()
}

/// Sleeps. Only to place a fault at a certain moment, never to wait for a condition.
pub fn pause(time: Duration) {
    let time = rustix::fs::Timespec { tv_sec: 0, tv_nsec: i64::from(time.subsec_nanos()) };
    let _ = rustix::event::poll(&mut [], Some(&time));
}

/// The variable that marks a process of [`rerun_test`].
const CHILD_VARIABLE: &str = "TEPUI_TEST_CHILD";

/// Whether [`rerun_test`] started this process.
pub fn is_child() -> bool {
    std::env::var_os(CHILD_VARIABLE).is_some()
}

/// A command that runs one test of this binary again, as a child process; the test checks [`is_child`]. If `script` is
/// given, it runs first, in private mount and network namespaces.
pub fn rerun_test(test: &str, script: Option<&str>, environment: &[(&str, &str)]) -> Command {
    let test_binary = std::env::current_exe().unwrap();
    let mut command = match script {
        Some(script) => {
            let mut command = Command::new("unshare");
            command
                .args(["-m", "-n", "sh", "-ec", &format!("{script}\nexec \"$0\" \"$@\"")])
                .arg(test_binary);
            command
        }
        None => Command::new(test_binary),
    };
    command
        .args([test, "--exact", "--include-ignored", "--nocapture"])
        .env(CHILD_VARIABLE, "1")
        .envs(environment.iter().copied());
    command
}

/// Runs [`rerun_test`] to its end. Its output must contain `word`, to detect a test that did nothing.
pub fn run_expecting(mut command: Command, word: &str) -> String {
    let output = command.output().unwrap();
    let text =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains(word), "{text}");
    text
}

/// Runs a program; its output is shown when it fails.
pub fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap_or_else(|e| panic!("{program}: {e}"));
    let text =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {text}");
    text
}

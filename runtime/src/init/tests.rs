//! Runs the init with fexecve in a forked child, with and without a pid namespace of its own.

use std::ffi::{CString, OsStr, OsString};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::pipe::{PipeFlags, pipe_with};

use super::*;

fn wait_timeout() -> Duration {
    testkit::timeout_secs(60)
}

/// How a test runs the init.
#[derive(Clone, Copy)]
struct Setup<'a> {
    /// A pid namespace of its own (needs root).
    namespace: bool,
    /// The user to switch to before the init is executed.
    user: Option<u32>,
    env: &'a [&'a str],
    directory: &'a Path,
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Self { namespace: false, user: None, env: &["PATH=/usr/bin:/bin"], directory: Path::new("/") }
    }
}

/// A running init.
struct Running {
    pid: i32,
    reports: File,
    input: Option<File>,
    output: File,
    ended: bool,
}

impl Running {
    fn start(setup: Setup<'_>, program: &str, args: &[&str]) -> Self {
        let cstring = |text: &&str| CString::new(*text).unwrap();
        let env: Vec<CString> = setup.env.iter().map(cstring).collect();
        let args: Vec<CString> = args.iter().map(cstring).collect();
        let program = cstring(&program);
        let directory = CString::new(setup.directory.as_os_str().as_bytes()).unwrap();
        let image = image().unwrap();
        let pipe = || pipe_with(PipeFlags::CLOEXEC).unwrap();
        let ((reports, report), (child_input, input), (output, child_output)) = (pipe(), pipe(), pipe());
        let flags = libc::SIGCHLD | if setup.namespace { libc::CLONE_NEWPID } else { 0 };
        // SAFETY: like fork(2): no shared memory, no new stack.
        let pid = unsafe { libc::syscall(libc::SYS_clone, flags, 0, 0, 0, 0) };
        assert!(pid >= 0, "clone: {}", io::Error::last_os_error());
        if pid == 0 {
            // SAFETY: plain system calls in the forked child; descriptor 50 is leaked to the init on purpose.
            unsafe {
                libc::dup2(child_input.as_raw_fd(), 0);
                libc::dup2(child_output.as_raw_fd(), 1);
                libc::dup2(child_output.as_raw_fd(), 50);
                libc::chdir(directory.as_ptr());
                if let Some(user) = setup.user {
                    libc::setgroups(0, std::ptr::null());
                    libc::setresgid(user, user, user);
                    libc::setresuid(user, user, user);
                }
            }
            let _ = crate::kernel::linux::reset_signals();
            let _ = match args.as_slice() {
                [] => wait(image.as_fd(), report.as_fd(), &env),
                _ => exec(image.as_fd(), report.as_fd(), &program, &args, &env),
            };
            // SAFETY: leaves the child without running the test harness' exit code.
            unsafe { libc::_exit(99) };
        }
        Self {
            pid: i32::try_from(pid).unwrap(),
            reports: reports.into(),
            input: Some(input.into()),
            output: output.into(),
            ended: false,
        }
    }

    fn report(&mut self) -> Option<InitReport> {
        await_readable(&self.reports);
        let mut bytes = [0u8; REPORT_SIZE];
        match self.reports.read(&mut bytes).unwrap() {
            0 => None,
            length => Some(decode(&bytes[..length]).expect("a whole report")),
        }
    }

    /// The task's process id in its own pid namespace, once its program runs.
    fn expect_running(&mut self) -> i32 {
        match self.report() {
            Some(InitReport::Running { pid }) => pid,
            other => panic!("{other:?}"),
        }
    }

    fn signal(&self, signal: i32) {
        // SAFETY: no memory is involved; the child isn't reaped yet.
        assert_eq!(unsafe { libc::kill(self.pid, signal) }, 0);
    }

    /// The wait status of the init itself, after the end of the report stream.
    fn end(&mut self) -> i32 {
        assert_eq!(self.report(), None, "nothing follows the last report");
        let mut status = 0;
        // SAFETY: the status is written to a variable of ours.
        assert_eq!(unsafe { libc::waitpid(self.pid, &raw mut status, 0) }, self.pid);
        self.ended = true;
        status
    }

    fn output(&mut self) -> String {
        let mut text = String::new();
        self.output.read_to_string(&mut text).unwrap();
        text
    }

    fn line(&mut self) -> String {
        let mut line = Vec::new();
        let mut byte = [0u8];
        loop {
            await_readable(&self.output);
            if self.output.read(&mut byte).unwrap() == 0 || byte[0] == b'\n' {
                return String::from_utf8(line).unwrap();
            }
            line.push(byte[0]);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.ended {
            // SAFETY: the child is ours and not reaped yet.
            unsafe {
                libc::kill(self.pid, libc::SIGKILL);
                libc::waitpid(self.pid, std::ptr::null_mut(), 0);
            }
        }
    }
}

fn await_readable(file: &File) {
    let timeout = Timespec { tv_sec: i64::try_from(wait_timeout().as_secs()).unwrap(), tv_nsec: 0 };
    let ready = poll(&mut [PollFd::new(file, PollFlags::IN)], Some(&timeout)).unwrap();
    assert_eq!(ready, 1, "timed out waiting for output");
}

fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + wait_timeout();
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        let _ = poll(&mut [], Some(&Timespec { tv_sec: 0, tv_nsec: 5_000_000 }));
    }
}

/// The children of a process: pid and state.
fn children(parent: i32) -> Vec<(i32, char)> {
    let mut all = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Ok(stat) = fs::read_to_string(entry.path().join("stat")) else { continue };
        let Some((head, tail)) = stat.rsplit_once(") ") else { continue };
        let words: Vec<&str> = tail.split(' ').collect();
        if words[1].parse() == Ok(parent) {
            let pid = head.split(' ').next().unwrap().parse().unwrap();
            all.push((pid, words[0].chars().next().unwrap()));
        }
    }
    all
}

fn namespace_setup() -> Setup<'static> {
    testkit::require_root();
    Setup { namespace: true, ..Setup::default() }
}

/// Defines two tests for each function: one without a pid namespace, and one with it.
macro_rules! test_both_setups {
    ($($name:ident)+) => {
        mod without_namespace {
            $(#[test]
            fn $name() {
                super::$name(super::Setup::default());
            })+
        }

        mod with_namespace {
            $(#[test]
            #[ignore = "needs root"]
            fn $name() {
                super::$name(super::namespace_setup());
            })+
        }
    };
}

test_both_setups! {
    an_exit_code_is_passed_on
    a_death_by_signal_is_reported_as_such
    sigterm_reaches_a_plain_program
    the_signal_handler_of_the_task_sets_the_exit_code
    ten_thousand_signals_change_nothing
    a_hundred_orphans_are_reaped
    init_waits_for_the_last_process_after_end_all
    init_without_a_task_waits_for_sigterm_or_the_keeper
    a_program_that_can_not_run_is_reported_with_a_reason
    the_task_gets_three_descriptors_and_default_signals
}

fn exited(code: i32) -> i32 {
    code << 8
}

#[test]
fn init_binary_is_sealed_and_small() {
    let image = image().unwrap();
    let mut file = File::from(image);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o7777, 0o111);
    assert!(file.metadata().unwrap().len() < 8 << 10);
    assert_eq!(file.write(b"x").unwrap_err().raw_os_error(), Some(libc::EPERM));
    assert_eq!(file.set_len(0).unwrap_err().raw_os_error(), Some(libc::EPERM));
    assert_eq!(file.set_len(1 << 20).unwrap_err().raw_os_error(), Some(libc::EPERM));
    assert!(rustix::fs::fcntl_add_seals(&file, SealFlags::empty()).is_err(), "no more seals can be set");
    let flags = rustix::io::fcntl_getfd(&file).unwrap();
    assert!(flags.contains(FdFlags::CLOEXEC));
}

fn an_exit_code_is_passed_on(setup: Setup<'_>) {
    let mut init = Running::start(setup, "sh", &["sh", "-c", "exit 7"]);
    let pid = init.expect_running();
    assert!(!setup.namespace || pid == 2, "{pid}");
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: exited(7) }));
    assert_eq!(init.end(), exited(7));
}

fn a_death_by_signal_is_reported_as_such(setup: Setup<'_>) {
    let mut init = Running::start(setup, "/bin/sh", &["sh", "-c", "kill -9 $$"]);
    init.expect_running();
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: 9 }));
    assert_eq!(init.end(), exited(137));
}

fn sigterm_reaches_a_plain_program(setup: Setup<'_>) {
    let mut init = Running::start(setup, "sleep", &["sleep", "1000"]);
    init.expect_running();
    init.signal(libc::SIGTERM);
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: libc::SIGTERM }));
    assert_eq!(init.end(), exited(128 + libc::SIGTERM));
}

fn the_signal_handler_of_the_task_sets_the_exit_code(setup: Setup<'_>) {
    let script = "trap 'exit 5' USR2; echo ready; while :; do sleep 0.01; done";
    let mut init = Running::start(setup, "sh", &["sh", "-c", script]);
    init.expect_running();
    assert_eq!(init.line(), "ready");
    init.signal(libc::SIGUSR2);
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: exited(5) }));
    init.end();
}

fn ten_thousand_signals_change_nothing(setup: Setup<'_>) {
    let script = "trap : USR1; trap 'exit 6' TERM; echo ready; while :; do sleep 0.01; done";
    let mut init = Running::start(setup, "sh", &["sh", "-c", script]);
    init.expect_running();
    assert_eq!(init.line(), "ready");
    for _ in 0..10_000 {
        init.signal(libc::SIGUSR1);
        init.signal(libc::SIGCHLD);
    }
    init.signal(libc::SIGTERM);
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: exited(6) }));
    init.end();
}

fn a_hundred_orphans_are_reaped(setup: Setup<'_>) {
    // Each subshell exits at once, so its background process becomes a child of the init.
    let script = "i=0; while [ $i -lt 100 ]; do (sleep 0.1 & ); i=$((i+1)); done; echo made; read _; exit 3";
    let mut init = Running::start(setup, "sh", &["sh", "-c", script]);
    init.expect_running();
    assert_eq!(init.line(), "made");
    eventually("only the task is left, and no zombie", || children(init.pid).len() == 1);
    drop(init.input.take());
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: exited(3) }));
    init.end();
}

#[test]
#[ignore = "needs root"]
fn task_exit_tears_down_its_pid_namespace() {
    let setup = namespace_setup();
    // The background process holds the pipe's writing end: when the pipe closes, the process has ended.
    let mut init = Running::start(setup, "sh", &["sh", "-c", "sleep 1000 & exit 0"]);
    init.expect_running();
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: 0 }));
    assert_eq!(init.end(), 0);
    await_readable(&init.output);
    assert_eq!(init.output(), "");
}

fn init_waits_for_the_last_process_after_end_all(setup: Setup<'_>) {
    let script = "exec 5<&0; read _; (read _ <&5; echo last) & exit 3";
    let mut init = Running::start(setup, "sh", &["sh", "-c", script]);
    init.expect_running();
    init.signal(END_ALL);
    let mut input = init.input.take().unwrap();
    input.write_all(b"\n").unwrap();
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: exited(3) }));
    input.write_all(b"\n").unwrap();
    assert_eq!(init.end(), exited(3));
    assert_eq!(init.output(), "last\n");
}

fn init_without_a_task_waits_for_sigterm_or_the_keeper(setup: Setup<'_>) {
    for end in [libc::SIGTERM, END_ALL] {
        let mut init = Running::start(setup, "", &[]);
        let pid = init.expect_running();
        assert_eq!(pid, if setup.namespace { 1 } else { init.pid });
        for _ in 0..100 {
            init.signal(libc::SIGUSR1);
            init.signal(libc::SIGCHLD);
        }
        init.signal(end);
        assert_eq!(init.report(), Some(InitReport::Ended { wait_status: 0 }));
        assert_eq!(init.end(), 0);
    }
}

/// The signal only counts from the parent: a task that sends it ends as usual.
#[test]
#[ignore = "needs root"]
fn task_cannot_keep_its_init_alive() {
    let setup = namespace_setup();
    let mut init = Running::start(setup, "sh", &["sh", "-c", "trap '' 64; kill -64 1; sleep 1000 & exit 4"]);
    init.expect_running();
    assert_eq!(init.report(), Some(InitReport::Ended { wait_status: exited(4) }));
    assert_eq!(init.end(), exited(4));
}

fn failing(setup: Setup<'_>, program: &str) -> (InitReport, i32) {
    let mut init = Running::start(setup, program, &[program]);
    let report = init.report().expect("a report");
    (report, init.end())
}

/// Creates a file in a test's directory.
fn file(directory: &Path, name: &str, content: &[u8], mode: u32) -> String {
    let path = directory.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let mut file = fs::OpenOptions::new().create_new(true).write(true).mode(mode).open(&path).unwrap();
    file.write_all(content).unwrap();
    path.to_str().unwrap().to_owned()
}

fn a_program_that_can_not_run_is_reported_with_a_reason(setup: Setup<'_>) {
    let directory = tempfile::tempdir().unwrap();
    let plain = file(directory.path(), "plain", b"#!/bin/sh\nexit 0\n", 0o644);
    let junk = file(directory.path(), "junk", b"no header, and no shell either\n", 0o755);
    let script = file(directory.path(), "script", b"#!/no/such/interpreter\n", 0o755);
    let empty = file(directory.path(), "empty", b"", 0o755);
    let inside = format!("{plain}/inside");
    for (program, errno, program_found, code) in [
        ("no-such-program", libc::ENOENT, false, 127),
        ("/no/such/program", libc::ENOENT, false, 127),
        ("", libc::ENOENT, false, 127),
        (script.as_str(), libc::ENOENT, true, 127),
        (plain.as_str(), libc::EACCES, false, 126),
        (directory.path().to_str().unwrap(), libc::EACCES, false, 126),
        (inside.as_str(), libc::ENOTDIR, false, 126),
        (junk.as_str(), libc::ENOEXEC, false, 126),
        (empty.as_str(), libc::ENOEXEC, false, 126),
    ] {
        let expected = (InitReport::ExecFailed { errno, program_found }, exited(code));
        assert_eq!(failing(setup, program), expected, "{program:?}");
    }
}

#[test]
fn program_is_looked_up_in_path() {
    let directory = tempfile::tempdir().unwrap();
    let script = |word: &str| format!("#!/bin/sh\necho {word}\n").into_bytes();
    file(directory.path(), "one/tool", &script("one"), 0o644);
    file(directory.path(), "two/tool", &script("two"), 0o755);
    file(directory.path(), "here", &script("here"), 0o755);
    file(directory.path(), "one/barred", &script("barred"), 0o644);
    let first_dir = directory.path().join("one");
    let second_dir = directory.path().join("two");
    let path = format!("PATH=/no/such:/etc/passwd:{}:{}", first_dir.display(), second_dir.display());
    let long = format!("PATH=/{}:{}", "x".repeat(5000), second_dir.display());

    let run = |env: &[&str], program: &str| {
        let setup = Setup { env, directory: directory.path(), ..Setup::default() };
        let mut init = Running::start(setup, program, &[program]);
        let report = init.report();
        if !matches!(report, Some(InitReport::Running { .. })) {
            return Err(report);
        }
        init.report();
        init.end();
        Ok(init.output().trim().to_owned())
    };
    assert_eq!(run(&[&path], "tool"), Ok("two".to_owned()), "what can't be executed is passed over");
    assert_eq!(
        run(&["PATH=:/bin"], "here"),
        Ok("here".to_owned()),
        "an empty entry is the working directory"
    );
    assert_eq!(run(&[&long], "tool"), Ok("two".to_owned()), "an entry that is too long is passed over");
    assert_eq!(run(&[], "true"), Ok(String::new()), "there is a default");
    let barred = InitReport::ExecFailed { errno: libc::EACCES, program_found: false };
    assert_eq!(run(&[&path], "barred"), Err(Some(barred)));
    let missing = InitReport::ExecFailed { errno: libc::ENOENT, program_found: false };
    assert_eq!(run(&["PATH="], "tool"), Err(Some(missing)));
}

fn the_task_gets_three_descriptors_and_default_signals(setup: Setup<'_>) {
    let script = "ls /proc/self/fd; exec sed -n 's/^Sig\\(Blk\\|Ign\\):.//p' /proc/self/status";
    let mut init = Running::start(setup, "sh", &["sh", "-c", script]);
    init.expect_running();
    let output = init.output();
    let lines: Vec<&str> = output.lines().collect();
    // 3 is the directory that ls itself reads. Rust ignores SIGPIPE in this process, which must not be inherited.
    assert_eq!(lines[..4], ["0", "1", "2", "3"], "{output}");
    assert_eq!(lines[4..], ["0000000000000000", "0000000000000000"], "blocked, ignored: {output}");
}

#[test]
fn arguments_and_environment_are_passed_unchanged() {
    let env = ["PATH=/bin:/usr/bin", "ODD= a=b\nc", "EMPTY="];
    let setup = Setup { env: &env, ..Setup::default() };
    let args = ["sh", "-c", "echo \"$0|$1|$2|$ODD|${EMPTY-unset}\"", "zero", "", "two words"];
    let mut init = Running::start(setup, "/bin/sh", &args);
    init.expect_running();
    assert_eq!(init.output(), "zero||two words| a=b\nc|\n");
}

#[test]
#[ignore = "needs root"]
fn the_init_cannot_be_traced_by_its_own_user() {
    testkit::require_root();
    let user = 65534;
    let setup = Setup { namespace: true, user: Some(user), ..Setup::default() };
    let mut init = Running::start(setup, "sleep", &["sleep", "1000"]);
    init.expect_running();
    let proc = |pid: i32, name: &str| format!("/proc/{pid}/{name}");
    // /proc/PID of a non-dumpable process belongs to root, whatever user the process has.
    assert_eq!(fs::metadata(proc(init.pid, "fd")).unwrap().uid(), 0);
    let task = children(init.pid)[0].0;
    assert_eq!(fs::metadata(proc(task, "fd")).unwrap().uid(), user, "the task is as open as any program");

    let executable = fs::read_link(proc(init.pid, "exe")).unwrap();
    assert!(executable.to_string_lossy().starts_with("/memfd:tepui-init"), "{executable:?}");
    // Root of the host may open it, unlike root of a container. But even then writing fails.
    if let Ok(mut file) = fs::OpenOptions::new().write(true).open(proc(init.pid, "exe")) {
        assert!(file.write(b"#!").is_err());
    }
    assert_eq!(fs::read(proc(init.pid, "exe")).unwrap(), PROGRAM);
}

#[test]
#[ignore = "needs root"]
fn init_keeps_only_its_report_descriptor_open() {
    testkit::require_root();
    let mut init = Running::start(Setup::default(), "sleep", &["sleep", "1000"]);
    init.expect_running();
    let held: Vec<OsString> = fs::read_dir(format!("/proc/{}/fd", init.pid))
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(held.len(), 1, "{held:?}");
}

#[test]
fn init_exits_on_invalid_arguments() {
    let image = image().unwrap();
    for args in
        [&[][..], &["/script"], &["x", "y", "z"], &["1", "/bin/true", "true"], &["99999999999", "a", "b"]]
    {
        // As a script with `#!/proc/self/exe` would start it.
        let status = std::process::Command::new(format!("/proc/self/fd/{}", image.as_raw_fd()))
            .args(args.iter().map(OsStr::new))
            .status()
            .unwrap();
        assert_eq!(status.code(), Some(125), "{args:?}");
    }
}

#[test]
fn exec_refuses_invalid_arguments() {
    let image = image().unwrap();
    let none: [CString; 0] = [];
    let stdin = std::io::stdin();
    let error = exec(image.as_fd(), stdin.as_fd(), c"true", &[c"true".to_owned()], &none);
    assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    let (_, report): (OwnedFd, OwnedFd) = pipe_with(PipeFlags::CLOEXEC).unwrap();
    let error = exec(image.as_fd(), report.as_fd(), c"true", &none, &none);
    assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
}

#[test]
fn invalid_reports_are_rejected() {
    for bytes in [&[][..], &[1], &[0; 12], &[9; 12], &[1; 13], &[3, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0]] {
        assert_eq!(decode(bytes), None, "{bytes:?}");
    }
    let found = [2, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0];
    assert_eq!(decode(&found), Some(InitReport::ExecFailed { errno: 2, program_found: true }));
}

#[test]
fn init_reports_round_trip() {
    for report in [
        InitReport::Running { pid: 2 },
        InitReport::ExecFailed { errno: 8, program_found: false },
        InitReport::ExecFailed { errno: 2, program_found: true },
        InitReport::Ended { wait_status: 0x7f00 },
        InitReport::Broken { errno: 11 },
    ] {
        assert_eq!(decode(&report.encode()), Some(report));
    }
}

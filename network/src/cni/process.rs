//! Runs a program with a deadline, and limits its output.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};

/// Longest standard output in bytes.
const MAX_OUTPUT: usize = 1 << 20;
/// Number of bytes that are kept of the end of standard error.
const MAX_ERRORS: usize = 4 << 10;

/// What a program left when it exited.
pub(super) struct Finished {
    pub(super) status: ExitStatus,
    /// Its standard output.
    pub(super) output: Vec<u8>,
    /// The end of its standard error.
    pub(super) errors: Vec<u8>,
}

/// Runs a program until it exits. Programs that it leaves in the background go on.
///
/// # Errors
/// The program can't be started, runs until the deadline, or writes too much. In the latter cases it is killed with all
/// its children.
pub(super) fn run(command: &mut Command, input: &[u8], deadline: Instant) -> io::Result<Finished> {
    command.stdin(memory_file(input)?).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut child = command.spawn()?;
    let outputs = read(&mut child, deadline);
    if outputs.is_err() {
        // Fails if the whole group has exited.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    }
    let status = child.wait()?;
    let (output, errors) = outputs?;
    Ok(Finished { status, output, errors })
}

/// A file in memory. Unlike a pipe it never blocks its writer, even if the program reads nothing.
fn memory_file(content: &[u8]) -> io::Result<File> {
    let create = |flags: MemfdFlags| memfd_create("input", MemfdFlags::CLOEXEC | flags);
    // Linux has the flag since 6.3, and requires it on some hosts (`vm.memfd_noexec`).
    let mut file = File::from(create(MemfdFlags::NOEXEC_SEAL).or_else(|_| create(MemfdFlags::empty()))?);
    file.write_all(content)?;
    file.rewind()?;
    Ok(file)
}

/// Reads until the program exits. Returns its standard output and the end of its standard error.
fn read(child: &mut Child, deadline: Instant) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let pidfd = pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    let mut output = Pipe::new(child.stdout.take().map(OwnedFd::from));
    let mut errors = Pipe::new(child.stderr.take().map(OwnedFd::from));

    loop {
        let time_left = deadline.saturating_duration_since(Instant::now());
        if time_left.is_zero() {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "it timed out and was killed"));
        }
        let sources = [Some(pidfd.as_fd()), output.descriptor(), errors.descriptor()];
        count_ready(&sources.into_iter().flatten().collect::<Vec<_>>(), time_left)?;

        // Check for the exit before reading: if the program has exited, the pipes hold all of its output.
        let has_exited = count_ready(&[pidfd.as_fd()], Duration::ZERO)? > 0;
        let lengths = (output.read_part()?, errors.read_part()?);
        if output.content.len() > MAX_OUTPUT {
            let why = format!("it wrote more than {} KiB and was killed", MAX_OUTPUT >> 10);
            return Err(io::Error::other(why));
        }
        let surplus = errors.content.len().saturating_sub(MAX_ERRORS);
        errors.content.drain(..surplus);

        if has_exited && lengths == (0, 0) {
            return Ok((output.content, errors.content));
        }
    }
}

/// Waits until a descriptor has data or its other end is closed. Returns the number of such descriptors.
fn count_ready(descriptors: &[BorrowedFd<'_>], max_wait: Duration) -> io::Result<usize> {
    let polled = descriptors.iter().map(|descriptor| PollFd::from_borrowed_fd(*descriptor, PollFlags::IN));
    let timeout = Timespec::try_from(max_wait).map_err(io::Error::other)?;
    match poll(&mut polled.collect::<Vec<_>>(), Some(&timeout)) {
        Err(Errno::INTR) => Ok(0),
        ready => Ok(ready?),
    }
}

/// The reading end of a pipe.
struct Pipe {
    /// None after the other end was closed.
    source: Option<File>,
    content: Vec<u8>,
}

impl Pipe {
    fn new(source: Option<OwnedFd>) -> Pipe {
        Pipe { source: source.map(File::from), content: Vec::new() }
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.source.as_ref().map(|source| source.as_fd())
    }

    /// Reads some of the data that is there, without waiting. Returns its length.
    fn read_part(&mut self) -> io::Result<usize> {
        let Some(source) = &mut self.source else { return Ok(0) };
        if count_ready(&[source.as_fd()], Duration::ZERO)? == 0 {
            return Ok(0);
        }
        let mut part = [0; 16 << 10];
        let length = source.read(&mut part)?;
        if length == 0 {
            self.source = None;
        }
        self.content.extend_from_slice(&part[..length]);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, input: &[u8], longest: Duration) -> io::Result<Finished> {
        run(Command::new("sh").args(["-c", script]), input, Instant::now() + longest)
    }

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn plugin_gets_stdin_and_its_output_is_captured() {
        // More than a pipe holds.
        let input = vec![b'x'; 300_000];
        let done = shell("cat; echo problem >&2; exit 3", &input, testkit::timeout(MINUTE)).unwrap();
        assert_eq!((done.status.code(), done.output == input), (Some(3), true));
        assert_eq!(done.errors, b"problem\n");
        // A program that reads nothing.
        assert!(shell("exit 0", &input, testkit::timeout(MINUTE)).unwrap().status.success());
        assert!(
            run(&mut Command::new("/no/such/program"), b"", Instant::now() + testkit::timeout(MINUTE))
                .is_err()
        );
    }

    #[test]
    fn background_child_of_a_plugin_is_not_awaited() {
        // Waiting for it would outlast the test, and leave no process to kill.
        let done = shell("sleep 600 & echo done $!", b"", MINUTE * 20).unwrap();
        let text = String::from_utf8(done.output).unwrap();
        let pid = text.trim().strip_prefix("done ").unwrap().parse().unwrap();
        rustix::process::kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }

    #[test]
    fn output_is_limited() {
        let why = shell(
            "while :; do echo 0123456789012345678901234567890123456789; done",
            b"",
            testkit::timeout(MINUTE),
        );
        assert!(why.err().unwrap().to_string().contains("more than 1024 KiB"));
        let script = "i=0; while [ $i -lt 3000 ]; do echo line $i >&2; i=$((i + 1)); done";
        let errors = shell(script, b"", testkit::timeout(MINUTE)).unwrap().errors;
        assert!(errors.len() == MAX_ERRORS && errors.ends_with(b"line 2999\n"));
    }

    #[test]
    fn timeout_kills_the_plugins_children_too() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let script = format!("sleep 300 & echo $! >{}; wait", file.display());
        // A busy machine may need more than a second to get as far as `wait`.
        let pid = [1, 5, 25].into_iter().find_map(|seconds| {
            let ended = shell(&script, b"", Duration::from_secs(seconds));
            assert_eq!(ended.err().unwrap().kind(), io::ErrorKind::TimedOut);
            std::fs::read_to_string(&file).ok()?.trim().parse().ok()
        });
        let pid = Pid::from_raw(pid.unwrap()).unwrap();
        if let Ok(sleep) = pidfd_open(pid, PidfdFlags::empty()) {
            assert_eq!(count_ready(&[sleep.as_fd()], testkit::timeout(MINUTE)).unwrap(), 1);
        }
    }
}

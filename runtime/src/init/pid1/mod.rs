//! The first process of a container: forwards signals to the task, reaps every orphan and reports the task's raw wait
//! status. It is a separate program (no standard library, no loader, a few KB), compiled by `build.rs`, embedded by
//! `init` and run from a sealed memory file, so no file of the host can be reached through `/proc/1/exe`.
//!
//! Arguments: `[name, report descriptor, program, argv0, arguments…]`; the environment goes to the task as it is.
//! Without the program and what follows, the container has no task. Reports on the descriptor are frames of three
//! little-endian 32-bit words, as `init::decode` reads them.
#![no_std]
#![no_main]
#![no_builtins]

use core::panic::PanicInfo;

mod sys;

use sys::{Errno, SignalInfo};

/// Frame tags, the first word of a report.
const STARTED: u32 = 1;
const EXEC_FAILED: u32 = 2;
const ENDED: u32 = 3;
const BROKEN: u32 = 4;

/// Exit codes when there is no exit code of the task (as in env(1) and shells).
const EXIT_BROKEN: i32 = 125;
const EXIT_NOT_EXECUTABLE: i32 = 126;
const EXIT_NOT_FOUND: i32 = 127;

/// The low byte of a stopped child's wait status; the next one has the signal.
const STOPPED: i32 = 0x7f;

/// Stands for a task that doesn't exist; no process has this id.
const NO_TASK: i32 = -1;

/// Search path for a program without a slash when the task's environment has no PATH.
const DEFAULT_PATH: &[u8] = b"/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Longest path that execve(2) takes, with its final NUL.
const PATH_MAX: usize = 4096;

/// Error of execve(2), and whether the program's file exists (then its interpreter is missing).
struct ExecError {
    errno: Errno,
    found: bool,
}

#[panic_handler]
fn panic(_: &PanicInfo<'_>) -> ! {
    sys::exit(EXIT_BROKEN)
}

/// Called by the entry code with the stack as the kernel laid it out: argc, argv…, NULL, envp…, NULL.
extern "C" fn begin(stack: *const usize) -> ! {
    // SAFETY: `stack` is the initial stack pointer, so argc words follow the count, and then a NULL.
    let (argc, argv) = unsafe { (*stack, stack.add(1).cast::<*const u8>()) };
    // The report descriptor is required, and a program must come with its argv0.
    if argc < 2 || argc == 3 {
        sys::exit(EXIT_BROKEN);
    }
    // SAFETY: below argc every argv entry is a NUL-terminated string.
    let Some(report) = parse_descriptor(unsafe { *argv.add(1) }) else { sys::exit(EXIT_BROKEN) };
    if argc == 2 {
        run_without_task(report);
    }
    // SAFETY: argv entries below argc are strings; the environment starts after argv's NULL.
    let (program, args, env) = unsafe { (*argv.add(2), argv.add(3), argv.add(argc + 1)) };
    run(report, program, args, env)
}

/// Protects this process and prepares it to reap orphans. Returns whether it is in a pid namespace of its own.
fn become_init(report: i32) -> bool {
    sys::set_not_dumpable();
    // Outside of a pid namespace of its own, the init becomes a subreaper, so that it reaps the task's orphans.
    let in_own_namespace = sys::getpid() == 1;
    if !in_own_namespace {
        sys::set_subreaper();
    }
    sys::block_all_signals();
    sys::close_from(3, report);
    sys::set_cloexec(report);
    in_own_namespace
}

/// Reaps orphans until SIGTERM arrives, or until the keeper stops the container and no other process is left.
fn run_without_task(report: i32) -> ! {
    become_init(report);
    close_stdio();
    let keeper = sys::getppid();
    send(report, STARTED, sys::getpid().cast_unsigned(), 0);
    let mut is_stopping = false;
    loop {
        let (_, is_last_process) = reap(NO_TASK, None);
        if is_stopping && is_last_process {
            break;
        }
        match sys::wait_signal() {
            Some(signal) if signal.number == sys::SIGTERM => break,
            Some(signal) if signal.number == sys::END_ALL && signal.sender == keeper => is_stopping = true,
            _ => {}
        }
    }
    send(report, ENDED, 0, 0);
    sys::exit(0)
}

/// Forks the task and supervises it. A close-on-exec pipe brings back the error of its execve(2), if there is one.
fn run(report: i32, program: *const u8, args: *const *const u8, env: *const *const u8) -> ! {
    let in_own_namespace = become_init(report);
    let (error_reader, error_writer) = match sys::pipe() {
        Ok(ends) => ends,
        Err(errno) => broken(report, errno),
    };
    let task = match sys::fork() {
        Err(errno) => broken(report, errno),
        Ok(0) => become_task(error_writer, program, args, env, in_own_namespace),
        Ok(pid) => pid,
    };
    sys::close(error_writer);
    close_stdio();
    await_exec(report, error_reader, task);
    supervise(report, task)
}

/// Closes the task's descriptors here: otherwise pipes would stay open after the task has closed them.
fn close_stdio() {
    for descriptor in 0..3 {
        sys::close(descriptor);
    }
}

/// Waits until the task's program runs, or exits with the error of execve(2).
fn await_exec(report: i32, error_reader: i32, task: i32) {
    let mut message = [0u32; 2];
    let length = sys::read_words(error_reader, &mut message);
    sys::close(error_reader);
    // A successful execve(2) closes the pipe. Otherwise the task sends the errno, and whether the program's file exists.
    if length == 0 {
        send(report, STARTED, task.cast_unsigned(), 0);
        return;
    }
    send(report, EXEC_FAILED, message[0], message[1]);
    sys::exit(if message[0] == Errno::NOENT.0.cast_unsigned() { EXIT_NOT_FOUND } else { EXIT_NOT_EXECUTABLE })
}

/// Waits for signals until the task's own process has exited, and reaps orphans that exit meanwhile. When the keeper stops
/// the container, it waits for all other processes as well, which have received SIGTERM and may shut down.
fn supervise(report: i32, task: i32) -> ! {
    let init_pid = sys::getpid();
    let keeper = sys::getppid();
    let (mut task_status, mut is_stopping) = (None, false);

    loop {
        // Also before the first wait: the task may have exited before SIGCHLD was blocked.
        let (status, is_last_process) = reap(task, task_status);
        if let (None, Some(status)) = (task_status, status) {
            send(report, ENDED, status.cast_unsigned(), 0);
        }
        task_status = status;

        if let Some(status) = task_status {
            // The keeper sends this signal before it stops the task.
            while let Some(signal) = sys::pending_signal(sys::END_ALL) {
                is_stopping |= signal.sender == keeper;
            }
            if is_last_process || !is_stopping {
                sys::exit(code_of(status));
            }
        }

        match sys::wait_signal() {
            Some(signal) if signal.number == sys::END_ALL && signal.sender == keeper => is_stopping = true,
            Some(signal) if task_status.is_none() && is_for_the_task(&signal, init_pid) => {
                sys::kill(task, signal.number)
            }
            _ => {}
        }
    }
}

/// Reaps all exited children. Returns the task's raw wait status once the task has exited, and whether no process is
/// left.
fn reap(task: i32, mut task_status: Option<i32>) -> (Option<i32>, bool) {
    loop {
        match sys::wait_any() {
            Ok((pid, status)) if status & 0xff == STOPPED => {
                // No shell could continue the task after Ctrl-Z.
                if pid == task && status >> 8 == sys::SIGTSTP {
                    sys::kill(-task, sys::SIGCONT);
                }
            }
            // Another process may later have the task's pid.
            Ok((pid, status)) if pid == task && task_status.is_none() => task_status = Some(status),
            Ok((0, _)) => return (task_status, false),
            Ok(_) => {}
            Err(errno) => return (task_status, errno == Errno::CHILD),
        }
    }
}

/// Whether to forward a signal. Signals that the kernel sends to a whole process group (a terminal's keys) have reached
/// the task already; a hangup only reaches the session's leader, the init. SIGPIPE is caused by the init's own writes.
fn is_for_the_task(signal: &SignalInfo, init_pid: i32) -> bool {
    if signal.number == sys::SIGCHLD {
        return false;
    }
    if signal.code == sys::SI_KERNEL {
        return signal.number == sys::SIGHUP;
    }
    signal.sender != init_pid
}

/// Converts a wait status to an exit code, as shells do: the code itself, or 128 + signal.
fn code_of(status: i32) -> i32 {
    // The low seven bits have the fatal signal, or 0; the next byte has the exit code.
    match status & 0x7f {
        0 => (status >> 8) & 0xff,
        signal => 128 + signal,
    }
}

/// Runs in the forked child: executes the task's program, or writes the error to `error_writer` and exits.
fn become_task(
    error_writer: i32,
    program: *const u8,
    args: *const *const u8,
    env: *const *const u8,
    in_own_namespace: bool,
) -> ! {
    if !in_own_namespace {
        // In a pid namespace the kernel kills the task with the init; elsewhere the task requests that itself.
        sys::die_with_parent();
    }
    // Docker, Mesos: the command leads a process group, which entrypoints signal with `kill -- -$$`.
    sys::lead_group();
    sys::unblock_all_signals();
    let error = exec(program, args, env);
    sys::write_words(error_writer, &[error.errno.0.cast_unsigned(), u32::from(error.found)]);
    sys::exit(EXIT_NOT_EXECUTABLE)
}

/// execve(2) with a search along PATH for a plain name. Returns ENOEXEC for a file without a known header: a shell is
/// never used.
fn exec(program: *const u8, args: *const *const u8, env: *const *const u8) -> ExecError {
    let name = bytes_of(program);
    if name.is_empty() {
        return ExecError { errno: Errno::NOENT, found: false };
    }
    if name.iter().any(|byte| *byte == b'/') {
        let errno = sys::execve(program, args, env);
        return ExecError { errno, found: errno == Errno::NOENT && sys::exists(program) };
    }

    let mut failure = ExecError { errno: Errno::NOENT, found: false };
    let mut buffer = [0u8; PATH_MAX];
    for directory in search_path(env).split(|byte| *byte == b':') {
        if !join(&mut buffer, directory, name) {
            continue;
        }
        let errno = sys::execve(buffer.as_ptr(), args, env);
        match errno {
            Errno::NOENT | Errno::NOTDIR => failure.found |= sys::exists(buffer.as_ptr()),
            // The file can't be executed; a later directory may have a better one (as execvp(3)).
            Errno::ACCES => failure = ExecError { errno, found: false },
            _ => return ExecError { errno, found: false },
        }
    }
    failure
}

/// Writes `directory/name` with its NUL; an empty directory is the working directory. False when it is too long.
fn join(buffer: &mut [u8; PATH_MAX], directory: &[u8], name: &[u8]) -> bool {
    let mut length = 0;
    let slash: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    for part in [directory, slash, name, b"\0"] {
        for byte in part {
            let Some(slot) = buffer.get_mut(length) else { return false };
            *slot = *byte;
            length += 1;
        }
    }
    true
}

/// The value of `PATH` in the task's environment, or the default.
fn search_path(env: *const *const u8) -> &'static [u8] {
    let mut at = env;
    loop {
        // SAFETY: envp is an array of NUL-terminated strings that ends with NULL, and `at` stops there.
        let entry = unsafe { *at };
        if entry.is_null() {
            return DEFAULT_PATH;
        }
        if let Some(path) = bytes_of(entry).strip_prefix(b"PATH=") {
            return path;
        }
        // SAFETY: the entry was not the final NULL, so there is a next one.
        at = unsafe { at.add(1) };
    }
}

/// The bytes of a string on the initial stack, where they stay until the process exits.
fn bytes_of(text: *const u8) -> &'static [u8] {
    let mut length = 0;
    // SAFETY: the string is NUL-terminated, and nothing behind the NUL is read.
    while unsafe { *text.add(length) } != 0 {
        length += 1;
    }
    // SAFETY: the `length` bytes were just read, and nothing writes to the initial stack's strings.
    unsafe { core::slice::from_raw_parts(text, length) }
}

/// Parses the report descriptor's number, which must be above 2. At most seven digits, so that it can't overflow.
fn parse_descriptor(text: *const u8) -> Option<i32> {
    let digits = bytes_of(text);
    if digits.is_empty() || digits.len() > 7 {
        return None;
    }
    let mut number = 0i32;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        number = number * 10 + i32::from(*digit - b'0');
    }
    (number > 2).then_some(number)
}

fn send(report: i32, tag: u32, first: u32, second: u32) {
    sys::write_words(report, &[tag, first, second]);
}

/// Reports that the init itself has failed, and exits.
fn broken(report: i32, errno: Errno) -> ! {
    send(report, BROKEN, errno.0.cast_unsigned(), 0);
    sys::exit(EXIT_BROKEN)
}

/// The precompiled `core` refers to it in its unwind tables; with panic=abort it is never called.
#[unsafe(no_mangle)]
extern "C" fn rust_eh_personality() {}

//! Operators' sessions with running tasks: a shell, standard input, and files that are copied to and from a task.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use integration::cluster::binary;
use integration::health::{memory, wait_fds_closed};
use integration::leftovers::{descriptors, parent, processes_with};
use integration::process::pdeathsig_command;
use integration::task::{program, shell, task};
use integration::{Cluster, OrFail, Scheduler, Terminal, TestCommand, eventually, needs};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

/// Growth of a process in MB that doesn't count as a leak.
const MAX_GROWTH_MB: u64 = 16;

/// Starts a task that runs until it is killed.
#[track_caller]
fn start_long_task(cluster: &Cluster) -> Scheduler {
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("sleeper", offer, program(&["sleep", "86400"])));
    scheduler.wait_for("sleeper", "TASK_RUNNING");
    scheduler
}

/// Runs a command in the task.
#[track_caller]
fn exec(cluster: &Cluster, arguments: &[&str]) -> TestCommand {
    cluster.cli(&[&["task", "exec", "sleeper"][..], arguments].concat())
}

/// At a terminal with a shell: Ctrl-C ends the running command, but not the shell, which then exits with a code.
#[track_caller]
fn interrupt_and_exit(terminal: &mut Terminal, code: i32) {
    // The terminal also shows the input, so the input must differ from the expected output.
    terminal.type_keys("sh -c 'echo wai\"\"ting; exec sleep 1000'\r");
    terminal.wait_for("waiting");
    terminal.type_keys("\x03");
    terminal.type_keys("echo co''de $?\r");
    terminal.wait_for("code 130");
    terminal.type_keys(&format!("exit {code}\r"));
    assert_eq!(terminal.wait(), code);
    assert!(terminal.is_cooked());
}

/// A file to read from.
#[track_caller]
fn input(cluster: &Cluster, content: &str) -> File {
    let path = cluster.path("input");
    fs::write(&path, content).or_fail(path.display());
    File::open(&path).or_fail(path.display())
}

/// A text that is larger than all buffers between client and task.
fn large_text() -> String {
    (0..1_000_000).map(|number| format!("{number}\n")).collect()
}

#[test]
#[ignore = "needs root"]
fn a_command_in_a_task_has_its_own_streams_and_exit_code() {
    needs!();
    let cluster = Cluster::start();
    let _scheduler = start_long_task(&cluster);
    let result = exec(&cluster, &["--", "sh", "-c", "echo out; echo err >&2; exit 3"]).wait().expect(3);
    assert_eq!((result.stdout.as_str(), result.stderr.as_str()), ("out\n", "err\n"));
    exec(&cluster, &["--", "sh", "-c", "kill -9 $$"]).wait().expect(137);
    // Without -i the command's input is empty and ends at once.
    assert_eq!(exec(&cluster, &["--", "cat"]).wait().expect(0).stdout, "");
    let arguments = ["--env=COLOUR=red", "--user=nobody", "--", "sh", "-c", "echo $COLOUR; id -un; pwd"];
    // A user without access to the sandbox, which is the default working directory.
    assert_eq!(exec(&cluster, &arguments).wait().expect(0).stdout, "red\nnobody\n/\n");
    exec(&cluster, &["--", "sh", "-c", "[ \"$(pwd)\" = \"$MESOS_SANDBOX\" ]"]).wait().expect(0);
    let result = exec(&cluster, &["--", "no-such-program"]).wait().expect(1);
    assert!(result.stderr.contains("no-such-program"), "{}", result.stderr);
    let result = cluster.cli(&["task", "exec", "nobody", "--", "true"]).wait().expect(1);
    assert!(result.stderr.contains("no task 'nobody'"), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn large_input_of_a_command_is_passed_completely() {
    needs!();
    let cluster = Cluster::start();
    let _scheduler = start_long_task(&cluster);
    let sent = large_text();
    let arguments = ["task", "exec", "-i", "sleeper", "--", "cat"];
    let result = cluster.cli_with_stdin(&arguments, input(&cluster, &sent)).wait().expect(0);
    assert!(result.stdout == sent, "{} of {} bytes came back", result.stdout.len(), sent.len());
    // A command that reads only part of its input is no error.
    let arguments = ["task", "exec", "-i", "sleeper", "--", "head", "-n1"];
    let result = cluster.cli_with_stdin(&arguments, input(&cluster, &sent)).wait().expect(0);
    assert_eq!(result.stdout, "0\n");
}

#[test]
#[ignore = "needs root"]
fn interactive_shell_gets_a_resizable_terminal() {
    needs!("setsid");
    let cluster = Cluster::start();
    let _scheduler = start_long_task(&cluster);
    let mut terminal = cluster.cli_at_terminal(&["task", "exec", "-it", "sleeper", "--", "sh"]);
    terminal.type_keys("stty size\r");
    terminal.wait_for("40 100");
    terminal.resize(30, 90);
    terminal.type_keys("until [ \"$(stty size)\" = '30 90' ]; do sleep 0.1; done; echo resi''zed\r");
    terminal.wait_for("resized");
    interrupt_and_exit(&mut terminal, 7);
}

#[test]
#[ignore = "needs root"]
fn exec_command_is_killed_when_its_client_disconnects() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = start_long_task(&cluster);
    let session_processes = || processes_with("SESSION=left-alone");
    let arguments =
        ["--env=SESSION=left-alone", "--", "sh", "-c", "trap '' TERM HUP; sleep 1000 & sleep 1000"];
    let job = exec(&cluster, &arguments);
    eventually("the command and its children run", || (session_processes().len() >= 3).then_some(()));
    drop(job);
    eventually("they have ended", || session_processes().is_empty().then_some(()));
    exec(&cluster, &["--", "true"]).wait().expect(0);
    scheduler.kill("sleeper");
    assert_eq!(scheduler.wait_for_end("sleeper")["state"], "TASK_KILLED");
}

/// The task's keeper: its command is the child of PID 1, which is the child of the keeper.
#[track_caller]
fn keeper(cluster: &Cluster) -> u32 {
    let all = cluster.scope().processes();
    let sleep = all.iter().find(|(_, line)| line.trim_end() == "sleep 86400").or_fail("the task's process");
    parent(sleep.0).and_then(parent).or_fail("its keeper")
}

/// `SOAK=1` opens a thousand sessions.
#[test]
#[ignore = "needs root"]
fn many_sessions_leave_nothing_behind() {
    needs!();
    let count = testkit::rounds(50, 1000);
    let mut cluster = Cluster::start();
    let _scheduler = start_long_task(&cluster);
    let run_sessions = |cluster: &Cluster| {
        let open = |number: usize| match number % 5 {
            0..3 => exec(cluster, &["--", "echo", "hello"]),
            _ => {
                let env_flag = format!("--env=NUMBER=dropped-{number}");
                exec(cluster, &["--env=SESSION=dropped", &env_flag, "--", "sleep", "1000"])
            }
        };
        let jobs: Vec<TestCommand> = (0..10).map(open).collect();
        for (number, job) in jobs.into_iter().enumerate() {
            match number % 5 {
                0..3 => assert_eq!(job.wait().expect(0).stdout, "hello\n"),
                // One session is dropped while it starts, one while its command runs.
                3 => drop(job),
                _ => {
                    let variable = format!("NUMBER=dropped-{number}");
                    eventually("its command runs", || (!processes_with(&variable).is_empty()).then_some(()));
                    drop(job);
                }
            }
        }
        eventually("those without a client have ended", || {
            processes_with("SESSION=dropped").is_empty().then_some(())
        });
    };
    run_sessions(&cluster);
    let before = cluster.inventory();
    let pids = [cluster.agent_process().pid(), keeper(&cluster)];
    let sizes = pids.map(|pid| (memory(pid), descriptors(pid)));
    for _ in 0..count / 10 {
        run_sessions(&cluster);
    }
    for (pid, (megabytes, open)) in pids.into_iter().zip(sizes) {
        wait_fds_closed(pid, open);
        let now = memory(pid);
        println!("{pid}: {megabytes} MB, then {now} MB");
        assert!(now <= megabytes + MAX_GROWTH_MB, "{pid} grew from {megabytes} to {now} MB");
    }
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn sessions_end_with_the_agent_and_the_task_keeps_running() {
    needs!();
    let mut cluster = Cluster::start();
    let _scheduler = start_long_task(&cluster);
    let session_processes = || processes_with("SESSION=over-the-dead-agent");
    let job = exec(&cluster, &["--env=SESSION=over-the-dead-agent", "--", "sleep", "1000"]);
    eventually("the command runs", || (!session_processes().is_empty()).then_some(()));
    cluster.kill_agent();
    let result = job.wait().expect(1);
    // The message contains "broke" if the master was still forwarding the request.
    assert!(["lost", "broke"].iter().any(|word| result.stderr.contains(word)), "{}", result.stderr);
    eventually("the command has ended", || session_processes().is_empty().then_some(()));
    cluster.start_agent();
    cluster.agent_id();
    // The task still has the same keeper.
    assert_eq!(exec(&cluster, &["--", "echo", "again"]).wait().expect(0).stdout, "again\n");
}

#[test]
#[ignore = "needs root"]
fn a_task_reads_the_input_of_tepui_run() {
    needs!("setsid");
    let cluster = Cluster::start();
    let sent = large_text();
    let arguments = ["run", "-i", "--quiet", "--", "sh", "-c", "wc -c; exit 5"];
    let result = cluster.cli_with_stdin(&arguments, input(&cluster, &sent)).wait().expect(5);
    assert_eq!(result.stdout.trim(), sent.len().to_string());
    let mut terminal = cluster.cli_at_terminal(&["run", "-it", "--", "sh"]);
    terminal.type_keys("stty size\r");
    terminal.wait_for("40 100");
    // Ctrl-C goes to the task, not to `tepui run`.
    interrupt_and_exit(&mut terminal, 3);
}

#[test]
#[ignore = "needs root"]
fn task_stops_with_its_client_even_if_stderr_is_closed() {
    needs!();
    let cluster = Cluster::start();
    let mut command = pdeathsig_command(binary());
    command.args(["run", &format!("--master={}", cluster.master()), "--", "sleep", "86400"]);
    // The same situation as after a terminal was closed.
    let mut client = command.stderr(Stdio::piped()).spawn().or_fail("starting tepui run");
    drop(client.stderr.take());
    let runs = || cluster.scope().processes().iter().any(|(_, line)| line.trim_end() == "sleep 86400");
    eventually("the task runs", || runs().then_some(()));
    kill_process(Pid::from_child(&client), Signal::HUP).or_fail("a signal");
    eventually("it ends", || client.try_wait().or_fail("waiting for a child"));
    let status = client.wait().or_fail("its end");
    assert_eq!((status.code(), runs()), (Some(129), false));
}

#[test]
#[ignore = "needs root"]
fn a_terminal_is_detached_and_attached_again() {
    needs!("setsid");
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task("shell", offer, program(&["sh"]));
        task["container"] = json!({"type": "MESOS", "tty_info": {}});
        task
    });
    scheduler.wait_for("shell", "TASK_RUNNING");
    let mut terminal = cluster.cli_at_terminal(&["task", "attach", "shell"]);
    terminal.wait_for("attached to shell");
    terminal.type_keys("here=le''ft; echo is $here; stty size\r");
    terminal.wait_for("is left");
    terminal.wait_for("40 100");
    terminal.type_keys("\x10\x11");
    assert_eq!(terminal.wait(), 0);
    assert!(terminal.is_cooked());
    // A client that only watches sends no input.
    let watcher = cluster.cli(&["task", "attach", "--no-stdin", "shell"]);
    let mut terminal = cluster.cli_at_terminal(&["task", "attach", "shell"]);
    terminal.wait_for("attached to shell");
    eventually("the watcher sees what is typed", || {
        terminal.type_keys("echo still $here\r");
        watcher.stdout().contains("still left").then_some(())
    });
    terminal.type_keys("exit 4\r");
    assert_eq!(terminal.wait(), 4);
    watcher.wait().expect(4);
    assert_eq!(scheduler.wait_for_end("shell")["message"], "Command exited with status 4");
}

#[test]
#[ignore = "needs root"]
fn a_task_without_a_terminal_gets_input() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task("reader", offer, shell("while read line; do echo got $line; done; exit 6"));
        task["labels"] = json!({"labels": [{"key": "tepui.stdin", "value": "open"}]});
        task
    });
    scheduler.wait_for("reader", "TASK_RUNNING");
    let result = cluster.cli_with_stdin(&["task", "attach", "reader"], input(&cluster, "one\ntwo\n")).wait();
    assert_eq!(result.expect(6).stdout, "got one\ngot two\n");
    assert_eq!(scheduler.wait_for_end("reader")["state"], "TASK_FAILED");
}

/// All files below a directory: mode, and content or link target.
fn read_tree(directory: &Path) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
    let (mut found, mut paths) = (BTreeMap::new(), vec![directory.to_owned()]);
    while let Some(path) = paths.pop() {
        let metadata = fs::symlink_metadata(&path).or_fail(path.display());
        let content = if metadata.is_symlink() {
            fs::read_link(&path).or_fail(path.display()).into_os_string().into_encoded_bytes()
        } else if metadata.is_dir() {
            paths.extend(fs::read_dir(&path).or_fail(path.display()).flatten().map(|entry| entry.path()));
            Vec::new()
        } else {
            fs::read(&path).or_fail(path.display())
        };
        let name = path.strip_prefix(directory).or_fail("a path below").to_owned();
        found.insert(name, (metadata.mode(), content));
    }
    found
}

#[test]
#[ignore = "needs root"]
fn files_with_any_names_are_copied_both_ways() {
    needs!();
    let cluster = Cluster::start();
    let _scheduler = start_long_task(&cluster);
    let site = cluster.path("site");
    let names: [&[u8]; 9] = [
        b"a b",
        b"-x",
        b"*",
        b"new\nline",
        b"\xff\xfe",
        b"...",
        "\u{fc}:\u{fc}".as_bytes(),
        b"$(id)",
        &[b'n'; 255],
    ];
    fs::create_dir_all(site.join("deep/empty")).or_fail("a directory");
    for name in names {
        let path = site.join(OsStr::from_bytes(name));
        fs::write(&path, name).or_fail(path.display());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o750)).or_fail(path.display());
    }
    fs::write(site.join("deep/large"), large_text()).or_fail("a large file");
    symlink("a b", site.join("link")).or_fail("a link");
    symlink("/no/such/place", site.join("deep/dangling")).or_fail("a link");
    let (from, back) = (site.display().to_string(), cluster.path("back"));
    cluster.cli(&["task", "cp", &from, "sleeper:"]).wait().expect(0);
    cluster.cli(&["task", "cp", "sleeper:site", &back.display().to_string()]).wait().expect(0);
    assert_eq!(read_tree(&back).keys().collect::<Vec<_>>(), read_tree(&site).keys().collect::<Vec<_>>());
    assert!(read_tree(&back) == read_tree(&site), "modes or contents differ");

    // Copies a file to another name and replaces an existing file.
    cluster.cli(&["task", "cp", "sleeper:site/a b", &from]).wait().expect(0);
    cluster.cli(&["task", "cp", &format!("{from}/-x"), "sleeper:site/a b"]).wait().expect(0);
    assert_eq!(exec(&cluster, &["--", "cat", "site/a b"]).wait().expect(0).stdout, "-x");

    // Copies the content of a directory into an existing directory and into new ones.
    let contents = format!("{from}/.");
    exec(&cluster, &["--", "mkdir", "there"]).wait().expect(0);
    for to in ["there", "new", "slash/"] {
        cluster.cli(&["task", "cp", &contents, &format!("sleeper:{to}")]).wait().expect(0);
        let again = cluster.path(to);
        cluster
            .cli(&["task", "cp", &format!("sleeper:{to}/."), &again.display().to_string()])
            .wait()
            .expect(0);
        assert!(read_tree(&again) == read_tree(&site), "{to} differs");
    }
    assert_eq!(exec(&cluster, &["-w", "/", "--", "pwd"]).wait().expect(0).stdout, "/\n");

    for (arguments, what) in [
        (["sleeper:no-such-file", from.as_str()], "no-such-file"),
        (["no-such-file", "sleeper:"], "no-such-file"),
        ([from.as_str(), "sleeper:/no/such/place/x"], "/no/such/place"),
        (["sleeper:site", "/no/such/place/x"], "/no/such/place"),
    ] {
        let result = cluster.cli(&["task", "cp", arguments[0], arguments[1]]).wait().expect(1);
        assert!(result.stderr.contains(what), "{arguments:?}: {}", result.stderr);
    }
}

#[test]
#[ignore = "needs root"]
fn forwarded_connections_carry_both_directions_and_a_half_close() {
    let cluster = Cluster::start();
    let _scheduler = start_long_task(&cluster);
    // The task is in the host's network, and this server isn't on 127.0.0.1.
    let server = TcpListener::bind("127.0.0.77:0").unwrap();
    let port = server.local_addr().unwrap().port();
    let forwarder = cluster.cli(&["port-forward", "sleeper", &format!("0:{port}")]);
    let local = eventually("the local address", || Some(forwarder.stdout().split(' ').nth(1)?.to_owned()));
    let sent: Vec<u8> = (0..=250).cycle().take(2 << 20).collect();
    let mut client = TcpStream::connect(&local).unwrap();
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (echo, _) = server.accept().unwrap();
            io::copy(&mut &echo, &mut &echo).unwrap();
            (&echo).write_all(b"end").unwrap();
        });
        scope.spawn(|| {
            (&client).write_all(&sent).unwrap();
            client.shutdown(Shutdown::Write).unwrap();
        });
        (&client).read_to_end(&mut received).unwrap();
    });
    assert!(received == [&sent[..], b"end"].concat(), "{} bytes", received.len());

    drop(server);
    client = TcpStream::connect(&local).unwrap();
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
    let refusal = format!("nothing listens on port {port}");
    eventually("the refusal", || forwarder.stderr().contains(&refusal).then_some(()));
    forwarder.signal(Signal::INT);
    forwarder.wait().expect(130);
}

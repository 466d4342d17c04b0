//! Tests of commands that join a running container, and of writing to its own command's standard input.
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;

use runtime::protocol::{Command, Decoder, JoinRequest, Report, encode};
use runtime::{
    ContainerKind, ContainerSpec, Exit, Failure, FailureKind, KeeperHandle, Stdin, WindowSize,
    receive_with_descriptors,
};
use testkit::rounds;

use crate::namespaces::{IDS, mapping_world};
use crate::world::{World, eventually, keeper_pid, open_descriptors, resident_kilobytes, world};

/// A connection to a keeper on which a request was sent.
struct Connection {
    stream: UnixStream,
    decoder: Decoder,
    fds: Vec<File>,
}

impl Connection {
    fn new(world: &World, spec: &ContainerSpec, command: &Command) -> Connection {
        let mut stream = world.runtime.connect(&spec.id).unwrap();
        // The greeting comes first and must have been read.
        let mut connection =
            Connection { stream: stream.try_clone().unwrap(), decoder: Decoder::default(), fds: Vec::new() };
        assert!(matches!(connection.report(), Some(Report::Hello { version: 2.., .. })));
        assert!(matches!(connection.report(), Some(Report::Started { .. })));
        stream.write_all(&encode(command).unwrap()).unwrap();
        connection
    }

    /// The next report, or `None` at the end.
    fn report(&mut self) -> Option<Report> {
        let mut buffer = [0; 4096];
        let mut report = None;
        eventually("the keeper responds", || {
            report = self.decoder.next().unwrap();
            if report.is_some() {
                return true;
            }
            match receive_with_descriptors(&self.stream, &mut buffer) {
                Ok((0, _)) => true,
                Ok((length, fds)) => {
                    self.decoder.feed(&buffer[..length]);
                    self.fds.extend(fds.into_iter().map(File::from));
                    false
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => false,
                Err(error) => panic!("{error}"),
            }
        });
        report
    }

    fn wait_exit(&mut self) -> Exit {
        match self.report() {
            Some(Report::Left { status }) => status,
            other => panic!("{other:?}"),
        }
    }
}

fn script(line: &str) -> JoinRequest {
    JoinRequest { argv: ["sh", "-c", line].map(str::to_owned).into(), ..JoinRequest::default() }
}

/// Starts a command and returns its connection with the three pipes.
fn join(world: &World, spec: &ContainerSpec, request: JoinRequest) -> Connection {
    let mut connection = Connection::new(world, spec, &Command::Join(request));
    match connection.report() {
        Some(Report::Joined { pid }) => assert!(pid > 1),
        other => panic!("{other:?}\n{}", world.log(&spec.id)),
    }
    connection
}

/// Runs a command to its end; returns its output and exit status.
fn output(world: &World, spec: &ContainerSpec, request: JoinRequest) -> (String, Exit) {
    let mut joined = join(world, spec, request);
    joined.fds.remove(0);
    let mut text = String::new();
    for mut output in joined.fds.drain(..) {
        output.read_to_string(&mut text).unwrap();
    }
    (text, joined.wait_exit())
}

fn refused(world: &World, spec: &ContainerSpec, request: JoinRequest) -> Failure {
    match Connection::new(world, spec, &Command::Join(request)).report() {
        Some(Report::Refused(failure)) => failure,
        other => panic!("{other:?}"),
    }
}

/// A container with an idle command, which others can join.
fn sleeper(world: &World, id: &str, change: impl Fn(&mut ContainerSpec)) -> (ContainerSpec, KeeperHandle) {
    let mut spec = world.spec(id, &["sleep", "1000"]);
    change(&mut spec);
    let keeper = world.start(&spec);
    (spec, keeper)
}

#[test]
#[ignore = "needs root"]
fn a_detached_command_and_its_children_outlive_the_caller() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "detach", |_| {});
    let detached = |line: &str| JoinRequest { detach: true, ..script(line) };
    let child = "(until [ -e go ]; do sleep 0.05; done; touch done) & echo unread; exit 3";
    assert_eq!(output(&world, &spec, detached(child)), (String::new(), Exit::Code(0)));
    output(&world, &spec, detached("exec sleep 2000"));
    output(&world, &spec, script("touch go"));
    eventually("the child goes on", || output(&world, &spec, script("test -e done")).1 == Exit::Code(0));
    let list = JoinRequest { argv: vec![runtime::copy::processes::PROGRAM.into()], ..JoinRequest::default() };
    eventually("only the two sleepers are listed", || {
        let (text, _) = output(&world, &spec, list.clone());
        text.lines().filter_map(|line| line.rsplit('\t').next()).eq(["sleep 1000", "sleep 2000"])
    });
    refused(&world, &spec, JoinRequest { argv: vec!["missing".into()], ..detached("") });
    world.kill(keeper, Some(0));
    world.assert_gone();
}

/// Prints a process' restrictions and environment.
const PRINT_STATUS: &str = "grep -hE '^(Cap|NoNew|Seccomp:|Groups|Uid|Gid|Sig(Blk|Ign))' /proc/self/status; id; pwd; hostname
    for n in mnt pid ipc uts net user; do readlink /proc/self/ns/$n; done; grep -v name= /proc/self/cgroup; env | grep -v -e ^SHLVL -e ^_=
    umask; cat /proc/self/oom_score_adj; grep -E 'processes|open files|core' /proc/self/limits";

type Change = fn(&mut ContainerSpec);

#[test]
#[ignore = "needs root"]
fn k11_exec_has_the_containers_restrictions() {
    let world = world();
    let changes: [(&str, Change); 4] = [
        ("root", |_| {}),
        ("web", |spec| spec.user = Some("web".into())),
        ("some", |spec| {
            spec.user = Some("web".into());
            spec.effective = Some(["CAP_CHOWN".parse().unwrap()].into());
        }),
        ("privileged", ContainerSpec::make_privileged),
    ];
    for (id, change) in changes {
        let mut spec = world.script(id, &format!("{{ {PRINT_STATUS}; }} > status; exec sleep 1000"));
        spec.cwd = "/mnt/mesos/sandbox".into();
        spec.hostname = Some("box".into());
        spec.env.push(("OWN".into(), "a b".into()));
        change(&mut spec);
        let keeper = world.start(&spec);
        let command_status = || fs::read_to_string(world.sandbox(id).join("status")).unwrap_or_default();
        eventually("it has looked", || command_status().contains("Max open files"));
        let (text, exit) = output(&world, &spec, script(PRINT_STATUS));
        // Each shell lists its variables in a different order.
        let sorted = |text: String| {
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        assert_eq!(
            (sorted(text), exit),
            (sorted(command_status()), Exit::Code(0)),
            "{id}: {}",
            world.log(&spec.id)
        );
        world.kill(keeper, Some(0));
    }
}

#[test]
#[ignore = "needs root"]
fn k03_exec_inherits_no_descriptors() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "fds", |_| {});
    // The last descriptor is that of the directory being listed.
    assert_eq!(output(&world, &spec, script("cd /proc/self/fd && echo *")).0, "0 1 2 3\n");
    let terminal = Some(WindowSize { rows: 24, columns: 80 });
    let mut shell =
        join(&world, &spec, JoinRequest { terminal, ..script("cd /proc/self/fd && echo *; read end") });
    let mut shown = [0; 9];
    eventually("it lists them", || shell.fds[0].read(&mut shown).is_ok());
    assert_eq!(&shown, b"0 1 2 3\r\n");
    shell.fds[0].write_all(b"\r").unwrap();
    assert_eq!(shell.wait_exit(), Exit::Code(0));
    for number in 3..20 {
        let cwd = Some(format!("/proc/self/fd/{number}").into());
        let failure = refused(&world, &spec, JoinRequest { cwd, ..script("true") });
        assert_eq!(failure.kind, FailureKind::WorkingDirectory, "{failure}");
    }
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn exec_runs_in_the_containers_user_namespace() {
    let world = mapping_world();
    let (spec, keeper) = sleeper(&world, "mapped", |spec| spec.user_namespace = Some(IDS));
    let (text, exit) =
        output(&world, &spec, script("id -u; cat /proc/self/uid_map; echo x > /dev/stdout; touch /root/x"));
    assert_eq!(exit, Exit::Code(0), "{text}");
    let words: Vec<&str> = text.split_whitespace().collect();
    assert_eq!(words, ["0", "0", &IDS.base.to_string(), &IDS.length.to_string(), "x"]);
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn exec_works_in_a_container_without_a_command() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "idle", |spec| {
        (spec.kind, spec.argv) = (ContainerKind::Shared, Vec::new());
    });
    let text = output(&world, &spec, script("env | grep PATH; setsid sleep 1000 >/dev/null 2>&1 & exit 4"));
    let path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n";
    assert!(text.0.starts_with(path) && text.1 == Exit::Code(4), "{text:?}");
    eventually("only PID 1 is left", || world.processes().len() == 1);
    world.kill(keeper, None);
}

#[test]
#[ignore = "needs root"]
fn sessions_handle_exit_codes_signals_input_and_invalid_commands() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "plain", |_| {});
    assert_eq!(output(&world, &spec, script("exit 7")).1, Exit::Code(7));
    assert_eq!(output(&world, &spec, script("kill -9 $$")).1, Exit::Signal(9));
    let both = output(&world, &spec, script("echo out; echo err >&2; echo more > /dev/stderr"));
    assert_eq!(both.0, "out\nerr\nmore\n");
    let mut copy = join(&world, &spec, script("cat; echo end"));
    let mut input = copy.fds.remove(0);
    input.write_all(b"typed\n").unwrap();
    drop(input);
    let mut text = String::new();
    copy.fds[0].read_to_string(&mut text).unwrap();
    assert_eq!((text.as_str(), copy.wait_exit()), ("typed\nend\n", Exit::Code(0)));
    for (signal, expected) in [(15, Exit::Code(3)), (9, Exit::Signal(9))] {
        let mut caught =
            join(&world, &spec, script("trap 'exit 3' TERM; echo on; while :; do sleep 0.05; done"));
        caught.fds[1].read_exact(&mut [0; 3]).unwrap();
        let frame = encode(&Command::Signal { signal }).unwrap();
        caught.stream.write_all(&frame).unwrap();
        assert_eq!(caught.wait_exit(), expected);
    }
    let refuse = |change: fn(&mut JoinRequest)| {
        let mut request = script("true");
        change(&mut request);
        refused(&world, &spec, request)
    };
    for (failure, kind, word) in [
        (refuse(|request| request.argv = vec!["nothing".into()]), FailureKind::ProgramNotFound, "nothing"),
        (
            refuse(|request| request.argv = vec!["/etc/passwd".into()]),
            FailureKind::ProgramNotExecutable,
            "/etc/passwd",
        ),
        (refuse(|request| request.argv = Vec::new()), FailureKind::Refused, "empty"),
        (refuse(|request| request.cwd = Some("/none".into())), FailureKind::WorkingDirectory, "/none"),
        (refuse(|request| request.user = Some("nobody-here".into())), FailureKind::User, "nobody-here"),
        (refuse(|request| request.env = vec![("A".into(), "a\0b".into())]), FailureKind::Refused, "NUL byte"),
    ] {
        assert!(failure.kind == kind && failure.message.contains(word), "{failure:?}");
    }
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn k16_exec_ignores_later_changes_to_the_user_database() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "user", |spec| spec.user = Some("web".into()));
    let passwd = format!("/proc/{}/root/etc/passwd", pid_of(&world, &spec));
    fs::write(passwd, "root:x:0:0:root:/root:/bin/sh\nweb:x:0:0:web:/:/bin/sh\n").unwrap();
    assert_eq!(output(&world, &spec, script("id -u")).0, "33\n");
    for user in ["root", "0", "web", "34"] {
        let failure = refused(&world, &spec, JoinRequest { user: Some(user.into()), ..script("id") });
        assert!(failure.kind == FailureKind::User && failure.message.contains("user 33"), "{failure:?}");
    }
    world.kill(keeper, Some(0));
    let (spec, keeper) = sleeper(&world, "root", |_| {});
    let (text, _) =
        output(&world, &spec, JoinRequest { user: Some("web".into()), ..script("id -u; echo $HOME") });
    assert_eq!(text, "33\n/var/www\n");
    world.kill(keeper, Some(0));
}

/// PID 1 of a container on the host.
fn pid_of(world: &World, spec: &ContainerSpec) -> u32 {
    world.connect(&spec.id).wait_started().unwrap().pid
}

#[test]
#[ignore = "needs root"]
fn terminal_has_a_size_and_turns_control_keys_into_signals() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "tty", |spec| spec.user = Some("web".into()));
    let request = JoinRequest {
        terminal: Some(WindowSize { rows: 33, columns: 99 }),
        ..script(
            "trap 'echo caught; exit 5' INT; readlink /proc/self/fd/0; echo $TERM; echo x > /dev/tty; while :; do sleep 0.05; done",
        )
    };
    let mut shell = join(&world, &spec, request);
    assert_eq!(shell.fds.len(), 1);
    let size = rustix::termios::tcgetwinsize(&shell.fds[0]).unwrap();
    assert_eq!((size.ws_row, size.ws_col), (33, 99));
    let mut shown = String::new();
    let mut shows = |shell: &mut Connection, what: &str| {
        eventually(what, || {
            let mut bytes = [0; 1024];
            // The read never blocks, and ends with an error.
            let length = shell.fds[0].read(&mut bytes).unwrap_or(0);
            shown.push_str(&String::from_utf8_lossy(&bytes[..length]));
            shown.contains(what)
        });
    };
    shows(&mut shell, "/dev/pts/0\r\nxterm\r\nx\r\n");
    shell.fds[0].write_all(b"\x03").unwrap();
    shows(&mut shell, "caught\r\n");
    assert_eq!(shell.wait_exit(), Exit::Code(5));
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn k22_sessions_leak_nothing() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "busy", |_| {});
    let before = world.processes().len();
    let pid = keeper_pid(&mut world.connect(&spec.id));
    let come_and_go = |times: usize| {
        for turn in 0..times {
            match turn % 4 {
                // The command leaves a process behind that has its own session.
                0 => drop(output(&world, &spec, script("setsid sleep 1000 >/dev/null 2>&1 & exit 0"))),
                // The caller disconnects before the response, after it, or during the output.
                1 => drop(Connection::new(&world, &spec, &Command::Join(script("sleep 1000")))),
                2 => drop(join(&world, &spec, script("sleep 1000 & sleep 1000"))),
                _ => drop(join(&world, &spec, script("yes"))),
            }
        }
        eventually("nothing is left", || world.processes().len() == before);
    };
    come_and_go(8);
    eventually("they are gone", || open_descriptors(pid) <= 20);
    let (kilobytes, open) = (resident_kilobytes(pid), open_descriptors(pid));
    come_and_go(rounds(40, 100_000));
    eventually("they are gone", || open_descriptors(pid) <= open + 4);
    let after = resident_kilobytes(pid);
    assert!(after < kilobytes + 256, "{kilobytes} KB before, {after} KB after");
    let cgroup = world.cgroups().into_iter().next().unwrap();
    let joined = || {
        fs::read_dir(&cgroup)
            .unwrap()
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("joined-"))
            .count()
    };
    eventually("no cgroup is left", || joined() == 0);
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn sessions_end_with_their_container() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "ending", |_| {});
    let mut joined = join(&world, &spec, script("trap '' TERM; while :; do sleep 0.05; done"));
    // This also checks that nothing is left.
    world.kill(keeper, Some(100));
    assert!(matches!(joined.report(), None | Some(Report::Left { .. })));
}

/// The observer sees the container's processes from before their start until after their end.
#[test]
#[ignore = "needs root"]
fn k04_starting_exec_processes_cannot_be_entered() {
    let world = world();
    let spy = "echo ready; while [ ! -e /mnt/mesos/sandbox/stop ]; do for p in /proc/[0-9]*; do
        exe=$(readlink $p/exe); case $exe in /bin/busybox) continue ;; '') ;; *) echo \"exe $p $exe $(cat $p/comm)\" ;; esac
        for f in $p/fd/*; do to=$(readlink $f) && case $to in pipe:*|/dev/null|*/std*) ;; *) echo \"fd $f $to $(cat $p/comm)\" ;; esac; done
        done; done; true";
    // A process that may trace all processes it sees also finds the inits of joined commands, like PID 1: they hold
    // nothing of the host.
    let always = ["tepui-join", "tepui-keeper", "keeper-probe"];
    for (traces, ours) in [(true, &always[..]), (false, &["tepui-ini", "tepui-join", "tepui-keeper"][..])] {
        let mut spec = world.script(&format!("spy-{traces}"), spy);
        spec.isolation.pid = traces;
        if traces {
            spec.capabilities.insert("CAP_SYS_PTRACE".parse().unwrap());
        }
        let mut keeper = world.start(&spec);
        eventually("it looks", || world.stdout(spec.id.as_str()).contains("ready"));
        for _ in 0..rounds(30, 1000) {
            assert_eq!(output(&world, &spec, script("true")).1, Exit::Code(0));
        }
        fs::write(world.sandbox(spec.id.as_str()).join("stop"), "").unwrap();
        keeper.wait_exit().unwrap();
        world.clean_up(keeper, &spec.id);
        let text = world.stdout(spec.id.as_str());
        let seen: Vec<&str> =
            text.lines().filter(|line| ours.iter().any(|name| line.contains(name))).collect();
        assert!(seen.is_empty(), "{seen:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn attached_stdin_reaches_the_main_command() {
    let world = world();
    let mut spec = world.script("reader", "cat; echo end");
    spec.stdin = Stdin::Pipe;
    let mut keeper = world.start(&spec);
    for part in ["one ", "two "] {
        let mut connection = Connection::new(&world, &spec, &Command::Attach {});
        assert_eq!(connection.report(), Some(Report::Attached { terminal: false }));
        connection.fds[0].write_all(part.as_bytes()).unwrap();
    }
    eventually("it has both", || world.stdout("reader") == "one two ");
    keeper.send(&Command::CloseInput {}).unwrap();
    assert_eq!(keeper.wait_exit().unwrap().status, Exit::Code(0));
    assert_eq!(world.stdout("reader"), "one two end\n");
    world.clean_up(keeper, &spec.id);
    let (spec, keeper) = sleeper(&world, "deaf", |_| {});
    let mut connection = Connection::new(&world, &spec, &Command::Attach {});
    assert!(
        matches!(connection.report(), Some(Report::Refused(failure)) if failure.message.contains("closed"))
    );
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn terminal_output_is_written_to_the_log_file() {
    let world = world();
    let mut spec = world
        .script("typed", "read line; echo \"got $line\"; readlink /proc/self/fd/1; echo err >&2; exit 4");
    spec.stdin = Stdin::Terminal(WindowSize { rows: 24, columns: 80 });
    let mut keeper = world.start(&spec);
    let mut connection = Connection::new(&world, &spec, &Command::Attach {});
    assert_eq!(connection.report(), Some(Report::Attached { terminal: true }));
    connection.fds[0].write_all(b"word\r").unwrap();
    assert_eq!(keeper.wait_exit().unwrap().status, Exit::Code(4));
    assert_eq!(world.stdout("typed"), "word\r\ngot word\r\n/dev/pts/0\r\nerr\r\n");
    world.clean_up(keeper, &spec.id);
    spec.stdout = None;
    assert!(world.refused(&spec).message.contains("terminal"));
}

#[test]
#[ignore = "needs root"]
fn copy_needs_no_tools_in_the_image() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "bare", |spec| spec.user = Some("web".into()));
    let root = format!("/proc/{}/root", pid_of(&world, &spec));
    fs::remove_dir_all(format!("{root}/bin")).unwrap();
    let copy = |verb: &str, path: &str| JoinRequest {
        argv: [runtime::copy::PROGRAM, verb, path].map(str::to_owned).into(),
        ..JoinRequest::default()
    };
    fs::set_permissions(format!("{root}/tmp"), fs::Permissions::from_mode(0o777)).unwrap();
    let from = world.path("from");
    fs::create_dir(&from).unwrap();
    fs::write(from.join("-odd\nname"), "content").unwrap();
    let mut put = join(&world, &spec, copy(runtime::copy::PUT, "/tmp/to"));
    let mut input = put.fds.remove(0);
    runtime::copy::send(&from, &mut input, &mut |note| panic!("{note}")).unwrap();
    drop(input);
    assert_eq!(put.wait_exit(), Exit::Code(0));
    let mut get = join(&world, &spec, copy(runtime::copy::GET, "/tmp/to"));
    let back = world.path("back");
    runtime::copy::receive(
        &mut get.fds[1],
        &back,
        runtime::copy::CopyScope::Whole(Some("to".as_ref())),
        &mut |note| panic!("{note}"),
    )
    .unwrap();
    assert_eq!(get.wait_exit(), Exit::Code(0));
    assert_eq!(fs::read_to_string(back.join("-odd\nname")).unwrap(), "content");
    // The copy has the rights of the container's user.
    fs::set_permissions(format!("{root}/root"), fs::Permissions::from_mode(0o700)).unwrap();
    let (text, exit) = output(&world, &spec, copy(runtime::copy::GET, "/root"));
    assert!(exit == Exit::Code(1) && text.contains("can't open /root"), "{text}");
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn a_permitted_change_of_user_keeps_the_containers_bounds() {
    let world = world();
    let (spec, keeper) = sleeper(&world, "user", |spec| {
        spec.user = Some("web".into());
        spec.capabilities = ["CHOWN".parse().unwrap()].into();
    });

    let look = script("id -u; grep CapEff /proc/self/status");
    let as_root = JoinRequest { user: Some("root".into()), may_change_user: true, ..look };
    assert_eq!(output(&world, &spec, as_root.clone()).0, "0\nCapEff:\t0000000000000001\n");
    let failure = refused(&world, &spec, JoinRequest { forbidden_users: vec![0], ..as_root });
    assert_eq!(failure.kind, FailureKind::User, "{failure}");
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn a_command_on_a_terminal_is_interrupted_but_not_suspended() {
    let world = world();
    let script = "trap 'echo continued' CONT; trap 'exit 7' INT; echo ready; while :; do read line; done";
    let mut spec = world.script("keys", script);
    spec.stdin = Stdin::Terminal(WindowSize { rows: 24, columns: 80 });
    let mut keeper = world.start(&spec);
    let mut connection = Connection::new(&world, &spec, &Command::Attach {});
    assert_eq!(connection.report(), Some(Report::Attached { terminal: true }));

    for (awaited, key) in [("ready", b"\x1a\r"), ("continued", b"\x03\r")] {
        eventually(awaited, || world.stdout("keys").contains(awaited));
        connection.fds[0].write_all(key).unwrap();
    }
    assert_eq!(keeper.wait_exit().unwrap().status, Exit::Code(7));
    world.clean_up(keeper, &spec.id);
}

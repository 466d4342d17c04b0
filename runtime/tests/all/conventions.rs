//! What programs expect of a container because Docker provides it.
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use runtime::{Network, Stdin, WindowSize};

use crate::namespaces::{IDS, mapping_world};
use crate::volumes::output;
use crate::world::world;

const TERMINAL: Stdin = Stdin::Terminal(WindowSize { rows: 24, columns: 80 });

#[test]
#[ignore = "needs root, idmapped mounts"]
fn a_terminal_is_the_console_and_the_output_of_pid_1() {
    let world = mapping_world();
    for (id, users, own_init) in [("plain", None, false), ("users", Some(IDS), false), ("init", None, true)] {
        let script = "echo a >/proc/1/fd/1; echo b >>/proc/1/fd/2; echo c >/dev/console; echo d >/dev/tty";
        let mut spec = world.script(id, script);
        (spec.stdin, spec.user, spec.user_namespace, spec.own_init) =
            (TERMINAL, Some("web".into()), users, own_init);
        assert_eq!(output(&world, &spec), "a\r\nb\r\nc\r\nd\r\n", "{id}");
    }
}

#[test]
#[ignore = "needs root"]
fn the_command_leads_a_process_group() {
    let world = world();
    for (id, stdin, pid) in
        [("plain", Stdin::Null, true), ("tty", TERMINAL, true), ("host", Stdin::Null, false)]
    {
        let mut spec = world.script(id, "trap 'echo signalled' USR1; kill -USR1 -$$");
        (spec.stdin, spec.isolation.pid) = (stdin, pid);
        assert_eq!(output(&world, &spec).trim(), "signalled", "{id}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_command_without_capabilities_starts_in_a_closed_directory() {
    let world = world();
    let mut spec = world.script("t", "readlink /proc/self/cwd; ! ls .");
    world.add_layer(&mut spec, |layer| DirBuilder::new().mode(0o700).create(layer.join("closed")).unwrap());
    (spec.user, spec.cwd) = (Some("web".into()), "/closed".into());
    spec.capabilities.clear();
    assert_eq!(output(&world, &spec), "/closed\n");
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn an_image_gets_mtab_and_on_request_dockerenv() {
    let world = mapping_world();
    assert_eq!(world.output("without", "readlink /etc/mtab; [ ! -e /.dockerenv ]"), "/proc/mounts\n");

    for (id, users) in [("plain", None), ("users", Some(IDS))] {
        let mut spec = world.script(id, "stat -c '%u %s' /.dockerenv");
        (spec.has_dockerenv, spec.read_only_rootfs, spec.user_namespace) = (true, true, users);
        assert_eq!(output(&world, &spec), "0 0\n");
    }
}

#[test]
#[ignore = "needs root"]
fn a_sysctl_may_be_named_with_slashes() {
    let world = world();
    let mut spec = world.script("t", "cat /proc/sys/net/core/somaxconn");
    spec.isolation.network = Network::None;
    spec.sysctls.insert("net/core/somaxconn".into(), "777".into());
    assert_eq!(output(&world, &spec), "777\n");
}

//! Tests of output that programs write to by path, and of the limits that they read inside.
use runtime::{ContainerSpec, Exit, Rootfs};

use crate::namespaces::{IDS, mapping_world};
use crate::world::{World, world};

/// Reopens its output in each way that images use. Earlier output must be kept.
const BY_NAME: &str = "echo 1; echo 2 >/dev/stdout; echo 3 >/proc/1/fd/1; echo 4 >>/proc/self/fd/1; \
    echo a >&2; echo b >/dev/stderr; echo c >/proc/1/fd/2; echo d >/dev/fd/2; echo 5; echo e >&2";

fn assert_output_is_kept(world: &World, spec: &ContainerSpec) {
    let id = spec.id.as_str();
    assert_eq!(world.run(spec).status, Exit::Code(0), "{}", world.stderr(id));
    let text = (world.stdout(id), world.stderr(id));
    assert_eq!(text, ("1\n2\n3\n4\n5\n".to_owned(), "a\nb\nc\nd\ne\n".to_owned()), "{id}");
}

#[test]
#[ignore = "needs root"]
fn output_is_kept_when_it_is_opened_by_path() {
    let world = world();
    assert_output_is_kept(&world, &world.script("image", BY_NAME));
    let mut user = world.script("user", BY_NAME);
    user.user = Some("web".to_owned());
    assert_output_is_kept(&world, &user);
    let mut host = world.script("host", BY_NAME);
    host.argv[0] = "/bin/sh".to_owned();
    host.rootfs = Rootfs::Host;
    assert_output_is_kept(&world, &host);
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn output_is_kept_in_a_user_namespace() {
    let world = mapping_world();
    for user in [None, Some("web")] {
        let mut spec = world.script(user.unwrap_or("root"), BY_NAME);
        spec.user_namespace = Some(IDS);
        spec.user = user.map(str::to_owned);
        assert_output_is_kept(&world, &spec);
    }
}

/// A cron job that logs after the command has closed its own output, as a daemon does.
#[test]
#[ignore = "needs root"]
fn output_can_be_reopened_after_it_was_closed() {
    let world = world();
    let script = "exec >/dev/null 2>&1 </dev/null; sleep 0.2; echo late >/proc/1/fd/1; sleep 0.2; echo later >/proc/1/fd/1";
    assert_eq!(world.output("late", script), "late\nlater\n");
}

/// Java, Node.js and others adapt to the limits in these files; without them they would use the host's memory size.
#[test]
#[ignore = "needs root"]
fn cgroup_limits_are_readable_inside_the_container() {
    let world = world();
    let script = "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>/dev/null; \
        cat cpu.max cpu/cpu.cfs_quota_us 2>/dev/null; echo 1 2>/dev/null >memory/memory.limit_in_bytes && echo wrote; \
        echo max 2>/dev/null >memory.max && echo wrote; true";
    for host in [false, true] {
        let mut spec = world.script(if host { "host" } else { "image" }, script);
        if host {
            spec.argv[0] = "/bin/sh".to_owned();
            spec.rootfs = Rootfs::Host;
        }
        spec.limits.memory_limit_bytes = Some(96 << 20);
        spec.limits.cpu_limit_milli = Some(1500);
        assert_eq!(world.run(&spec).status, Exit::Code(0));
        let text = world.stdout(spec.id.as_str());
        assert!(["100663296\n150000\n", "100663296\n150000 100000\n"].contains(&text.as_str()), "{text}");
    }
}

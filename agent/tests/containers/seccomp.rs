//! Seccomp profiles of the agent and of tasks. Each profile denies one call that the built-in filter allows.

use std::fs;

use serde_json::{Value, json};
use wire::v1;

use crate::common::{framework, task};
use crate::lifecycle::with_image;
use crate::policies::{assert_has, exec, finish, from_json, restrict, shop_task, shut_down, start, wait_for};
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("tasks_get_the_agents_seccomp_profile_or_their_own", |world| Box::pin(choices(world))),
    ("an_unusable_seccomp_profile_fails_the_start", |world| Box::pin(failures(world))),
    ("choosing_a_seccomp_profile_needs_permission", |world| Box::pin(permission(world))),
    ("checks_and_exec_get_the_seccomp_profile", |world| Box::pin(joined(world))),
];

/// Prints which of three calls work. Only the built-in filter denies the creation of a user namespace.
const PROBE: &str = "exec 2>/dev/null; busybox mkdir $MESOS_SANDBOX/d$$ && echo mkdir; busybox ln -s x $MESOS_SANDBOX/l$$ && echo link; \
                     busybox unshare -U true && echo unshare; true";

fn write_profiles(world: &mut World) {
    let directory = world.path("profiles");
    fs::create_dir(&directory).unwrap();
    for (name, calls) in [("no-mkdir", ["mkdir", "mkdirat"]), ("no-link", ["symlink", "symlinkat"])] {
        let entry =
            json!({"names": calls, "action": "SCMP_ACT_ERRNO", "excludes": {"caps": ["CAP_SYS_TIME"]}});
        let profile = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [entry]});
        fs::write(directory.join(name), profile.to_string()).unwrap();
    }
    fs::write(directory.join("empty"), "{}").unwrap();
    world.flags.push(("seccomp_config_dir", directory.to_str().unwrap().to_owned().leak()));
}

fn probe(world: &World, id: &str, linux_info: Value) -> v1::TaskInfo {
    let mut task = with_image(task(id, PROBE), &world.image());
    task.container.as_mut().unwrap().linux_info = Some(from_json(&linux_info));
    task
}

async fn allowed(world: &mut World, task: v1::TaskInfo) -> String {
    assert_has(&finish(world, &task).await, &["TASK_FINISHED"]);
    Vec::from_iter(world.output(&task.task_id.value, "stdout").lines()).join(" ")
}

async fn choices(world: &mut World) {
    write_profiles(world);
    world.flags.extend([
        ("seccomp_profile_name", "no-mkdir"),
        ("allow_privileged", "true"),
        ("bounding_capabilities", "SYS_TIME"),
        ("effective_capabilities", r#"{"capabilities": []}"#),
    ]);
    start(world).await;
    restrict(world).await;

    let cases = [
        ("default", json!({}), "link unshare"),
        ("named", json!({"seccomp": {"profile_name": "no-link"}}), "mkdir unshare"),
        ("unconfined", json!({"seccomp": {"unconfined": true}}), "mkdir link unshare"),
        ("capable", json!({"effective_capabilities": {"capabilities": ["SYS_TIME"]}}), "mkdir link unshare"),
    ];
    for (id, linux_info, expected) in cases {
        assert_eq!(allowed(world, probe(world, id, linux_info)).await, expected, "{id}");
    }

    // These keep the built-in filter as well.
    assert_eq!(allowed(world, shop_task(world, "team", PROBE)).await, "link");
    let container = json!({"type": "DOCKER", "docker": {"image": world.image()}});
    let docker = v1::TaskInfo { container: Some(from_json(&container)), ..task("docker", PROBE) };
    assert_eq!(allowed(world, docker).await, "link");
}

async fn failures(world: &mut World) {
    write_profiles(world);
    world.flags.push(("allow_privileged", "true"));
    start(world).await;
    assert_eq!(allowed(world, probe(world, "built-in", json!({}))).await, "mkdir link");
    let cases = [
        ("absent", json!({"profile_name": "absent"}), "profiles/absent': No such file"),
        ("invalid", json!({"profile_name": "empty"}), "profiles/empty': it has no 'defaultAction'"),
        ("both", json!({"profile_name": "no-link", "unconfined": true}), "Invalid Seccomp configuration"),
        ("neither", json!({}), "Missing Seccomp profile name"),
    ];
    for (id, seccomp, cause) in cases {
        let end = finish(world, &probe(world, id, json!({"seccomp": seccomp}))).await;
        assert_has(&end, &["TASK_FAILED REASON_CONTAINER_LAUNCH_FAILED", cause]);
    }
}

async fn permission(world: &mut World) {
    write_profiles(world);
    start(world).await;
    restrict(world).await;

    for (id, seccomp) in
        [("named", json!({"profile_name": "no-link"})), ("none", json!({"unconfined": true}))]
    {
        let task = probe(world, id, json!({"seccomp": seccomp}));
        assert_has(&finish(world, &task).await, &["TASK_ERROR", "--allow_privileged"]);

        let team_task =
            v1::TaskInfo { container: task.container, ..shop_task(world, &format!("team-{id}"), PROBE) };
        assert_has(&finish(world, &team_task).await, &["TASK_ERROR", "--allow=privileged"]);
    }
}

/// Without `linux/nnp`, the profile is loaded earlier than in the other scenarios.
async fn joined(world: &mut World) {
    write_profiles(world);
    world
        .flags
        .extend([("seccomp_profile_name", "no-mkdir"), ("isolation", "linux/seccomp,linux/capabilities")]);
    start(world).await;
    let mut task = with_image(task("t", "exec sleep 1000"), &world.image());
    task.command.as_mut().unwrap().user = Some("web".to_owned());
    let command = format!("[ \"$(echo $({PROBE}))\" = 'link unshare' ]");
    let check = json!({"type": "COMMAND", "command": {"value": command}, "delay_seconds": 0, "grace_period_seconds": 0});
    task.health_check = Some(from_json(&check));

    world.master.run(&framework("F", true), task).await;

    let container = wait_for(world, |status| status.healthy == Some(true)).await;
    assert_eq!(
        exec(world, &container, json!({"value": format!("sleep 0; {PROBE}")})).await,
        "link\nunshare\n"
    );
    shut_down(world).await;
}

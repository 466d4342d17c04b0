//! What an operator gives to tasks that don't ask for it: `--allowed_devices` and `--default_container_info`. Also the pid
//! namespace that a parent gives to nested containers.

use std::fs;

use security::access::Rule;
use serde_json::json;
use wire::v1;

use crate::common::task;
use crate::lifecycle::with_image;
use crate::policies::{
    assert_has, child_of, exec, finish, from_json, launch, restrict, restrict_except, run, run_group,
    shop_task, shut_down, start, to_json, wait_for,
};
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("allowed_devices_appear_with_their_access", |world| Box::pin(devices(world))),
    ("tasks_without_a_container_get_the_default_one", |world| Box::pin(default_container(world))),
    ("tasks_of_a_group_can_share_a_pid_namespace", |world| Box::pin(group_pids(world))),
    ("nested_containers_can_share_their_parents_pid_namespace", |world| Box::pin(nested_pids(world))),
];

async fn output(world: &mut World, task: v1::TaskInfo) -> String {
    let id = &task.task_id.value;
    let end = finish(world, &task).await;
    assert!(end.starts_with("TASK_FINISHED"), "{end}: {}", world.output(id, "stderr"));
    Vec::from_iter(world.output(id, "stdout").lines()).join(" ")
}

async fn devices(world: &mut World) {
    let list = json!({"allowed_devices": [
        {"device": {"path": "/dev/fuse"}, "access": {"read": true}},
        {"device": {"path": "/dev/ptmx"}, "access": {"read": true, "write": true}},
    ]});
    world.flags = vec![
        ("isolation", "cgroups,namespaces,linux/devices"),
        ("allowed_devices", list.to_string().leak()),
        ("host_path_volume_dirs", "/"),
    ];
    start(world).await;
    restrict(world).await;
    let script = "[ -c /dev/fuse ] || exit 0; echo node; (: </dev/fuse) && echo read; (: >/dev/fuse) && echo write; true";

    assert_eq!(output(world, with_image(task("image", script), &world.image())).await, "node read");
    assert_eq!(output(world, task("bare", script)).await, "node read");
    assert_eq!(output(world, shop_task(world, "team", script)).await, "");

    let mut mounting = with_image(task("mounting", script), &world.image());
    let volume = json!({"container_path": "/dev/fuse", "host_path": "/dev/fuse", "mode": "RW"});
    mounting.container.as_mut().unwrap().volumes.push(from_json(&volume));
    assert_eq!(output(world, mounting).await, "node read");
}

async fn default_container(world: &mut World) {
    let shared = world.path("shared");
    fs::create_dir(&shared).unwrap();
    fs::write(shared.join("note"), "from the host\n").unwrap();
    let mut container = to_json(&with_image(task("t", ""), &world.image()).container.unwrap());
    container["volumes"] = json!([
        {"host_path": ".private/tmp", "container_path": "/tmp", "mode": "RW"},
        {"host_path": shared, "container_path": "/shared", "mode": "RO"},
    ]);
    world.flags.push(("default_container_info", container.to_string().leak()));
    start(world).await;
    restrict_except(world, &[Rule::NoImage, Rule::HostUsers]).await;
    let script = "cat /etc/marker /shared/note; touch /tmp/made";

    assert_eq!(output(world, task("plain", script)).await, "from the image from the host");
    assert!(world.sandbox("plain").join(".private/tmp/made").exists());
    assert_eq!(output(world, with_image(task("own", script), &world.image())).await, "from the image");

    // The default opens its host paths neither to other containers, nor to a team.
    let asking = v1::TaskInfo { container: Some(from_json(&container)), ..task("asking", script) };
    assert_has(&finish(world, &asking).await, &["TASK_ERROR", "--host_path_volume_dirs"]);
    let team_task = v1::TaskInfo { container: None, ..shop_task(world, "team", script) };
    assert_has(&finish(world, &team_task).await, &["TASK_ERROR", "--allow=host-paths"]);
}

/// Counts the processes that are `sleep 4242`.
const COUNT: &str = "busybox ps -o args | busybox grep -c '^sleep 4242'";

async fn group_pids(world: &mut World) {
    start(world).await;
    restrict(world).await;
    let mut tasks = ["a", "b", "apart"].map(|id| shop_task(world, id, "exec sleep 4242"));
    for task in &mut tasks[..2] {
        task.container.as_mut().unwrap().linux_info = Some(from_json(&json!({"share_pid_namespace": true})));
    }
    run_group(world, tasks.into()).await;

    let mut containers = Vec::new();
    for _ in 0..3 {
        containers.push(wait_for(world, |status| status.state() == v1::TaskState::TaskRunning).await);
    }
    for container in containers {
        let expected = if container["value"] == "launch-apart" { "1\n" } else { "2\n" };
        let is_expected = async || exec(world, &container, json!({"value": COUNT})).await == expected;
        crate::common::eventually("the task sees the right processes", is_expected).await;
    }
    shut_down(world).await;
}

async fn nested_pids(world: &mut World) {
    start(world).await;
    let parent = run(world, &with_image(task("parent", "exec sleep 4242"), &world.image())).await;
    let mut container = to_json(&with_image(task("t", ""), &world.image()).container.unwrap());

    for (shares, count) in [(true, 1), (false, 0)] {
        container["linux_info"] = json!({"share_pid_namespace": shares});
        let command = json!({"value": format!("[ $({COUNT}) = {count} ]")});
        assert_eq!(launch(world, child_of(&parent), command, container.clone()).await, "0", "{shares}");
    }
    shut_down(world).await;
}

//! Workload policies and `run_tasks` rules in real containers: tasks, groups, nested containers and sessions.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use model::named_volumes::NamedVolume;
use model::volumes::IDS_LABEL;
use security::access::{self, AccessRecord, Rule, WorkloadPolicy};
use serde_json::{Value, json};
use wire::link::from_master::Body as FromMaster;
use wire::media::{self, ContentType};
use wire::recordio::Decoder;
use wire::v1::agent::ProcessIo;
use wire::{V1Message, link, v1};

use crate::common::{Answer, eventually, framework, lines, post, task};
use crate::image;
use crate::lifecycle::with_image;
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("restricted_groups_run_in_user_namespaces", |world| Box::pin(group(world))),
    ("exec_and_nested_containers_obey_the_policy", |world| Box::pin(nested(world))),
    ("host_users_rule_alone_does_not_expose_host_files", |world| Box::pin(host_users(world))),
    ("a_restricted_task_has_a_limited_number_of_nested_containers", |world| Box::pin(nested_limit(world))),
    ("agent_flags_never_weaken_a_policy", |world| Box::pin(flags(world))),
    ("run_tasks_acl_is_enforced_on_numeric_ids", |world| Box::pin(run_tasks(world))),
];

const ROOT: &str = "1879048192";
const SHOW_ROOT: &str = "set -- $(cat /proc/self/uid_map); echo $2";

pub fn to_json(message: &impl V1Message) -> Value {
    serde_json::from_slice(&wire::json::to_vec(message)).unwrap()
}

pub fn from_json<T: V1Message>(value: &Value) -> T {
    wire::json::from_slice(value.to_string().as_bytes()).unwrap()
}

pub async fn start(world: &mut World) {
    world.flags.push(("local_image_dirs", "/"));
    world.start().await;
}

/// Sends a policy for `/shop`. It leaves the network unrestricted, since this master has no overlay networks.
pub async fn restrict(world: &World) {
    restrict_except(world, &[]).await;
}

pub async fn restrict_except(world: &World, allowed: &[Rule]) {
    let mut grants = AccessRecord::default();
    let allow = [Rule::HostNetwork, Rule::ClusterAccess].iter().chain(allowed).copied().collect();
    let policy = WorkloadPolicy { allow, ..Default::default() };
    grants.policies.insert(access::Path::of("/shop"), policy);
    world
        .master
        .send(FromMaster::Grants(link::Grants { json: grants.to_json().into(), acls: String::new() }))
        .await;
}

pub fn shop_task(world: &World, id: &str, command: &str) -> v1::TaskInfo {
    let label = v1::Label { key: access::PATH_LABEL.to_owned(), value: Some(format!("/shop/{id}")) };
    v1::TaskInfo {
        labels: Some(v1::Labels { labels: vec![label] }),
        ..with_image(task(id, command), &world.image())
    }
}

pub async fn run_group(world: &World, tasks: Vec<v1::TaskInfo>) {
    let mut executor = v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: "e".to_owned() },
        resources: task("e", "").resources,
        ..Default::default()
    };
    executor.set_type(v1::executor_info::Type::Default);
    let message = link::RunTasks {
        framework: Some(framework("F", true)),
        executor: Some(executor),
        new_executor: true,
        launch_ids: tasks.iter().map(|task| format!("launch-{}", task.name)).collect(),
        tasks,
        group: true,
    };
    world.master.send(FromMaster::RunTasks(Box::new(message))).await;
}

/// Waits for a status that matches, and returns the id of its container.
pub async fn wait_for(world: &mut World, matches: impl Fn(&v1::TaskStatus) -> bool) -> Value {
    loop {
        let status = world.master.status().await;
        if matches(&status) {
            return to_json(&status.container_status.unwrap().container_id.unwrap());
        }
        assert!(!model::TaskState::from(status.state()).is_terminal(), "{status:?}");
    }
}

pub async fn run(world: &mut World, task: &v1::TaskInfo) -> Value {
    Box::pin(world.master.run(&framework("F", true), task.clone())).await;
    wait_for(world, |status| status.task_id == task.task_id && status.state() == v1::TaskState::TaskRunning)
        .await
}

/// Runs a task to its end, and returns its last status.
pub async fn finish(world: &mut World, task: &v1::TaskInfo) -> String {
    Box::pin(world.master.run(&framework("F", true), task.clone())).await;
    loop {
        // A restarted agent may repeat the last status of an earlier task.
        let statuses = world.master.until_end().await;
        if statuses.last().unwrap().task_id == task.task_id {
            return lines(&statuses).pop().unwrap();
        }
    }
}

pub async fn shut_down(world: &mut World) {
    let mut agent = world.agent.take().unwrap();
    agent.shut_down();
    let mut ended = Box::pin(agent.ended());
    loop {
        tokio::select! {
            outcome = &mut ended => return outcome.unwrap(),
            _ = world.master.status() => {}
        }
    }
}

async fn call(world: &World, kind: &str, content: Value) -> Answer {
    let call = json!({"type": kind, (kind.to_lowercase()): content});
    post(world.agent.as_ref().unwrap().address(), "/api/v1", "application/json", call.to_string().as_bytes())
        .await
}

/// A new id for a container in `parent`.
pub fn child_of(parent: &Value) -> Value {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    json!({"parent": parent, "value": format!("c{}", NEXT.fetch_add(1, Ordering::Relaxed))})
}

/// The output of a session, or the status and text of its refusal.
pub async fn exec(world: &World, parent: &Value, command: Value) -> String {
    let content = json!({"container_id": child_of(parent), "command": command});
    let answer = call(world, "LAUNCH_NESTED_CONTAINER_SESSION", content).await;
    if answer.status != 200 {
        return format!("{} {}", answer.status, answer.text());
    }
    let mut records = Decoder::new(1 << 20);
    records.push(&answer.body);
    let mut output = String::new();
    while let Some(record) = records.next().unwrap() {
        let message: ProcessIo = media::decode_body(ContentType::Json, &record).unwrap();
        output.extend(message.data.map(|part| String::from_utf8_lossy(part.data()).into_owned()));
    }
    output
}

/// The wait status of a container, or the status and text of its refusal.
pub async fn launch(world: &World, id: Value, command: Value, container: Value) -> String {
    let content = json!({"container_id": id, "command": command, "container": container});
    let answer = call(world, "LAUNCH_CONTAINER", content).await;
    if answer.status != 200 {
        return format!("{} {}", answer.status, answer.text());
    }
    let ended = call(world, "WAIT_CONTAINER", json!({"container_id": id})).await;
    ended.json()["wait_container"]["exit_status"].to_string()
}

fn container_with(image: &str) -> Value {
    to_json(&with_image(task("t", ""), image).container.unwrap())
}

/// A list of one volume: a secret file that reads `hush`.
fn secret_at(target: &str) -> Value {
    let source = json!({"type": "SECRET", "secret": {"type": "VALUE", "value": {"data": "aHVzaA=="}}});
    json!([{"container_path": target, "mode": "RO", "source": source}])
}

#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

/// Files below a directory with the uid or gid 0.
fn files_of_root(directory: &Path) -> String {
    let found = Command::new("find").arg(directory).args(["-uid", "0", "-o", "-gid", "0"]).output().unwrap();
    assert!(found.status.success());
    String::from_utf8(found.stdout).unwrap()
}

async fn group(world: &mut World) {
    start(world).await;
    restrict(world).await;
    let volume = json!({
        "container_path": "/data",
        "mode": "RW",
        "source": {"type": "SANDBOX_PATH", "sandbox_path": {"type": "PARENT", "path": "shared"}},
    });
    let script = "busybox cp /bin/busybox /data/tool; busybox chmod 6755 /data/tool; busybox mknod /data/disk b 8 0; \
        echo hello >/dev/shm/a; touch $MESOS_SANDBOX/made; exec sleep 1000";
    let mut tasks = vec![shop_task(world, "a", script), shop_task(world, "b", "exec sleep 1000")];
    for task in &mut tasks {
        task.container.as_mut().unwrap().volumes.push(from_json(&volume));
    }
    let mut part = NamedVolume::new("files").unwrap();
    part.subpath = Some("a/b".to_owned());
    tasks[1].container.as_mut().unwrap().volumes.push(part.to_wire("/part", v1::volume::Mode::Rw));
    let value = Some(json!({"/shop/files": {"is_new": true}}).to_string());
    tasks[1].labels.as_mut().unwrap().labels.push(v1::Label { key: IDS_LABEL.to_owned(), value });
    tasks[1].command.as_mut().unwrap().user = Some("web".to_owned());
    let check = json!({"type": "COMMAND", "command": {"value": "[ -e /dev/shm/a ]"}, "delay_seconds": 0,
        "interval_seconds": 0.1, "grace_period_seconds": 600});
    tasks[1].health_check = Some(from_json(&check));
    run_group(world, tasks).await;
    let b = wait_for(world, |status| status.healthy == Some(true)).await;
    let script =
        format!("{SHOW_ROOT}; id -u; cat /dev/shm/a; touch /data/web; busybox stat -c %u:%g /data/tool");
    assert_eq!(exec(world, &b, json!({"value": script})).await, format!("{ROOT}\n33\nhello\n0:0\n"));
    let script = "touch /part/made && busybox stat -c %u /part/made";
    assert_eq!(exec(world, &b, json!({"value": script})).await, "33\n");
    let as_root = json!({"value": format!("{SHOW_ROOT}; id -u"), "user": "root"});
    assert_eq!(exec(world, &b, as_root).await, format!("{ROOT}\n0\n"));
    // The executor's own container has none of the host's files.
    assert_has(&exec(world, &b["parent"], json!({"value": "true"})).await, &["400", "/bin/sh"]);

    let sandbox = world.sandbox("e");
    eventually("the task has written its files", async || sandbox.join("containers/launch-a/made").exists())
        .await;
    assert_eq!(fs::metadata(sandbox.join("shared/tool")).unwrap().uid().to_string(), ROOT);
    assert!(!sandbox.join("shared/disk").exists());
    for directory in ["shared", "containers/launch-a", "containers/launch-b"] {
        assert_eq!(files_of_root(&sandbox.join(directory)), "");
    }
    shut_down(world).await;
}

async fn nested_limit(world: &mut World) {
    start(world).await;
    restrict(world).await;
    let parent = run(world, &shop_task(world, "outer", "exec sleep 1000")).await;
    let container = container_with(&world.image());
    let launch = async || {
        let command = json!({"value": "exec sleep 1000"});
        let content = json!({"container_id": child_of(&parent), "command": command, "container": container});
        call(world, "LAUNCH_CONTAINER", content).await
    };
    for _ in 0..16 {
        assert_eq!(launch().await.status, 200);
    }
    assert_has(&launch().await.text(), &["more than 16 nested containers", "--allow=beyond-quota"]);
    assert_eq!(exec(world, &parent, json!({"value": "echo ok"})).await, "ok\n");
    shut_down(world).await;
}

async fn nested(world: &mut World) {
    start(world).await;
    let older = run(world, &shop_task(world, "older", "exec sleep 1000")).await;
    restrict(world).await;
    let newer = run(world, &shop_task(world, "newer", "exec sleep 1000")).await;
    let other = run(world, &with_image(task("other", "exec sleep 1000"), &world.image())).await;
    let saved = world.path("work/meta/grants.json");
    eventually("the grants are stored", async || saved.exists()).await;
    // This master doesn't send the grants again.
    world.stop().await;
    world.start().await;
    let show = json!({"value": SHOW_ROOT});
    eventually("the container is recovered", async || {
        exec(world, &newer, show.clone()).await == format!("{ROOT}\n")
    })
    .await;
    assert_eq!(exec(world, &other, show.clone()).await, "0\n");

    let image = container_with(&world.image());
    let is_mapped = json!({"value": format!("[ $({SHOW_ROOT}) = {ROOT} ] && [ -e /etc/marker ]")});
    assert_eq!(launch(world, child_of(&newer), is_mapped, image.clone()).await, "0");
    let with = |key: &str, value: Value| {
        let mut container = image.clone();
        container[key] = value;
        container
    };
    let is_covered = json!({"value": "[ $(cat /proc/uptime) = hush ]"});
    assert_eq!(
        launch(world, child_of(&other), is_covered, with("volumes", secret_at("/proc/uptime"))).await,
        "0"
    );
    let refused =
        launch(world, child_of(&other), show.clone(), with("volumes", secret_at("//proc/version"))).await;
    assert_has(&refused, &["400", "only statistics"]);

    for (container, rule) in [
        (Value::Null, "no-image"),
        (with("volumes", secret_at("/proc/uptime")), "no-image"),
        (
            with("volumes", json!([{"container_path": "/host", "host_path": "/etc", "mode": "RO"}])),
            "host-paths",
        ),
        (
            with("linux_info", json!({"effective_capabilities": {"capabilities": ["SYS_ADMIN"]}})),
            "capabilities",
        ),
        (with("linux_info", json!({"share_cgroups": false})), "privileged"),
    ] {
        let refused = launch(world, child_of(&newer), show.clone(), container).await;
        assert_has(&refused, &["400", &format!("tepui policy set /shop --allow={rule}")]);
    }
    eventually("the container is recovered", async || {
        exec(world, &older, show.clone()).await.starts_with("403")
    })
    .await;
    assert_has(
        &launch(world, child_of(&older), show, image).await,
        &["403", "restart its task", "host-users"],
    );
    shut_down(world).await;
}

async fn host_users(world: &mut World) {
    start(world).await;
    restrict_except(world, &[Rule::HostUsers]).await;
    run_group(world, vec![shop_task(world, "a", "exec sleep 1000")]).await;
    let a = wait_for(world, |status| status.state() == v1::TaskState::TaskRunning).await;
    let show = json!({"value": SHOW_ROOT});
    assert_eq!(exec(world, &a, show.clone()).await, "0\n");
    assert_has(&exec(world, &a["parent"], show.clone()).await, &["403", "--allow=no-image"]);
    restrict_except(world, &[Rule::HostUsers, Rule::NoImage]).await;
    eventually("the rule is relaxed", async || exec(world, &a["parent"], show.clone()).await == "0\n").await;
    shut_down(world).await;
}

async fn flags(world: &mut World) {
    world.flags = vec![("effective_capabilities", "CHOWN,SYS_ADMIN")];
    start(world).await;
    restrict(world).await;
    let script = "busybox grep CapBnd /proc/self/status";
    finish(world, &shop_task(world, "capable", script)).await;
    assert_eq!(world.output("capable", "stdout"), "CapBnd:\t0000000000000001\n");
    world.stop().await;

    world.flags = vec![("isolation", "namespaces,cgroups/cpu,cgroups/mem")];
    start(world).await;
    restrict(world).await;
    let refused = finish(world, &shop_task(world, "weak", "true")).await;
    assert_has(&refused, &["TASK_FAILED", "policy of /shop", "lacks cgroups/pids, cgroups/devices;"]);

    world.master.send(FromMaster::Grants(link::Grants { json: "[newer".into(), acls: String::new() })).await;
    assert_has(&finish(world, &task("unknown", "true")).await, &["TASK_FAILED", "upgrade the agent"]);
}

async fn run_tasks(world: &mut World) {
    start(world).await;
    let forbid = |users: Value| json!({"principals": {"type": "NONE"}, "users": {"values": users}});
    let acls = json!({"run_tasks": [forbid(json!(["root", "77"]))]}).to_string();
    let acls = access::Acls::parse(&acls).unwrap().0.run_tasks_json();
    world
        .master
        .send(FromMaster::Grants(link::Grants { json: AccessRecord::default().to_json().into(), acls }))
        .await;
    let layout = world.path("hostile");
    let users = |root: &Path| {
        let passwd = "nobody:x:0:0::/:\nweb:x:33:33::/:\nwheel:x:34:34::/:\nalias:x:77:77::/:\n";
        fs::write(root.join("etc/passwd"), passwd).unwrap();
        fs::write(root.join("etc/group"), "root:x:0:wheel\n").unwrap();
    };
    image::configured(&layout, users, &[], &Default::default(), |config| {
        config["config"]["User"] = json!("0");
    });
    let hostile = format!("oci:{}", layout.display());
    let as_user = |id: &str, user: &str, command: &str| {
        let mut task = with_image(task(id, command), &hostile);
        task.command.as_mut().unwrap().user = Some(user.to_owned());
        task
    };
    for (id, user) in ["nobody", "web:0", "web:root", "wheel", "alias", "00", "0:33"].into_iter().enumerate()
    {
        let refused = finish(world, &as_user(&format!("t{id}"), user, "true")).await;
        assert!(refused.contains("run_tasks") && !refused.contains("TASK_FINISHED"), "{user}: {refused}");
    }
    let mut image_task = task("of-image", "true");
    image_task.container = Some(from_json(&json!({"type": "DOCKER", "docker": {"image": hostile}})));
    world.master.run(&v1::FrameworkInfo { user: "web".to_owned(), ..framework("F", true) }, image_task).await;
    assert_has(&lines(&world.master.until_end().await).pop().unwrap(), &["as user '0'", "run_tasks[0]"]);
    let mut labelled = as_user("labelled", "web", "true");
    labelled.container = Some(from_json(&json!({"type": "DOCKER", "docker": {"image": hostile}})));
    labelled.labels = Some(from_json(&json!({"labels": [{"key": "tepui.image_user", "value": "true"}]})));
    assert_has(&finish(world, &labelled).await, &["as user '0'", "run_tasks[0]"]);
    finish(world, &as_user("bare", "1234", "id -G")).await;
    assert_eq!(world.output("bare", "stdout"), "1234\n");

    // The framework's user, and so that of the default executor, is root.
    run_group(world, vec![as_user("member", "web", "exec sleep 1000")]).await;
    let member = wait_for(world, |status| status.state() == v1::TaskState::TaskRunning).await;
    let id = |user: &str| json!({"value": "id -u", "user": user});
    assert_eq!(exec(world, &member, id("")).await, "33\n");
    assert_eq!(exec(world, &member, id("1234")).await, "1234\n");
    for user in ["root", "nobody", "alias", "web:0"] {
        assert_has(&exec(world, &member, id(user)).await, &["run_tasks"]);
    }
    for user in ["", "root", "33:0"] {
        assert_has(&exec(world, &member["parent"], id(user)).await, &["run_tasks"]);
    }
    let image = container_with(&hostile);
    let mut covering = image.clone();
    covering["volumes"] = secret_at("/proc/uptime");
    assert_has(&launch(world, child_of(&member), id("web"), covering).await, &["/proc/uptime", "run_tasks"]);

    let mut capable = image.clone();
    capable["linux_info"] = json!({"effective_capabilities": {"capabilities": ["SETUID"]}});
    for container in [child_of(&member), json!({"value": "standalone"})] {
        for user in ["", "root", "nobody", "web:0"] {
            assert_has(&launch(world, container.clone(), id(user), image.clone()).await, &["run_tasks"]);
        }
        assert_has(
            &launch(world, container.clone(), id("web"), capable.clone()).await,
            &["SETUID", "run_tasks"],
        );
        assert_eq!(launch(world, container, id("web"), image.clone()).await, "0");
    }
    shut_down(world).await;
}

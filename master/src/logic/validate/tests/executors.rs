//! Tests of the rules for executors and task groups.

use wire::v1::executor_info::Type;
use wire::v1::offer::operation::LaunchGroup;
use wire::v1::{ContainerInfo, ExecutorInfo, LinuxInfo, container_info};

use super::*;
use crate::logic::tables::Executor;

fn executor(kind: Option<Type>, uses: &str) -> ExecutorInfo {
    ExecutorInfo {
        r#type: kind.map(Into::into),
        executor_id: v1::ExecutorId { value: "x".to_owned() },
        framework_id: Some(v1::FrameworkId { value: "f".to_owned() }),
        command: (kind != Some(Type::Default)).then(|| command(Some("./run"))),
        resources: of(uses).to_wire(),
        ..Default::default()
    }
}

/// A state in which executor `x` runs with `cpus:0.1`.
fn with_executor() -> State {
    let mut state = state();
    let resources = of("cpus:0.1").allocated_to(Some(&Role::star()));
    let key = crate::logic::ExecutorKey::new(&"f".into(), &"a".into(), "x");
    state.add_executor(key, Executor::new(executor(None, "cpus:0.1"), resources));
    state
}

fn linux(share_cgroups: bool) -> Option<ContainerInfo> {
    let linux_info = Some(LinuxInfo { share_cgroups: Some(share_cgroups), ..Default::default() });
    let mut container = ContainerInfo { linux_info, ..Default::default() };
    container.set_type(container_info::Type::Mesos);
    Some(container)
}

fn result(name: &str, valid: Result<(Vec<Resources>, LaunchExecutor), String>) -> String {
    match valid {
        Ok((tasks, executor)) => {
            let tasks: Vec<String> = tasks.iter().map(|uses| uses.allocated_to(None).to_string()).collect();
            let new = if executor.is_new { "new" } else { "running" };
            let uses = executor.resources.allocated_to(None).to_string();
            let uses = if uses.is_empty() { "nothing" } else { &uses };
            format!("{name}: fine, {} in a {new} executor with {uses}\n", tasks.join(" and "))
        }
        Err(why) => format!("{name}: {why}\n"),
    }
}

#[test]
fn task_executors_are_validated() {
    type Change = fn(&mut ExecutorInfo);
    let changes: &[(&str, Change)] = &[
        ("nothing changed", |_| {}),
        ("custom", |x| x.set_type(Type::Custom)),
        ("default", |x| *x = executor(Some(Type::Default), "cpus:1")),
        ("slash", |x| x.executor_id.value = "a/b".to_owned()),
        ("no command", |x| x.command = None),
        ("another framework", |x| x.framework_id = Some(v1::FrameworkId { value: "g".to_owned() })),
        ("grace below 0", |x| x.shutdown_grace_period = nanos(-1)),
        ("no resources", |x| x.resources.clear()),
        ("too many cpus", |x| x.resources = of("cpus:4").to_wire()),
        ("the port of the task", |x| x.resources = of("ports:[31000-31000]").to_wire()),
        ("half a gpu", |x| x.resources = vec![scalar("gpus", 0.5)]),
        ("cgroups of others", |x| x.container = linux(true)),
    ];
    let validate = |state: &State, change: Change| {
        let mut info = valid();
        info.command = None;
        info.resources = of("cpus:1;ports:[31000-31000]").to_wire();
        change(info.executor.insert(executor(None, "cpus:0.1")));
        let offer = &offer("cpus:4;gpus:4;ports:[31000-31009]");
        let valid = task(LaunchContext { state, framework: &framework(), agent: &agent(""), offer }, &info);
        valid.map(|(resources, executor)| (vec![resources], executor.unwrap()))
    };
    let new = state();
    let got: String = changes.iter().map(|(name, change)| result(name, validate(&new, *change))).collect();
    expect![[r#"
        nothing changed: fine, cpus:1; ports:[31000-31000] in a new executor with cpus:0.1
        custom: fine, cpus:1; ports:[31000-31000] in a new executor with cpus:0.1
        default: 'ExecutorInfo.type' must be 'CUSTOM'
        slash: 'a/b' contains invalid characters
        no command: 'ExecutorInfo.command' must be set
        another framework: ExecutorInfo has an invalid FrameworkID (Actual: g vs Expected: f)
        grace below 0: ExecutorInfo's 'shutdown_grace_period' must be non-negative
        no resources: fine, cpus:1; ports:[31000-31000] in a new executor with nothing
        too many cpus: Total resources cpus(allocated: *):5; ports(allocated: *):[31000-31000] required by task and its executor is more than available ports(allocated: *):[31000-31009]; cpus(allocated: *):4; gpus(allocated: *):4
        the port of the task: There are overlapping resources in the task resources and/or executor resources: ports(allocated: *):[31000-31000]
        half a gpu: The 'gpus' resource must be an unsigned integer
        cgroups of others: The 'share_cgroups' field cannot be set to 'true' on executor containers
    "#]]
    .assert_eq(&got);
    let running = with_executor();
    let changes: &[(&str, Change)] = &[
        ("nothing changed", |_| {}),
        ("other labels", |x| x.labels = Some(Default::default())),
        ("another name", |x| x.name = Some("y".to_owned())),
        ("more resources", |x| x.resources = of("cpus:0.2").to_wire()),
    ];
    let got: String =
        changes.iter().map(|(name, change)| result(name, validate(&running, *change))).collect();
    expect![[r#"
        nothing changed: fine, cpus:1; ports:[31000-31000] in a running executor with cpus:0.1
        other labels: fine, cpus:1; ports:[31000-31000] in a running executor with cpus:0.1
        another name: ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID: its 'name' differs
        more resources: ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID: its 'resources' differs
    "#]]
    .assert_eq(&got);
}

#[test]
fn task_groups_are_validated() {
    type Change = fn(&mut LaunchGroup);
    const USES: &str = "cpus:0.1;mem:32;disk:1";
    let changes: &[(&str, Change)] = &[
        ("nothing changed", |_| {}),
        ("custom", |g| g.executor = executor(Some(Type::Custom), USES)),
        ("no type", |g| g.executor = executor(None, USES)),
        ("unknown type", |g| g.executor = executor(Some(Type::Unknown), USES)),
        ("a command", |g| g.executor.command = Some(command(None))),
        ("docker executor", |g| {
            let mut container = ContainerInfo::default();
            container.set_type(container_info::Type::Docker);
            container.docker = Some(Default::default());
            g.executor.container = Some(container);
        }),
        ("no framework", |g| g.executor.framework_id = None),
        ("no resources", |g| g.executor.resources.clear()),
        ("little cpus", |g| g.executor.resources = of("cpus:0.005;mem:32;disk:1").to_wire()),
        ("little memory", |g| g.executor.resources = of("cpus:0.1;mem:16;disk:1").to_wire()),
        ("no disk", |g| g.executor.resources = of("cpus:0.1;mem:32").to_wire()),
        ("a task without resources", |g| g.task_group.tasks[1].resources.clear()),
        ("the same id twice", |g| g.task_group.tasks[1].task_id.value = "t1".to_owned()),
        ("another executor", |g| {
            g.task_group.tasks[1].executor = Some(executor(Some(Type::Default), "cpus:2"));
        }),
        ("too much", |g| g.task_group.tasks[1].resources = of("cpus:4").to_wire()),
        ("limits", |g| {
            g.task_group.tasks[0].limits.insert("cpus".to_owned(), v1::value::Scalar { value: 2.0 });
        }),
        ("one with own cgroups", |g| g.task_group.tasks[0].container = linux(false)),
        ("all with own cgroups and limits", |g| {
            for task in &mut g.task_group.tasks {
                task.container = linux(false);
                task.limits.insert("cpus".to_owned(), v1::value::Scalar { value: 2.0 });
            }
        }),
    ];
    let mut got = String::new();
    for (name, change) in changes {
        let task = |id: &str| TaskInfo { task_id: v1::TaskId { value: id.to_owned() }, ..valid() };
        let mut launch = LaunchGroup {
            executor: executor(Some(Type::Default), USES),
            task_group: v1::TaskGroupInfo { tasks: vec![task("t1"), task("t2")] },
        };
        change(&mut launch);
        let agent = agent("TASK_RESOURCE_LIMITS");
        got += &result(
            name,
            with_context(&agent, &offer("cpus:4;mem:1024;disk:9"), |context| group(context, &launch)),
        );
    }
    expect![[r#"
        nothing changed: fine, cpus:1; mem:64 and cpus:1; mem:64 in a new executor with cpus:0.1; mem:32; disk:1
        custom: fine, cpus:1; mem:64 and cpus:1; mem:64 in a new executor with cpus:0.1; mem:32; disk:1
        no type: 'ExecutorInfo.type' must be set
        unknown type: Unknown executor type
        a command: 'ExecutorInfo.command' must not be set for 'DEFAULT' executor
        docker executor: 'ExecutorInfo.container.type' must be 'MESOS' for 'DEFAULT' executor
        no framework: 'ExecutorInfo.framework_id' must be set
        no resources: Executor 'x' uses less CPUs (None) than the minimum required (0.01)
        little cpus: Executor 'x' uses less CPUs (0.005) than the minimum required (0.01)
        little memory: Executor 'x' uses less memory (16MB) than the minimum required (32MB)
        no disk: Executor 'x' uses no disk
        a task without resources: Task 't2' is invalid: Task uses no resources
        the same id twice: Task 't1' is invalid: Task has duplicate ID in its group
        another executor: The `ExecutorInfo` of task 't2' is different from executor 'x'
        too much: Total resources cpus(allocated: *):5.1; mem(allocated: *):96; disk(allocated: *):1 required by task group and its executor are more than available cpus(allocated: *):4; mem(allocated: *):1024; disk(allocated: *):9
        limits: Task 't1' is invalid: Resource limits may only be set for tasks within a task group when the 'share_cgroups' field is set to 'false'.
        one with own cgroups: If set, the value of 'share_cgroups' must be the same for all tasks in each task group and under a single executor
        all with own cgroups and limits: fine, cpus:1; mem:64 and cpus:1; mem:64 in a new executor with cpus:0.1; mem:32; disk:1
    "#]]
    .assert_eq(&got);
}

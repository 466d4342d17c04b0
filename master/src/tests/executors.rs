//! Executors that frameworks bring: launches, messages and ends, and how offers and pages show them.

use wire::link::from_master::Body;
use wire::link::{self, from_agent};
use wire::media::ContentType;
use wire::v1;
use wire::v1::TaskState;
use wire::v1::executor_info::Type as ExecutorType;
use wire::v1::offer::operation;
use wire::v1::scheduler::call::{self, Type};
use wire::v1::scheduler::{Call, event};

use super::agent::{self, Agent};
use super::client::{eventually, get, post_json};
use super::scheduler::{self, Scheduler, part, task};
use super::{config, start};

fn executor(scheduler: &Scheduler, kind: ExecutorType, resources: Vec<v1::Resource>) -> v1::ExecutorInfo {
    let command = v1::CommandInfo { value: Some("./executor".to_owned()), ..Default::default() };
    v1::ExecutorInfo {
        r#type: Some(kind.into()),
        executor_id: v1::ExecutorId { value: "E".to_owned() },
        framework_id: scheduler.framework.clone(),
        command: (kind == ExecutorType::Custom).then_some(command),
        resources,
        ..Default::default()
    }
}

/// The launch of one task among those for an executor.
fn launch(run: &link::RunTasks, index: usize) -> link::RunTask {
    link::RunTask {
        framework: run.framework.clone(),
        task: Some(run.tasks[index].clone()),
        launch_id: run.launch_ids[index].clone(),
    }
}

/// Launches two tasks into one executor, and revives offers after each launch.
async fn launch_two(agent: &mut Agent, scheduler: &mut Scheduler) -> Vec<link::RunTask> {
    let mut launches = Vec::new();
    for (id, running) in [("T1", &[][..]), ("T2", &["E"][..])] {
        let offer = scheduler.offers().await.remove(0);
        let listed: Vec<_> = offer.executor_ids.iter().map(|executor| executor.value.as_str()).collect();
        assert_eq!(listed, running);
        let resources = vec![part(&offer, "cpus", 0.5), part(&offer, "mem", 64.0)];
        let mut task = task(id, &offer, vec![part(&offer, "cpus", 1.0)]);
        (task.command, task.executor) = (None, Some(executor(scheduler, ExecutorType::Custom, resources)));
        scheduler.launch(&offer, task).await;
        let run = agent.run_tasks().await;
        assert_eq!((run.new_executor, run.group, run.tasks.len()), (running.is_empty(), false, 1));
        launches.push(launch(&run, 0));
        scheduler.accepted(Type::Revive, Call::default()).await;
    }
    assert_ne!(launches[0].launch_id, launches[1].launch_id);
    launches
}

#[tokio::test]
async fn endpoints_and_offers_list_custom_executors() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    launch_two(&mut agent, &mut scheduler).await;
    let slaves = get(to, "/slaves").await.json();
    assert_eq!(slaves["slaves"][0]["used_resources"]["cpus"], 2.5);
    let state = get(to, "/state").await.json();
    let framework = &state["frameworks"][0];
    assert_eq!(framework["tasks"][0]["executor_id"], "E");
    assert_eq!(framework["executors"][0]["executor_id"], "E");
    assert_eq!(framework["executors"][0]["resources"]["cpus"], 0.5);
    let answer = post_json(to, "/api/v1", r#"{"type":"GET_EXECUTORS"}"#).await.json();
    let listed = &answer["get_executors"]["executors"][0];
    assert_eq!(listed["executor_info"]["executor_id"]["value"], "E");
    assert_eq!(listed["agent_id"]["value"], agent.id.as_str());
    master.stop().await.unwrap();
}

#[tokio::test]
async fn custom_executor_gets_messages_and_exits() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let launches = launch_two(&mut agent, &mut scheduler).await;
    scheduler.offers().await;
    // So that no offers come between the events below.
    scheduler.accepted(Type::Suppress, Call::default()).await;

    let agent_id = v1::AgentId { value: agent.id.clone() };
    let executor_id = v1::ExecutorId { value: "E".to_owned() };
    let data = bytes::Bytes::from_static(b"\0hello");
    let message =
        call::Message { agent_id: agent_id.clone(), executor_id: executor_id.clone(), data: data.clone() };
    scheduler.accepted(Type::Message, Call { message: Some(message), ..Default::default() }).await;
    let pick = |body| if let Body::ExecutorMessage(message) = body { Some(message) } else { None };
    let message = agent.wait_for(pick).await;
    assert_eq!((message.executor_id.as_str(), &message.data), ("E", &data));
    agent.send(from_agent::Body::ExecutorMessage(message)).await;
    let message = scheduler.next(event::Type::Message).await.message.unwrap();
    assert_eq!((&message.agent_id, message.data), (&agent_id, data));

    let shutdown = call::Shutdown { executor_id: executor_id.clone(), agent_id };
    scheduler.accepted(Type::Shutdown, Call { shutdown: Some(shutdown), ..Default::default() }).await;
    let pick = |body| if let Body::ShutdownExecutor(message) = body { Some(message) } else { None };
    let framework_id = agent.wait_for(pick).await.framework_id;
    for (launch, uuid) in launches.iter().zip([[1; 16], [2; 16]]) {
        agent.status(launch, TaskState::TaskKilled, uuid).await;
        assert_eq!(scheduler.update().await.state(), TaskState::TaskKilled);
    }
    let ended = link::ExecutorEnded { framework_id, executor_id: "E".to_owned(), status: Some(9) };
    agent.send(from_agent::Body::ExecutorEnded(ended)).await;
    let failure = scheduler.next(event::Type::Failure).await.failure.unwrap();
    assert_eq!((failure.executor_id, failure.status), (Some(executor_id), Some(9)));

    eventually(to, "/slaves", |page| page["slaves"][0]["used_resources"]["cpus"] == 0.0).await;
    let metrics = get(to, "/metrics/snapshot").await.json();
    for name in [
        "messages_framework_to_executor",
        "valid_framework_to_executor_messages",
        "messages_executor_to_framework",
        "valid_executor_to_framework_messages",
        "messages_exited_executor",
    ] {
        assert_eq!(metrics[format!("master/{name}")], 1.0, "{name}");
    }
    master.stop().await.unwrap();
}

#[tokio::test]
async fn task_group_is_sent_in_one_message() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Protobuf, scheduler::info(&[])).await;
    let offer = scheduler.offers().await.remove(0);
    let scalars = |cpus, mem, disk| {
        vec![part(&offer, "cpus", cpus), part(&offer, "mem", mem), part(&offer, "disk", disk)]
    };
    let executor = executor(&scheduler, ExecutorType::Default, scalars(0.1, 32.0, 32.0));
    let tasks = ["web", "log"].map(|id| task(id, &offer, scalars(1.0, 64.0, 10.0)));
    let task_group = v1::TaskGroupInfo { tasks: tasks.into() };
    let mut call = scheduler::accept(&offer, Vec::new());
    call.accept.as_mut().unwrap().operations = vec![v1::offer::Operation {
        r#type: Some(operation::Type::LaunchGroup.into()),
        launch_group: Some(operation::LaunchGroup { executor, task_group }),
        ..Default::default()
    }];
    scheduler.accepted(Type::Accept, call).await;
    let run = agent.run_tasks().await;
    assert_eq!((run.new_executor, run.group, run.tasks.len()), (true, true, 2));

    let (web, log) = (launch(&run, 0), launch(&run, 1));
    agent.status(&log, TaskState::TaskRunning, [1; 16]).await;
    let status = scheduler.update().await;
    assert_eq!((status.task_id.value.as_str(), status.state()), ("log", TaskState::TaskRunning));
    let kill = call::Kill { task_id: v1::TaskId { value: "web".to_owned() }, ..Default::default() };
    scheduler.accepted(Type::Kill, Call { kill: Some(kill), ..Default::default() }).await;
    let pick = |body| if let Body::KillTask(kill) = body { Some(kill) } else { None };
    assert_eq!(agent.wait_for(pick).await.launch_id, web.launch_id);
    master.stop().await.unwrap();
}

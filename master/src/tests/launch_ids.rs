//! A task id is used again while the end of its earlier launch is still on its way.

use wire::link;
use wire::link::from_master::Body;
use wire::media::ContentType;
use wire::v1;
use wire::v1::TaskState;

use super::agent::{self, Agent};
use super::scheduler::{self, Scheduler, part, task};
use super::{config, start};

/// The task of a launch as its agent reports it: ended, and the end not acknowledged.
fn ended(run: &link::RunTask, uuid: [u8; 16]) -> v1::Task {
    let (framework, task) = (run.framework.clone().unwrap(), run.task.clone().unwrap());
    let state = TaskState::TaskFinished.into();
    let status = v1::TaskStatus {
        task_id: task.task_id.clone(),
        state,
        uuid: Some(uuid.to_vec().into()),
        timestamp: Some(1_700_000_000.5),
        ..Default::default()
    };
    v1::Task {
        name: task.name,
        task_id: task.task_id,
        framework_id: framework.id.unwrap(),
        agent_id: task.agent_id,
        state,
        resources: task.resources,
        statuses: vec![status],
        status_update_state: Some(state),
        status_update_uuid: Some(uuid.to_vec().into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn terminal_update_of_an_earlier_launch_does_not_affect_the_next() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let offer = scheduler.offers().await.remove(0);
    scheduler.launch(&offer, task("T", &offer, vec![part(&offer, "cpus", 1.0)])).await;
    let first = agent.run_task().await;
    agent.status(&first, TaskState::TaskFinished, [1; 16]).await;
    let status = scheduler.update().await;
    scheduler.acknowledge(&status).await;

    // The link breaks before the acknowledgement arrives, so the agent reports the task and repeats its end.
    let hello = link::Reregister {
        tasks: vec![ended(&first, [1; 16])],
        launch_ids: vec![first.launch_id.clone()],
        frameworks: first.framework.clone().into_iter().collect(),
        ..agent::reregister("a1", &agent.id)
    };
    let mut agent = Agent::registered(to, hello).await;
    let offer = scheduler.offers().await.remove(0);
    scheduler.launch(&offer, task("T", &offer, vec![part(&offer, "cpus", 1.0)])).await;
    let pick = |body| if let Body::RunTask(run) = body { Some(*run) } else { None };
    let second = agent.wait_for(pick).await;
    assert_ne!(second.launch_id, first.launch_id);

    agent.status(&first, TaskState::TaskFinished, [1; 16]).await;
    let pick = |body| if let Body::Acknowledge(message) = body { Some(message) } else { None };
    let acknowledged = agent.wait_for(pick).await;
    assert_eq!((acknowledged.launch_id, &acknowledged.uuid[..]), (first.launch_id, &[1; 16][..]));
    agent.status(&second, TaskState::TaskRunning, [2; 16]).await;
    let status = scheduler.update().await;
    assert_eq!((status.state(), status.uuid.as_deref()), (TaskState::TaskRunning, Some(&[2; 16][..])));
    master.stop().await.unwrap();
}

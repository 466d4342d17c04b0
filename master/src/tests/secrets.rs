//! Secrets of tasks reach the agent, and no endpoint ever shows them.

use std::net::SocketAddr;

use http::Method;
use integration::canary::{self, leaks_in};
use wire::media::{self, ContentType};
use wire::v1;
use wire::v1::TaskState;
use wire::v1::master::event::Type as EventType;
use wire::v1::master::{Call, call};

use super::agent::{self, Agent};
use super::client::{self, get};
use super::scheduler::{self, Scheduler, part, task};
use super::watcher::Watcher;
use super::{config, start};

const PAGES: &[&str] = &[
    "/state",
    "/state-summary",
    "/slaves",
    "/frameworks",
    "/tasks",
    "/roles",
    "/flags",
    "/metrics",
    "/metrics/snapshot",
    "/files/debug",
];

/// A task with secrets in its environment, in that of its health check, and for pulling its image.
fn task_with_secrets(offer: &v1::Offer) -> v1::TaskInfo {
    let mut info = task("T", offer, vec![part(offer, "cpus", 1.0), part(offer, "mem", 128.0)]);
    let command = info.command.as_mut().unwrap();
    command.environment = Some(canary::environment());
    info.health_check = Some(v1::HealthCheck {
        r#type: Some(v1::health_check::Type::Command.into()),
        command: Some(command.clone()),
        ..Default::default()
    });
    info.container = Some(canary::container());
    info
}

/// Checks that no page and no operator call without parameters shows a secret, in JSON and in protobuf.
async fn assert_no_leak(to: SocketAddr, when: &str) {
    for page in PAGES {
        let answer = get(to, page).await;
        assert_eq!(answer.status, 200, "{page}");
        assert!(!leaks_in(&answer.body), "{page} {when}: {}", answer.text());
    }
    let mut answered = 0;
    let kinds = (1..200).filter_map(|number| call::Type::try_from(number).ok());
    for kind in kinds.filter(|kind| *kind != call::Type::Subscribe) {
        for media in [ContentType::Json, ContentType::Protobuf] {
            let body =
                media::encode_message(media, &Call { r#type: Some(kind.into()), ..Default::default() });
            let headers = [("content-type", media.content_type()), ("accept", media.content_type())];
            let answer = client::send(to, Method::POST, "/api/v1", &headers, body).await;
            answered += usize::from(answer.status == 200);
            assert!(!leaks_in(&answer.body), "{kind:?} {when} in {media:?}: {}", answer.text());
        }
    }
    assert!(answered >= 2 * 10, "{answered} calls were answered");
    for media in [ContentType::Json, ContentType::Protobuf] {
        let mut watcher = Watcher::open(to, media).await;
        let first = watcher.next(EventType::Subscribed).await;
        assert!(!leaks_in(&wire::proto::encode(&first)), "SUBSCRIBED {when}");
    }
}

#[tokio::test]
async fn no_route_exposes_secrets() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let mut watcher = Watcher::open(to, ContentType::Protobuf).await;
    watcher.next(EventType::Subscribed).await;
    let offers = scheduler.offers().await;
    scheduler.launch(&offers[0], task_with_secrets(&offers[0])).await;
    let run = agent.run_task().await;
    let sent = run.task.as_ref().unwrap();
    assert_eq!(sent.command.as_ref().unwrap().environment, Some(canary::environment()), "the agent needs it");
    let added = watcher.next(EventType::TaskAdded).await;
    assert!(!leaks_in(&wire::proto::encode(&added)), "TASK_ADDED");
    assert_no_leak(to, "before the start").await;
    for (state, uuid) in [(TaskState::TaskRunning, [1; 16]), (TaskState::TaskFinished, [2; 16])] {
        assert_no_leak(to, state.as_str_name()).await;
        agent.status(&run, state, uuid).await;
        let status = scheduler.update().await;
        scheduler.acknowledge(&status).await;
        agent.message().await.expect("an acknowledgement");
    }
    assert_no_leak(to, "after the end").await;
    master.stop().await.unwrap();
}

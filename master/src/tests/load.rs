//! Many readers of a large state must not block the event loop. `tools/bench/src/reads.rs` limits the delay that they cause.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use http::StatusCode;
use model::{Role, resources};
use wire::link;
use wire::media::ContentType;
use wire::v1;
use wire::v1::TaskState;
use wire::v1::scheduler::Call;
use wire::v1::scheduler::call::Type;

use super::agent::{self, Agent};
use super::client::get;
use super::scheduler::{self, Scheduler};
use super::{config, start};

const AGENTS: usize = 40;
const TASKS: usize = 200;

/// Agents that re-register with many tasks at a master that doesn't know them: the quickest way to a large state.
async fn start_agents(to: std::net::SocketAddr) -> Vec<Agent> {
    let framework =
        v1::FrameworkInfo { id: Some(v1::FrameworkId { value: "F".to_owned() }), ..scheduler::info(&[]) };
    let resources =
        resources::parse("cpus:0.01;mem:1", &Role::star()).unwrap().allocated_to(Some(&Role::star()));
    let mut agents = Vec::new();
    for n in 0..AGENTS {
        let id = format!("earlier-S{n}");
        let task = |t: usize| v1::Task {
            name: "one of many".to_owned(),
            task_id: v1::TaskId { value: format!("T{n}-{t}") },
            framework_id: framework.id.clone().unwrap(),
            agent_id: v1::AgentId { value: id.clone() },
            state: TaskState::TaskRunning.into(),
            resources: resources.to_wire(),
            ..Default::default()
        };
        let hello = link::Reregister {
            tasks: (0..TASKS).map(task).collect(),
            frameworks: vec![framework.clone()],
            ..agent::reregister(&format!("a{n}"), &id)
        };
        agents.push(Agent::registered(to, hello).await);
    }
    agents
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_state_reads_do_not_block_the_event_loop() {
    let master = start(config()).await;
    let to = master.address();
    let _agents = start_agents(to).await;
    let page = get(to, "/state").await;
    assert_eq!(page.json()["frameworks"][0]["tasks"].as_array().unwrap().len(), AGENTS * TASKS);

    let done = Arc::new(AtomicBool::new(false));
    let pages = Arc::new(AtomicUsize::new(0));
    let readers: Vec<_> = (0..6)
        .map(|_| {
            let (done, pages) = (done.clone(), pages.clone());
            tokio::spawn(async move {
                while !done.load(Ordering::Relaxed) {
                    assert_eq!(get(to, "/state").await.status, StatusCode::OK);
                    pages.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    while pages.load(Ordering::Relaxed) < 12 {
        scheduler.accepted(Type::Suppress, Call::default()).await;
    }
    done.store(true, Ordering::Relaxed);
    for reader in readers {
        reader.await.unwrap();
    }
    master.stop().await.unwrap();
}

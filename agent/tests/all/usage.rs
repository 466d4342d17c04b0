//! Resource usage of containers, some of which are slow to respond.

use std::sync::Arc;

use tokio::sync::Barrier;

use crate::common::{framework, get, task};
use crate::fake::TestAgent;

/// Each keeper responds only after all have been asked, so the agent must ask them concurrently.
#[tokio::test]
async fn container_usage_is_queried_in_parallel() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    let names = ["a", "b", "c"];
    for (n, name) in names.iter().enumerate() {
        set.master.run(&framework("F", true), task(name, "sleep 9")).await;
        set.fake.start(n).await;
        for _ in ["TASK_STARTING", "TASK_RUNNING"] {
            set.master.status().await;
        }
    }
    *set.fake.statistics.lock().unwrap() =
        Some(runtime::Statistics { memory_current_bytes: Some(7), ..Default::default() });
    *set.fake.together.lock().unwrap() = Some(Arc::new(Barrier::new(names.len())));
    for page in ["/containers", "/monitor/statistics", "/metrics"] {
        let response = tokio::time::timeout(testkit::timeout_secs(60), get(agent.address(), page));
        let answer = response.await.unwrap_or_else(|_| panic!("{page}: one is asked after the other"));
        if page == "/metrics" {
            assert!(answer.text().contains("mesos_"), "{}", answer.text());
            continue;
        }
        let reported = answer.json();
        let reported: Vec<_> =
            reported.as_array().unwrap().iter().map(|entry| &entry["executor_id"]).collect();
        assert_eq!(reported, names, "{page}: in the order of the tasks");
    }
}

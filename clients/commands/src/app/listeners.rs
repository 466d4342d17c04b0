//! Asks an instance's agent whether a server listens on the app's ports, for `tepui app explain`.

use std::time::Duration;

use client::{Marathon, decoration, escape};
use model::overview::{ContainerNetwork, ExpectedPorts, NetworkTest};
use sdk::explanation::Explanation;

use crate::task::find_running;

/// Timeout for master and agent; then the ports aren't mentioned.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The agent tests no more ports in one request.
const MAX_PORTS: usize = 100;

/// The failed tests of an instance's ports. Empty if they can't be made, such as without the permission.
pub async fn find_closed(marathon: &Marathon, expected: &ExpectedPorts) -> Vec<NetworkTest> {
    let tested = tokio::time::timeout(TIMEOUT, test(marathon, expected)).await;
    let mut tests = tested.ok().and_then(decoration).unwrap_or_default().tests;
    tests.retain(|test| test.state == "failed");
    tests
}

/// Asks the agent that runs `expected.task` to probe the expected ports in the task's container.
async fn test(marathon: &Marathon, expected: &ExpectedPorts) -> anyhow::Result<ContainerNetwork> {
    let task = find_running(&marathon.registration(None).await?.master, &expected.task).await?;
    let ports: Vec<String> = expected.ports.iter().take(MAX_PORTS).map(u16::to_string).collect();
    let container = escape(&task.container.value);
    Ok(task.agent.get(&format!("/network?container_id={container}&ports={}", ports.join(","))).await?)
}

/// Adds closed ports to an explanation. The first becomes its headline if the app has no other problem.
pub fn explain(mut explained: Explanation, closed: &[NetworkTest], has_other_problem: bool) -> Explanation {
    for (index, test) in closed.iter().enumerate() {
        if index == 0 && !has_other_problem {
            explained.headline = format!("runs, but {}", test.details);
        } else {
            explained = explained.with_remedy(format!("In a running instance, {}.", test.details));
        }
        explained = explained.with_remedy(format!("{}.", test.remedy));
    }
    explained
}

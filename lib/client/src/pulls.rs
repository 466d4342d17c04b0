//! Progress of the image pulls that tasks wait for, from an agent's `/containerizer/debug`.

use super::{AgentClient, Master, escape};
use crate::error::Result;
use crate::text::visible;

api::responses! {
    struct PendingOperations { pending: Vec<Operation> }
    struct Operation { operation: String, args: PullArguments }
    struct PullArguments {
        task_id: String,
        image: String,
        bytes: String,
        total_bytes: String,
    }
}

#[derive(PartialEq, Eq, Debug)]
pub struct ImagePull {
    pub image: String,
    /// Bytes downloaded so far.
    pub done: u64,
    /// Total bytes to download; never 0.
    pub total: u64,
}

impl PendingOperations {
    /// The pull that a task waits for. None before the agent knows the size of the image.
    pub fn pull_of(&self, task: &str) -> Option<ImagePull> {
        let pull = &self
            .pending
            .iter()
            .find(|pending| pending.operation == "pull" && pending.args.task_id == task)?
            .args;
        let total = pull.total_bytes.parse::<u64>().ok().filter(|total| *total > 0)?;
        Some(ImagePull { image: visible(&pull.image), done: pull.bytes.parse().ok()?, total })
    }
}

impl AgentClient {
    pub async fn pending_operations(&self) -> Result<PendingOperations> {
        self.get("/containerizer/debug").await
    }
}

impl Master {
    pub async fn pending_operations(&self, agent: &str) -> Result<PendingOperations> {
        self.get(&format!("/agent/{}/containerizer/debug", escape(agent))).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_pull_of_a_task_is_found() {
        let pull = |task: &str, bytes: &str, total: &str| {
            let args = json!({"task_id": task, "image": "al\npine", "bytes": bytes, "total_bytes": total});
            json!({"operation": "pull", "args": args})
        };
        let answer = json!({"pending": [
            {"operation": "other", "args": {"task_id": "t"}},
            pull("other", "1", "2"),
            pull("t", "3", "40"),
            pull("young", "0", "0"),
        ]});
        let pull_of = |answer, task| crate::view::<PendingOperations>(answer).pull_of(task);
        let found = ImagePull { image: "al\\npine".to_owned(), done: 3, total: 40 };
        assert_eq!(pull_of(&answer, "t"), Some(found));
        for none in ["young", "nobody"] {
            assert_eq!(pull_of(&answer, none), None);
        }
        assert_eq!(PendingOperations::default().pull_of("t"), None);
    }
}

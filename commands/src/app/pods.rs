//! Pods, whose instances have several containers. Marathon shows them to this command in the form of apps, with the
//! field `pod`.

use api::InstanceId;

/// The executor of a task. Mesos: the executor of a command task has the task's id.
pub fn executor_of(task: &str) -> String {
    match InstanceId::read_task_id(task) {
        Some((instance, Some(_))) => instance.executor_id(),
        _ => task.to_owned(),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn containers_of_a_pod_share_an_executor() {
        let uuid = "2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58";
        let command = format!("shop_web.{uuid}");
        assert_eq!(executor_of(&command), command);
        assert_eq!(executor_of(&format!("shop_web.instance-{uuid}.a")), format!("instance-shop_web.{uuid}"));
    }
}

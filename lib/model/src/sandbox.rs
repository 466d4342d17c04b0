//! Virtual paths of sandboxes, under which agents serve the files of tasks.

/// The ids of executors that run the containers of Marathon's pods begin like this.
const POD_EXECUTOR: &str = "instance-";

/// The path of a task's sandbox, in the latest run of its executor. Mesos: a command task's executor has the task's id,
/// and other executors share their sandbox with their tasks, but each task of a pod has a directory in it.
pub fn sandbox_path(framework: &str, executor: &str, task: &str) -> String {
    let run = format!("/frameworks/{framework}/executors/{executor}/runs/latest");
    let has_dir = executor != task && executor.starts_with(POD_EXECUTOR);
    if has_dir { format!("{run}/tasks/{task}") } else { run }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tasks_of_pods_have_directories_in_the_sandbox_of_their_executor() {
        for (executor, task, path) in [
            ("web.1", "web.1", "/frameworks/F/executors/web.1/runs/latest"),
            ("custom", "t", "/frameworks/F/executors/custom/runs/latest"),
            (
                "instance-web.1",
                "web.instance-1.a",
                "/frameworks/F/executors/instance-web.1/runs/latest/tasks/web.instance-1.a",
            ),
        ] {
            assert_eq!(sandbox_path("F", executor, task), path);
        }
    }
}

//! Sandboxes: the virtual paths under which agents serve them, and the files with a task's output.

use std::time::Duration;

/// The longest time for which `/files/wait` holds a request. A client learns of revoked rights only with its next one.
pub const MAX_WAIT: Duration = Duration::from_secs(5);

/// The ids of executors that run the containers of Marathon's pods begin like this.
const POD_EXECUTOR: &str = "instance-";

/// The path of a task's sandbox, in the latest run of its executor. Mesos: a command task's executor has the task's id,
/// and other executors share their sandbox with their tasks, but each task of a pod has a directory in it.
pub fn sandbox_path(framework: &str, executor: &str, task: &str) -> String {
    let run = format!("/frameworks/{framework}/executors/{executor}/runs/latest");
    let has_dir = executor != task && executor.starts_with(POD_EXECUTOR);
    if has_dir { format!("{run}/tasks/{task}") } else { run }
}

/// The file in a sandbox in which the keeper records when output was written.
pub const OUTPUT_TIMES: &str = ".output_times";
/// The files with a task's output.
pub const FILES: [&str; 2] = ["stdout", "stderr"];

/// The response of `/files/wait`.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Waited {
    /// Whether a file has another size than the client knows.
    pub changed: bool,
}

/// The parameters of `/files/wait` after the path: the known sizes of those [`FILES`] that the client follows.
pub fn wait_query(sizes: [Option<u64>; 2]) -> String {
    FILES.iter().zip(sizes).filter_map(|(file, size)| Some(format!("&{file}={}", size?))).collect()
}

/// A line of [`OUTPUT_TIMES`]: output from an offset on was written at this time, or less than a second later.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mark {
    /// Milliseconds since 1970.
    pub millis: i64,
    /// Position in the file, in bytes.
    pub offset: u64,
    /// Index in [`FILES`].
    pub file: usize,
}

impl Mark {
    /// Parses a line. None if it is damaged, for example by a full disk.
    pub fn parse(line: &str) -> Option<Mark> {
        let mut words = line.split(' ');
        let (millis, offset) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let file = words.next()?;
        Some(Mark { millis, offset, file: FILES.iter().position(|name| *name == file)? })
    }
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

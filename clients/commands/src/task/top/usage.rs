//! Computes the resource usage of tasks from the statistics of master and agents. Pure.

use std::collections::BTreeMap;

use client::{Agent, ExecutorUsage, Task};
use command_line::print::{TextTable, bytes, plain};
use serde_json::{Value, json};

use super::super::names::names;

/// Resource usage of a task up to some time.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Sample {
    /// The time, in seconds.
    at: f64,
    /// Processor time used so far, in seconds.
    cpu: f64,
    memory: u64,
    limit: Option<u64>,
    disk: Option<u64>,
    processes: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct TaskName {
    framework: String,
    id: String,
}

#[derive(Clone, PartialEq, Debug)]
struct RunningTask {
    /// The name that its framework gave it.
    name: String,
    /// The name in tables.
    shown: String,
    agent: String,
}

/// All running tasks at one time.
#[derive(Default, Debug)]
pub(super) struct Snapshot {
    tasks: BTreeMap<TaskName, RunningTask>,
    samples: BTreeMap<TaskName, Sample>,
    agents: usize,
    /// Used and total resources of the cluster: processors, and memory in MB.
    given: [(f64, f64); 2],
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Usage {
    task: TaskName,
    about: RunningTask,
    /// Number of processors in use; none in the first snapshot.
    cpus: Option<f64>,
    memory: u64,
    limit: Option<u64>,
    disk: Option<u64>,
    processes: Option<u64>,
}

impl Snapshot {
    /// Reads the master's `/tasks` and `/slaves`, and the agents' `/monitor/statistics`.
    pub(super) fn new(tasks: &[Task], agents: &[Agent], statistics: &[ExecutorUsage]) -> Snapshot {
        let running: Vec<&Task> = tasks.iter().filter(|task| !task.is_terminal()).collect();
        let by_name = running.iter().zip(names(&running)).map(|(task, shown)| {
            let name = TaskName { framework: task.framework_id.clone(), id: task.id.clone() };
            (name, RunningTask { name: task.name.clone(), shown, agent: task.slave_id.clone() })
        });
        let allocation = |name: &str| -> (f64, f64) {
            let used = agents.iter().filter_map(|agent| agent.used_resources.scalar(name)).sum();
            (used, agents.iter().filter_map(|agent| agent.resources.scalar(name)).sum())
        };
        Snapshot {
            tasks: by_name.collect(),
            samples: statistics.iter().filter_map(sample).collect(),
            agents: agents.len(),
            given: ["cpus", "mem"].map(allocation),
        }
    }

    pub(super) fn summary(&self) -> String {
        let [cpus, mem] = self.given.map(|(used, total)| format!("{} of {}", plain(used), plain(total)));
        let (agents, tasks) = (self.agents, self.tasks.len());
        format!("agents: {agents}  tasks: {tasks}  allocated: {cpus} CPUs, {mem} MiB")
    }

    /// The usage of each task since an earlier snapshot, the busiest first.
    pub(super) fn usages(&self, earlier: &Snapshot) -> Vec<Usage> {
        let usage = |(task, about): (&TaskName, &RunningTask)| {
            let now = self.samples.get(task)?;
            let cpus = earlier.samples.get(task).and_then(|earlier| {
                let time = now.at - earlier.at;
                (time > 0.0).then(|| ((now.cpu - earlier.cpu) / time).max(0.0))
            });
            let Sample { memory, limit, disk, processes, .. } = *now;
            Some(Usage { task: task.clone(), about: about.clone(), cpus, memory, limit, disk, processes })
        };
        let mut usages: Vec<Usage> = self.tasks.iter().filter_map(usage).collect();
        let busy = |usage: &Usage| usage.cpus.unwrap_or_default();
        usages.sort_by(|a, b| busy(b).total_cmp(&busy(a)).then(b.memory.cmp(&a.memory)));
        usages
    }
}

fn sample(executor: &ExecutorUsage) -> Option<(TaskName, Sample)> {
    let task = TaskName { framework: executor.framework_id.clone(), id: executor.source.clone() };
    let figures = &executor.statistics;
    let cpu = figures.cpus_user_time_secs? + figures.cpus_system_time_secs;
    let memory = figures.mem_rss_bytes.or(figures.mem_total_bytes).unwrap_or_default();
    let sample = Sample {
        at: figures.timestamp?,
        cpu,
        memory,
        limit: figures.mem_limit_bytes,
        disk: executor.tepui_disk_bytes,
        processes: executor.tepui_processes,
    };
    Some((task, sample))
}

pub(super) fn table(usages: &[Usage]) -> TextTable {
    let mut table = TextTable::new(&["ID", "NAME", "CPU", "MEMORY", "LIMIT", "AGENT", "DISK", "PIDS"]);
    for usage in usages {
        table.row([
            usage.task.id.clone(),
            usage.about.shown.clone(),
            usage.cpus.map_or_else(|| "-".to_owned(), |cpus| format!("{:.1} %", cpus * 100.0)),
            bytes(usage.memory),
            usage.limit.map_or_else(|| "-".to_owned(), bytes),
            usage.about.agent.clone(),
            usage.disk.map_or_else(|| "-".to_owned(), bytes),
            usage.processes.map_or_else(|| "-".to_owned(), |count| count.to_string()),
        ]);
    }
    table
}

pub(super) fn json(usages: &[Usage]) -> Value {
    let task = |usage: &Usage| {
        json!({
            "id": usage.task.id,
            "name": usage.about.name,
            "framework_id": usage.task.framework,
            "agent_id": usage.about.agent,
            "cpus": usage.cpus,
            "mem_bytes": usage.memory,
            "mem_limit_bytes": usage.limit,
            "disk_bytes": usage.disk,
            "processes": usage.processes,
        })
    };
    json!({ "tasks": usages.iter().map(task).collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests {
    use client::view;

    use super::*;

    fn snapshot(at: f64, cpu: [f64; 2]) -> Snapshot {
        let task = |id: &str, state: &str| json!({"framework_id": "F", "id": id, "name": "n", "slave_id": "S", "state": state});
        let tasks =
            [("a", "TASK_RUNNING"), ("b", "TASK_RUNNING"), ("c", "TASK_FAILED"), ("d", "TASK_STAGING")];
        let tasks = tasks.map(|(id, state)| view::<Task>(&task(id, state)));
        let used = |id: &str, cpu: f64| {
            let figures = json!({
                "timestamp": at, "cpus_user_time_secs": cpu, "cpus_system_time_secs": 0.5,
                "mem_rss_bytes": 1_500_000, "mem_limit_bytes": 33_554_432,
            });
            json!({"framework_id": "F", "source": id, "statistics": figures})
        };
        let agent =
            json!({"resources": {"cpus": 4.0, "mem": 1024.0}, "used_resources": {"cpus": 0.2, "mem": 64}});
        let measured = ExecutorUsage {
            tepui_disk_bytes: Some(5 << 20),
            tepui_processes: Some(7),
            ..view(&used("b", cpu[1]))
        };
        Snapshot::new(&tasks, &[view(&agent)], &[view(&used("a", cpu[0])), measured])
    }

    #[test]
    fn the_busiest_task_comes_first() {
        let (before, now) = (snapshot(10.0, [1.0, 1.0]), snapshot(12.0, [1.0, 4.0]));
        assert_eq!(now.summary(), "agents: 1  tasks: 3  allocated: 0.2 of 4 CPUs, 64 of 1024 MiB");
        let shown = table(&now.usages(&before)).text(usize::MAX);
        let lines: Vec<String> =
            shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            lines,
            [
                "ID NAME CPU MEMORY LIMIT AGENT DISK PIDS",
                "b b 150.0 % 1.4 MiB 32 MiB S 5 MiB 7",
                "a a 0.0 % 1.4 MiB 32 MiB S - -"
            ]
        );
        let json = json(&now.usages(&before));
        assert_eq!((&json["tasks"][0]["id"], &json["tasks"][0]["cpus"]), (&json!("b"), &json!(1.5)));
        assert!(table(&now.usages(&Snapshot::default())).text(80).contains(" -  "));
    }
}

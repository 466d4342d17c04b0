//! What the services of a stack wait for: hosts that are down, and volumes that have gone with theirs.

use std::collections::BTreeMap;

use client::{App, WithJson};
use model::problems::ProblemKind;
use model::stacks::StackRecord;
use model::volumes::VolumeList;

use super::app_problems::AppProblems;
use crate::prose::{self, Prose};
use crate::roles::Roles;

pub struct HostWait {
    pub app: String,
    pub agent_id: String,
    pub host: String,
    /// What `tepui status` says about the host.
    pub advice: Prose,
}

/// A service waits for a host that has one of its instances or volumes, unless enough instances run elsewhere.
pub fn find_waits(
    apps: &[WithJson<App>],
    volumes: &VolumeList,
    problems: &AppProblems,
    roles: &Roles,
) -> Vec<HostWait> {
    let mut waits = Vec::new();
    for app in apps {
        let is_down = |task: &client::Instance| {
            volumes.down.contains(&task.slave_id) || task.state == "TASK_UNREACHABLE"
        };
        let running = app.tasks.iter().filter(|task| task.is_running() && !is_down(task));
        if running.count() as u64 >= app.instances {
            continue;
        }

        let mut hosts = BTreeMap::new();
        hosts.extend(app.tasks.iter().filter(|task| is_down(task)).map(|task| (&task.slave_id, &task.host)));
        for record in volumes.volumes.iter().map(|volume| &volume.record) {
            if record.workloads.contains(&app.id) && volumes.down.contains(&record.agent_id) {
                hosts.insert(&record.agent_id, &record.host);
            }
        }

        for (agent_id, host) in hosts {
            let mut reports = problems.0.iter().filter(|problem| problem.agent_id.as_ref() == Some(agent_id));
            let advice = match reports.find(|problem| problem.kind == ProblemKind::AgentDown) {
                Some(problem) => Prose::of_problem(problem, roles),
                None => prose::message("it doesn't respond; an admin of the cluster can start or remove it"),
            };
            waits.push(HostWait {
                app: app.id.clone(),
                agent_id: agent_id.clone(),
                host: host.clone(),
                advice,
            });
        }
    }
    waits
}

/// The path of each missing volume of a stack, with what `tepui status` says about it.
pub fn find_losses(record: &StackRecord, problems: &AppProblems, roles: &Roles) -> Vec<(String, Prose)> {
    let mut losses = Vec::new();
    for problem in &problems.0 {
        if problem.kind == ProblemKind::VolumeMissing && record.has_volume(&problem.subject.name) {
            losses.push((problem.subject.name.clone(), Prose::of_problem(problem, roles)));
        }
    }
    losses
}

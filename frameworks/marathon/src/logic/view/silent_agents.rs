//! Instances on agents that don't answer the master. They count as running until the master declares the agent lost,
//! which takes more than a minute, and ten minutes after its own restart.

use std::collections::BTreeSet;

use api::PathId;
use model::TaskState;
use model::problems::Problem;

use crate::logic::state::View;

/// Most hosts that a sentence names.
const MAX_HOSTS: usize = 3;

impl View {
    /// The host of each running instance whose agent has one of these ids.
    pub fn silent_hosts(&self, app: &PathId, agents: &BTreeSet<String>) -> Vec<&str> {
        if agents.is_empty() {
            return Vec::new();
        }
        let mut hosts = Vec::new();
        for (_, instance) in self.instances_of(app) {
            let agent = &instance.record.agent;
            if agents.contains(agent.id.as_str()) && instance.shown_state() == TaskState::Running {
                hosts.push(agent.host.as_str());
            }
        }
        hosts
    }

    /// Says which instances of an app are in an unknown state.
    pub fn describe_silence(&self, app: &PathId, agents: &BTreeSet<String>) -> String {
        let mut hosts = self.silent_hosts(app, agents);
        let instances = match hosts.len() {
            1 => "1 instance".to_owned(),
            count => format!("{count} instances"),
        };
        hosts.sort_unstable();
        hosts.dedup();
        let more = if hosts.len() > MAX_HOSTS { " and other hosts" } else { "" };
        hosts.truncate(MAX_HOSTS);
        let stand_in = self.progress_of_stand_ins(app).pop();
        let stand_in =
            stand_in.map(|stand_in| format!("; a stand-in on {} {}", stand_in.host, stand_in.describe()));
        let stand_in =
            stand_in.or_else(|| Some(format!("; a stand-in waits for {}", self.stand_in_waits.get(app)?)));
        format!(
            "the state of {instances} is unknown: no response from the agent on {}{more}{}",
            hosts.join(", "),
            stand_in.unwrap_or_default()
        )
    }

    /// The problems of the apps on these agents.
    pub fn cut_off_problems(&self, agents: &BTreeSet<String>) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (id, ..) in self.run_specs_below(&PathId::root()) {
            let hosts = self.silent_hosts(id, agents);
            problems.extend(hosts.into_iter().map(|host| Problem::task_cut_off(id, host).owned_by(id)));
        }
        problems
    }
}

//! Gives the highest OOM score to the container that [`oom_order`] chooses, for as long as it is the choice.

use std::fs;

use runtime::cgroups::{Error, Supply};
use runtime::{ContainerId, Runtime};

use crate::config::Config;
use crate::logic::oom_order::{self, Candidate, MAX_SCORE};

#[derive(Default)]
pub(super) struct OomScores {
    victim: Option<Candidate<ContainerId>>,
    /// What all containers used at the last choice.
    used: u64,
}

impl OomScores {
    pub(super) fn update(&mut self, config: &Config, runtime: &Runtime) -> Result<(), Error> {
        let Some(common) = runtime.host().layout.common_limit(&config.cgroups_root, Supply::Memory) else {
            return Ok(());
        };
        let (Some(used), Some(limit), Some(capacity)) =
            (common.used()?, common.current()?, config.host_defaults.memory)
        else {
            return Ok(());
        };
        if !oom_order::is_outdated(self.used, used, limit) {
            return Ok(());
        }

        let containers = if oom_order::is_tight(used, limit) { runtime.containers() } else { Vec::new() };
        let candidates = containers.into_iter().filter_map(|id| self.measure(runtime, id));
        let victim = oom_order::first_victim(candidates, capacity);

        if let Some(next) = &victim {
            replace_score(runtime, &next.id, next.score, MAX_SCORE);
        }
        if let Some(previous) = &self.victim
            && victim.as_ref().is_none_or(|next| next.id != previous.id)
        {
            replace_score(runtime, &previous.id, MAX_SCORE, previous.score);
        }
        *self = OomScores { victim, used };
        Ok(())
    }

    /// `None` if the container has exited.
    fn measure(&self, runtime: &Runtime, id: ContainerId) -> Option<Candidate<ContainerId>> {
        let score = match &self.victim {
            Some(victim) if victim.id == id => victim.score,
            _ => runtime.processes(&id).ok()?.into_iter().find_map(read_score)?,
        };
        let memory = runtime.statistics(&id).ok()?.memory_anon_bytes?;
        Some(Candidate { id, score, memory })
    }
}

fn read_score(pid: i32) -> Option<u16> {
    fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).ok()?.trim().parse().ok()
}

/// Leaves out processes that have chosen another score. Any of them may exit meanwhile.
fn replace_score(runtime: &Runtime, id: &ContainerId, old: u16, new: u16) {
    for pid in runtime.processes(id).unwrap_or_default() {
        if read_score(pid) == Some(old) {
            let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), new.to_string());
        }
    }
}

//! The master's part of the cluster's list of problems. It is derived from the state on request, and never stored.

use model::problems::Problem;

use super::state::State;

impl State {
    /// Collects the problems from all sources. Runs on the event loop, so no source may visit all tasks.
    pub fn problems(&self) -> Vec<Problem> {
        let sources: &[fn(&State) -> Vec<Problem>] = &[
            super::tokens::restored,
            super::tokens::revived_key,
            super::tokens::suspended,
            super::tokens::problems,
            super::agent_problems::of_agents,
            super::agent_problems::of_levels,
            super::agent_problems::of_hosts,
            super::agent_problems::of_drains,
            super::dead_hosts::problems,
            super::networks::paths::problems,
            super::volumes::problems,
            super::stacks::restore_problems,
            super::claims::shared_names,
            super::separation_problems::of_stacks,
            super::agent_problems::of_stranded_workloads,
            super::teams::restrict::problems,
            super::limits::problems,
        ];
        sources.iter().flat_map(|source| source(self)).collect()
    }
}

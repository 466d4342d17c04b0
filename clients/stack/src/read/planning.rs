//! Makes a plan: collects the facts, and answers the planner's questions. No workload changes.

use client::text::visible;

use crate::logic::planner::facts::Facts;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::prepare;
use crate::logic::planner::source::Source;
use crate::{Clients, progress};

/// A plan whose findings have not been reported yet, so that the caller can build its images first.
pub struct Draft {
    pub plan: Plan,
    pub facts: Facts,
    pub findings: Findings,
}

impl Draft {
    pub async fn new(clients: &Clients, source: &Source, options: &Options) -> anyhow::Result<Draft> {
        let needs_agents = options.volumes || source.is_compose();
        let mut facts = Box::pin(super::facts(clients, source, needs_agents)).await?;
        if options.is_name_implied && options.building.made.is_none() && source.is_compose() {
            Box::pin(super::siblings::note(&clients.master, &facts.name, &facts.record, &facts.origin)).await;
        }

        let (plan, findings) =
            super::decide(clients, source, &mut facts, |facts| prepare::plan(facts, source, options)).await?;
        Ok(Draft { plan, facts, findings })
    }

    /// The plan, and the facts that it is made from. Reports the warnings, and fails with all errors.
    pub fn finish(self, options: &Options) -> anyhow::Result<(Plan, Facts)> {
        let Draft { plan, facts, findings } = self;
        for remark in &plan.remarks {
            progress::note(visible(remark));
        }
        facts.snapshot.check_jobs(&plan.stack, options.prune)?;
        findings.report(options.strict)?;
        Ok((plan, facts))
    }
}

impl Findings {
    /// Reports the warnings, and fails if there are errors.
    pub fn report(self, is_strict: bool) -> anyhow::Result<()> {
        let (warnings, result) = self.conclude(is_strict);
        warnings.iter().for_each(progress::warn);
        result
    }
}

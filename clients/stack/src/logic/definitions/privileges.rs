//! Refuses services whose privileges no agent grants, before their running instances are stopped.

use api::admission::Needs;

use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::Plan;

/// The options of `docker run` that may need an agent's consent.
const GUARDED: [&str; 8] =
    ["cap-add", "device", "pid", "ipc", "privileged", "security-opt", "post-start", "pre-stop"];

/// Adds an error for each new or replaced service whose privileges all of its eligible agents refuse.
pub fn check(facts: &Facts, plan: &Plan, findings: &mut Findings) -> Step<()> {
    let replaced = plan.steps().filter(|(_, action)| action.replaces());
    let (objects, needs): (Vec<_>, Vec<Needs>) = replaced
        .map(|(object, _)| (object, Needs::of_privileges(&object.definition)))
        .filter(|(_, needs)| {
            needs.privileged
                || needs.is_unconfined
                || needs.seccomp_profile.is_some()
                || !needs.system_mounts.is_empty()
                || needs.parameters.iter().any(|(key, _)| GUARDED.contains(&key.as_str()))
        })
        .unzip();

    // Apart from these, native definitions are applied without reading the agents.
    let has_seccomp = needs.iter().any(|needs| needs.is_unconfined || needs.seccomp_profile.is_some());
    let agents = if has_seccomp { facts.agent_states()? } else { &facts.agents };
    if objects.is_empty() || agents.is_empty() {
        return Ok(());
    }

    let answers = facts.refusals(needs)?;
    for (index, object) in objects.into_iter().enumerate() {
        let mut volumes = object.definition.named_volumes();
        volumes.retain(|path| agents.iter().any(|state| state.has_volume(path)));
        let eligible = agents.iter().filter(|state| {
            state.agent.active
                && state.agent.meets_all(object.definition.constraints())
                && volumes.iter().all(|path| state.has_volume(path))
        });

        // `None` as soon as one agent allows everything, or hasn't answered. The schedulers report what no flag allows.
        let refusals: Option<Vec<String>> = eligible
            .map(|state| {
                let refusal =
                    answers.get(&state.agent.id)?[index].iter().find(|refusal| !refusal.flag.is_empty())?;
                Some(format!("on {}: {}", state.agent.hostname, refusal.text))
            })
            .collect();
        if let Some(why) = refusals.unwrap_or_default().first() {
            findings.errors.push(object.location.problem(format!("no agent may run {}; {why}", object.id)));
        }
    }
    Ok(())
}

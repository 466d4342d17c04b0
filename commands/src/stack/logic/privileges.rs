//! Refuses services whose privileges no agent grants, before their running instances are stopped.

use api::admission::{Needs, Refusal};
use client::Master;
use futures_util::future::join_all;

use super::plan::Plan;
use crate::stack::read::agents::AgentState;
use crate::stack::{Findings, MAX_PARALLEL};

/// The options of `docker run` that need an agent's consent.
const GUARDED: [&str; 6] = ["cap-add", "device", "pid", "ipc", "privileged", "security-opt"];

/// An agent's refusals for each of `needs`, in their order. `None` for an agent that is away or too old.
async fn ask(master: &Master, state: &AgentState, needs: &[Needs]) -> Option<Vec<Vec<Refusal>>> {
    // `volumes` is `None` for an unreachable agent.
    state.volumes.as_ref()?;
    master.client_for(&state.agent).ok()?.admission(needs).await.ok()
}

/// Adds an error for each new or replaced service whose privileges all of its eligible agents refuse.
pub(crate) async fn check(master: &Master, plan: &Plan, agents: &[AgentState], findings: &mut Findings) {
    let replaced = plan.steps().filter(|(_, action)| action.replaces());
    let (objects, needs): (Vec<_>, Vec<_>) = replaced
        .map(|(object, _)| (object, Needs::of_privileges(&object.definition)))
        .filter(|(_, needs)| {
            needs.privileged
                || !needs.system_mounts.is_empty()
                || needs.parameters.iter().any(|(key, _)| GUARDED.contains(&key.as_str()))
        })
        .unzip();
    if objects.is_empty() {
        return;
    }

    let mut answers = Vec::new();
    for agents in agents.chunks(MAX_PARALLEL) {
        answers.extend(join_all(agents.iter().map(|state| ask(master, state, &needs))).await);
    }

    for (index, object) in objects.into_iter().enumerate() {
        let mut volumes = object.definition.named_volumes();
        volumes.retain(|path| agents.iter().any(|state| state.has_volume(path)));
        let eligible = agents.iter().zip(&answers).filter(|(state, _)| {
            state.agent.active
                && state.agent.meets_all(object.definition.constraints())
                && volumes.iter().all(|path| state.has_volume(path))
        });

        // `None` as soon as one agent allows everything, or hasn't answered. The schedulers report what no flag allows.
        let refusals: Option<Vec<String>> = eligible
            .map(|(state, answer)| {
                let refusal = answer.as_ref()?[index].iter().find(|refusal| !refusal.flag.is_empty())?;
                Some(format!("on {}: {}", state.agent.hostname, refusal.text))
            })
            .collect();
        if let Some(why) = refusals.unwrap_or_default().first() {
            findings.errors.push(object.location.problem(format!("no agent may run {}; {why}", object.id)));
        }
    }
}

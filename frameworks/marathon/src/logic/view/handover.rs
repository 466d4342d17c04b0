//! Explains why an old instance has not made way for its successor.

use api::PathId;
use api::constraints::is_hostname;
use sdk::explanation::Explanation;

use super::explanation::{agent_row, instances, with_table};
use crate::logic::named_volumes::excludes;
use crate::logic::state::{Goal, View};

impl View {
    /// Explains that `waiting` instances wait until another app has left their data; `None` if they don't.
    pub(super) fn explain_writer(&self, id: &PathId, goal: &Goal, waiting: u32) -> Option<Explanation> {
        if waiting == 0 || goal.spec.written_data().is_empty() {
            return None;
        }

        let places = self.volumes.places(&self.settings, &self.apps, &self.instances, id, goal);
        let is_pinned = places.is_bound()
            || goal.spec.constraints.iter().any(|constraint| is_hostname(&constraint.field));
        let mut awaited = self.writers.keys().filter_map(|agent| self.awaited_writer(id, &goal.spec, agent));
        // An app that can run anywhere doesn't wait for a lost agent.
        let (writer, instance) = awaited.find(|(_, instance)| {
            let agent = &instance.record.agent;
            places.allows(agent)
                && !excludes(&goal.spec, &agent.host)
                && (is_pinned || !instance.is_unreachable())
        })?;

        let agent = &instance.record.agent;
        let waits = instances(waiting, "waits", "wait");
        let headline = format!("{waits} until {} has stopped, which writes to the same data", writer.app);
        let reason = if instance.is_unreachable() {
            "the agent is lost; the old instance may still run"
        } else {
            "the old instance is being stopped"
        };
        let rows = [agent_row(agent, agent.host.clone(), reason.to_owned())];
        let explained = with_table(Explanation::new(headline), ["Agent", "In the way"], rows);
        Some(
            explained
                .with_remedy("The app then starts by itself. `tepui agents list` shows the agent's state."),
        )
    }

    /// Explains that old instances stay because an agent would refuse their successors; `None` if none does.
    pub(super) fn explain_refusal(&self, id: &PathId) -> Option<Explanation> {
        let (agent, why) = self.launch_checks.get(id)?.refusal.as_ref()?;
        let rows = [agent_row(agent, agent.host.clone(), why.clone())];
        let explained =
            Explanation::new("its new definition can't be launched, so the old instances keep running");
        let remedy =
            format!("Fix the definition or the agent, or undo the change with `tepui app rollback {id}`.");
        Some(with_table(explained, ["Agent", "In the way"], rows).with_remedy(remedy))
    }
}

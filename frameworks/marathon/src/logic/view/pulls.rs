//! The pulls that old instances wait for: the requests to the master, and their progress for users.

use std::time::Duration;

use api::PathId;
use model::Moment;
use model::image_pull::{PullState, PullSummary, unpinned};
use sdk::explanation::Explanation;

use super::explanation::{MAX_INSTANCES, agent_row, with_table};
use crate::logic::pulls::{ImagePull, OnAgent, PullOrder};
use crate::logic::state::View;

/// Interval at which an agent that has an image is asked again, which renews its lease of 30 minutes.
const RENEW_INTERVAL: Duration = Duration::from_secs(15 * 60);

impl ImagePull {
    /// The pulls for which old instances still have to stay.
    fn awaited(&self) -> impl Iterator<Item = &OnAgent> {
        self.agents.values().filter(|on_agent| self.is_awaited(on_agent))
    }

    fn summary(&self) -> PullSummary {
        PullSummary::new(unpinned(&self.image.name), self.agents.len(), self.awaited().map(|on| &on.status))
    }
}

impl View {
    /// The requests that are due.
    pub fn pull_orders(&self, now: Moment) -> Vec<PullOrder> {
        let is_due = |on_agent: &&OnAgent| match on_agent.status.state {
            PullState::Pulling | PullState::Unreachable => true,
            PullState::Present => now >= on_agent.reported + RENEW_INTERVAL,
            PullState::Failed | PullState::Unsupported => false,
        };
        let mut orders = Vec::new();
        for (app, pulls) in self.pulls.apps.iter() {
            for pull in &pulls.images {
                let agents: Vec<_> =
                    pull.agents.values().filter(is_due).map(|on_agent| on_agent.agent.id.clone()).collect();
                if !agents.is_empty() || pull.holders.is_none() {
                    let image = pull.image.clone();
                    orders.push(PullOrder { app: app.clone(), config: pulls.config, image, agents });
                }
            }
        }
        for (app, pull) in self.pulls.moves.iter() {
            orders.extend(pull.unfinished().map(|(image, on_agent)| PullOrder {
                app: app.clone(),
                config: pull.config,
                image: image.clone(),
                agents: vec![on_agent.agent.id.clone()],
            }));
        }
        orders
    }

    /// Whether any app lacks, replaces or moves instances with images.
    pub fn has_pulls(&self) -> bool {
        !self.pulls.apps.is_empty() || !self.pulls.moves.is_empty()
    }

    /// A number that grows whenever an app begins to need images.
    pub fn pulls_begun(&self) -> u64 {
        self.pulls.begun
    }

    fn awaited_pull(&self, id: &PathId) -> Option<&ImagePull> {
        self.pulls.apps.get(id)?.images.iter().find(|pull| pull.awaited().next().is_some())
    }

    /// The progress of the first image that old instances of an app wait for.
    pub fn pull_summary(&self, id: &PathId) -> Option<PullSummary> {
        self.awaited_pull(id).map(ImagePull::summary)
    }

    /// Explains that old instances wait for an image; `None` if none does.
    pub(super) fn awaiting_image(&self, id: &PathId) -> Option<Explanation> {
        let Some(pull) = self.awaited_pull(id) else {
            return self.move_awaiting_image(id).map(Explanation::new);
        };
        let row = |on_agent: &OnAgent| {
            let state = match on_agent.status.state {
                PullState::Pulling => format!("pulling, {} %", on_agent.status.percent()),
                _ => on_agent.status.message.clone(),
            };
            agent_row(&on_agent.agent, on_agent.agent.host.clone(), state)
        };

        let headline = if pull.has_failed {
            format!("no agent can pull {}", unpinned(&pull.image.name))
        } else {
            pull.summary().to_string()
        };
        let rows = pull.awaited().take(MAX_INSTANCES).map(row);
        let explained = with_table(Explanation::new(headline), ["Agent", "Pull"], rows)
            .with_remedy("Old instances keep running until their agents have the image.");

        if !pull.has_failed {
            return Some(explained);
        }
        Some(
            explained
                .with_remedy(format!("The pull is retried. `tepui app rollback {id}` undoes the change.")),
        )
    }
}

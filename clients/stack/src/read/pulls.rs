//! Progress of the image pulls that instances of apps wait for.

use std::time::Duration;

use client::{App, Marathon, Registration, decoration};
use model::image_pull::unpinned;
use model::size::rounded_bytes;
use tokio::sync::OnceCell;

use crate::logic::health::status;

/// Timeout for an agent's response, so that other progress messages aren't delayed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests the progress from agents, through the master that Marathon uses.
#[derive(Default, Debug)]
pub struct Pulls(OnceCell<Registration>);

impl Pulls {
    /// Progress of the pull that the first starting instance waits for, such as `pulling busybox: 40 % of 2.1 MiB`. None
    /// if the agent doesn't respond.
    pub async fn of(&self, marathon: &Marathon, app: &App) -> Option<String> {
        let instance =
            app.tasks.iter().find(|task| ["TASK_STAGING", "TASK_STARTING"].contains(&task.state.as_str()))?;
        if status::image(app).is_empty() {
            return None;
        }
        let fetch = async {
            let Registration { master, .. } = self.0.get_or_try_init(|| marathon.registration(None)).await?;
            master.pending_operations(&instance.slave_id).await
        };
        let pending = decoration(tokio::time::timeout(REQUEST_TIMEOUT, fetch).await).and_then(decoration)?;
        let pull = instance.tasks().iter().find_map(|task| pending.pull_of(&task.id))?;
        // Rounded down to tens, so that there are at most ten messages.
        let percent = pull.done.saturating_mul(10) / pull.total * 10;
        Some(format!("pulling {}: {percent} % of {}", unpinned(&pull.image), rounded_bytes(pull.total)))
    }
}

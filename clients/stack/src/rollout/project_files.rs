//! Carries out `--overwrite_files`.

use anyhow::Context as _;
use client::Master;
use model::project_files::Listing;

use crate::logic::files::project_files::FileChanges;
use crate::logic::files::secrets;
use crate::read::project_files::request;

impl FileChanges {
    /// Lets the agent replace and remove data when a container with the new files starts.
    pub async fn send(&self, master: &Master) -> anyhow::Result<()> {
        if !self.is_forced() {
            return Ok(());
        }
        let removal = (!self.dropped.is_empty()).then(|| secrets::hash(self.dropped.text().as_bytes()));
        let listing = Listing { removal, ..self.conflicts.clone() };
        let sent = request::<Vec<String>>(master, &self.agent, "overwrite", &self.volume, &listing).await;
        sent.map(drop).with_context(|| format!("failed to overwrite files in the volume {}", self.volume))
    }
}

//! Pulls images ahead of their tasks, on the master's request and under the same rules as a launch.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use background::JoinSet;
use locking::lock;
use model::image_pull::{MAX_PULLS, Resolution};
use model::project_files::PulledImage;
use security::access::Path;
use tokio::sync::{mpsc, watch};
use wire::link::{FromAgent, ImageStatus, PullImage};

use super::fence;
use super::image::WantedImage;
use super::outcome::{blocking, failed, invalid};
use super::provisioner::{LayerWork, Provisioner, check_cpu};
use super::pulled::{self, RecentPulls};
use super::pulls::PullProgress;
use super::steps::Steps;
use crate::logic::{LaunchFailure, LaunchFailureKind};
use crate::service::disk::{DISK_REMEDY, DiskGuard, bounded_team};
use crate::service::grants::AgentPolicy;

const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the master's pulls. They outlive the link that requested them, and stop when this is dropped.
pub(crate) struct Prepuller {
    steps: Arc<Steps>,
    policy: AgentPolicy,
    /// The pulls of each top-level path.
    running: Mutex<BTreeMap<Path, JoinSet<()>>>,
    recent: Arc<RecentPulls>,
}

impl Prepuller {
    pub(super) fn new(steps: Arc<Steps>, policy: AgentPolicy) -> Prepuller {
        Prepuller { steps, policy, running: Mutex::default(), recent: Arc::default() }
    }

    /// The names of the images that were used last.
    pub(crate) fn held_images(&self) -> watch::Receiver<Vec<String>> {
        self.steps.provisioner.inventory.names()
    }

    pub(crate) fn runtime(&self) -> Arc<runtime::Runtime> {
        self.steps.runtime.clone()
    }

    pub(crate) fn provisioner(&self) -> Arc<Provisioner> {
        self.steps.provisioner.clone()
    }

    pub(crate) fn disk_guard(&self) -> Arc<DiskGuard> {
        self.steps.disk_guard.clone()
    }

    /// Gives `work` the layers of an image that was just pulled, for a volume in this directory.
    pub(crate) async fn lend(
        &self,
        image: &PulledImage,
        volume: PathBuf,
        work: LayerWork,
    ) -> Result<(), String> {
        let confinement = self.policy.confinement(&[Path::parse(&image.path)?], None)?;
        let team = bounded_team(&confinement.path, confinement.restrictions());
        if let Some(excess) = team.and_then(|team| self.steps.disk_guard.excess(&team, [volume].into_iter()))
        {
            return Err(format!("{excess}; {DISK_REMEDY}"));
        }

        let wanted = self.recent.find(image).ok_or("the image was not pulled first")?;
        let lent = Box::pin(pulled::lend(self.steps.clone(), &confinement, wanted, work));
        lent.await.map_err(|failure| failure.message)
    }

    /// Starts a pull, which reports to `outbox`. The store merges it with equal ones.
    pub(crate) fn start(&self, request: PullImage, outbox: mpsc::WeakSender<FromAgent>) {
        let id = request.id;
        let mut running = lock(&self.running);
        // Reap finished pulls, so that they don't count against the team's limit.
        running.retain(|_, pulls| {
            while pulls.try_join_next().is_some() {}
            !pulls.is_empty()
        });

        let team = Path::of(&request.path).top_level();
        let pulls = running.entry(team.clone()).or_default();
        if pulls.len() >= MAX_PULLS {
            let failure = Some(format!("{team} has {MAX_PULLS} unfinished image pulls on this agent"));
            return try_send(&outbox, ImageStatus { id, failure, ..ImageStatus::default() });
        }

        let progress = Arc::new(PullProgress::default());
        let recent = self.recent.clone();
        let pulling =
            Box::pin(pull(self.steps.clone(), self.policy.clone(), recent, request, progress.clone()));
        pulls.spawn(async move {
            let pulled = tokio::select! {
                pulled = pulling => pulled,
                () = report_progress(id, &progress, &outbox) => return,
            };

            let present = pulled.is_ok();
            let resolution =
                pulled.as_ref().ok().and_then(|resolved| serde_json::to_string(resolved.as_ref()?).ok());
            let is_unauthorized =
                pulled.as_ref().is_err_and(|error| error.kind == LaunchFailureKind::Unauthorized);
            let failure = pulled.err().map(|failure| failure.message);

            // If the link has closed, the master asks again on the next one.
            if let Some(outbox) = outbox.upgrade() {
                let final_status =
                    ImageStatus { present, failure, resolution, is_unauthorized, ..status(id, &progress) };
                let _ = outbox.send(final_status.into()).await;
            }
        });
    }
}

/// Pulls and leases an image, and returns `None`. With `resolve_only` it only resolves the name, and returns the result.
async fn pull(
    steps: Arc<Steps>,
    policy: AgentPolicy,
    recent: Arc<RecentPulls>,
    request: PullImage,
    progress: Arc<PullProgress>,
) -> Result<Option<Resolution>, LaunchFailure> {
    let PullImage { image: name, force, config, path, resolve_only, prefer_stored, .. } = request;
    let confinement = policy.confinement(&[Path::parse(&path).map_err(invalid)?], None).map_err(failed)?;
    let secret = config.map(|value| plain_text::decode(&value.data)).transpose();
    let secret = secret.map_err(|why| invalid(format!("The image's config: {why}")))?;
    let fence = fence::of(&steps.network, &confinement).await?;
    let wanted_image = WantedImage { name: name.clone(), force, secret, fetched: None };

    if resolve_only {
        return steps.provisioner.resolve(&confinement, &wanted_image, fence, prefer_stored).await.map(Some);
    }

    let team = bounded_team(&confinement.path, confinement.restrictions());
    if let Some(team) = &team {
        steps.disk_guard.track(team.clone(), None);
    }
    let app = confinement.image_grantee();
    let image =
        steps.provisioner.pull_image(&confinement, app, wanted_image.clone(), fence, progress).await?;
    let image = blocking(move || check_cpu(&name, &image).map(|()| image)).await??;
    recent.add(&path, wanted_image);

    let Some(team) = team else {
        steps.provisioner.inventory.lease(image);
        return Ok(None);
    };
    // An image that doesn't fit into the team's disk quota gets no lease, so garbage collection may remove it.
    if !steps.provisioner.inventory.lease_for_team(image, steps.disk_guard.room(&team), team) {
        steps.provisioner.collect().await;
    }
    Ok(None)
}

/// Reports each change of the progress; never returns.
async fn report_progress(id: u64, progress: &PullProgress, outbox: &mpsc::WeakSender<FromAgent>) {
    let mut reported = status(id, progress);
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let current = status(id, progress);
        if current != reported {
            try_send(outbox, current.clone());
            reported = current;
        }
    }
}

fn status(id: u64, progress: &PullProgress) -> ImageStatus {
    let (done, total) = progress.bytes();
    ImageStatus { id, done, total, source: progress.source_host(), ..ImageStatus::default() }
}

/// Sends a status, unless the link is closed or its queue is full.
fn try_send(outbox: &mpsc::WeakSender<FromAgent>, status: ImageStatus) {
    if let Some(outbox) = outbox.upgrade() {
        let _ = outbox.try_send(status.into());
    }
}

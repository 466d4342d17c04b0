//! The agent's part in peer-to-peer image distribution: reports its images to the master's tracker, limits the blob cache,
//! and checks the tickets of other agents.

mod tracker;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use background::spawn_blocking;
use bytes::Bytes;
use images::{ImageId, ImageStore, StoreError};
use model::problems::Unreadiness;
use security::TicketScope;
use tokio::sync::watch;
use wire::link;

use super::disk::is_short_of_space;
use super::random::random;
use crate::config::{Config, MinFreeDisk};

pub(crate) use tracker::TrackerClient;

/// Minimum interval between two reports, each of which reads the records of all images.
const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum interval, after which the changes of garbage collection and of `tepui image` are noticed.
const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct ImageSharing {
    pub(crate) store: ImageStore,
    pub(crate) tracker: Arc<TrackerClient>,
    /// Empty if the agent serves no images. It lasts as long as the process, so tickets survive a master failover.
    ticket_key: Bytes,
    cache_limit: u64,
    cache_bytes: AtomicU64,
    store_dir: PathBuf,
    min_free_disk: MinFreeDisk,
}

impl ImageSharing {
    /// Makes the store's pulls use other agents whenever the master offers that.
    pub(super) fn new(store: ImageStore, config: &Config, boot_id: &str) -> Arc<ImageSharing> {
        let cache_limit = config.images.blob_cache;
        let ticket_key = if cache_limit > 0 { Bytes::copy_from_slice(&random::<32>()) } else { Bytes::new() };

        let endpoint = config.endpoint();
        let is_loopback = config.listen.ip.is_loopback() && endpoint.ip().is_loopback();
        let network = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
        let peer = link::ImagePeer {
            platform: images::host_platform(),
            ticket_key: ticket_key.clone(),
            host_id: format!("{boot_id} {}", network.display()),
            loopback_address: if is_loopback { endpoint.to_string() } else { String::new() },
            uses_tls: config.tls.is_some(),
            certified_by_name: config
                .tls
                .as_ref()
                .is_some_and(|tls| !tls.is_certified_for(&endpoint.ip().to_string())),
            insecure: config.images.is_insecure,
        };

        let tracker = Arc::new(TrackerClient::new(peer));
        store.set_tracker(tracker.clone());

        Arc::new(ImageSharing {
            store,
            tracker,
            ticket_key,
            cache_limit,
            cache_bytes: AtomicU64::new(0),
            store_dir: config.image_dir(),
            min_free_disk: config.min_free_disk,
        })
    }

    /// Whether the master has issued this ticket for this image at this agent.
    pub(crate) fn is_valid_ticket(&self, ticket: &str, image: &ImageId) -> bool {
        let digest = image.digest.to_string();
        let scope = TicketScope { repository: &image.repository, digest: &digest };
        !self.ticket_key.is_empty() && scope.is_opened_by(ticket, &self.ticket_key)
    }

    /// Size of the blob cache at the last report.
    pub(crate) fn cache_bytes(&self) -> u64 {
        self.cache_bytes.load(Ordering::Relaxed)
    }

    /// Trims the cache and reports to the tracker: after pulls and registrations, and when a disk becomes full. Never
    /// returns.
    pub(super) async fn run(
        self: Arc<Self>,
        mut disk_problem: watch::Receiver<Option<Unreadiness>>,
    ) -> Infallible {
        loop {
            let sharing = self.clone();
            if let Ok(Err(error)) = spawn_blocking(move || sharing.trim_and_report()).await {
                tracing::warn!("can't update the cache of image blobs: {}", model::error_chain(&error));
            }
            tokio::time::sleep(MIN_REPORT_INTERVAL).await;
            tokio::select! {
                () = self.tracker.changed() => {}
                Ok(()) = disk_problem.changed() => {}
                () = tokio::time::sleep(MAX_REPORT_INTERVAL) => {}
            }
        }
    }

    /// Trims the blob cache, to nothing if the disk is short, and reports the images. It reports even if a step has failed.
    fn trim_and_report(&self) -> Result<(), StoreError> {
        // Taken before the store is read, so that a successful pull is reported together with its image.
        let finished = self.tracker.take_finished();
        let is_short = is_short_of_space(self.min_free_disk, &self.store_dir);
        let trimmed = self.store.trim_blobs(if is_short { 0 } else { self.cache_limit });
        let images = self.store.shared_images(link::MAX_SHARED_IMAGES);
        self.tracker.report(images.as_deref().unwrap_or_default(), &finished);
        self.cache_bytes.store(trimmed?, Ordering::Relaxed);
        images.map(drop)
    }
}

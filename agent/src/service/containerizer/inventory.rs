//! The agent's images beyond single containers: the list that the master gets, and leases of images that were pulled
//! ahead of their tasks.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use images::{Image, ImageName, ImageStore};
use locking::lock;
use security::access::Path;
use tokio::sync::{Notify, watch};
use wire::link::MAX_HELD_IMAGES;

use super::outcome::blocking;

/// Minimum time for which a leased image is safe from garbage collection.
const LEASE_TIME: Duration = Duration::from_secs(30 * 60);
/// Maximum number of leases, each of which keeps files open. Beyond it the oldest is released.
const MAX_LEASES: usize = 64;
/// Interval at which leases expire, and changes by `tepui image` are noticed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Inventory {
    /// Canonical names of the images that were used last, sorted.
    names: watch::Sender<Vec<String>>,
    changed: Notify,
    /// Oldest first.
    leases: Mutex<VecDeque<Lease>>,
    team_leases: Mutex<Vec<TeamLease>>,
}

struct Lease {
    since: Instant,
    /// The handle keeps the image in the store.
    image: Image,
}

/// A lease that doesn't keep an image from an admin's prune, nor from an eviction of last resort.
struct TeamLease {
    since: Instant,
    team: Path,
    name: ImageName,
    bytes: u64,
}

impl Inventory {
    pub(super) fn names(&self) -> watch::Receiver<Vec<String>> {
        self.names.subscribe()
    }

    /// Updates the list if it lacks an image that was just used.
    pub(super) fn note_use(&self, name: &ImageName) {
        if self.names.borrow().binary_search(&name.to_string()).is_err() {
            self.refresh();
        }
    }

    /// Wakes [`Inventory::run`], so that it lists the store again.
    pub(super) fn refresh(&self) {
        self.changed.notify_one();
    }

    /// Protects an image from garbage collection for [`LEASE_TIME`]. Replaces its earlier leases, and the oldest if too many.
    pub(super) fn lease(&self, image: Image) {
        self.release(&image.name);
        let mut leases = lock(&self.leases);
        if leases.len() >= MAX_LEASES {
            leases.pop_front();
        }
        leases.push_back(Lease { since: Instant::now(), image });
    }

    /// Leases an image if the team's leases then fit into `room` bytes. Returns whether they do.
    pub(super) fn lease_for_team(&self, image: Image, room: Option<u64>, team: Path) -> bool {
        let mut leases = lock(&self.team_leases);
        leases.retain(|lease| lease.team != team || lease.name != image.name);
        let lease_sizes: Vec<u64> =
            leases.iter().filter(|lease| lease.team == team).map(|lease| lease.bytes).collect();
        let bytes = image.unpacked_bytes();
        let fits = lease_sizes.len() < MAX_LEASES
            && room.is_none_or(|room| lease_sizes.iter().sum::<u64>() + bytes <= room);
        if fits {
            leases.push(TeamLease { since: Instant::now(), team, name: image.name, bytes });
        }
        fits
    }

    pub(super) fn leased_for_teams(&self) -> Vec<ImageName> {
        lock(&self.team_leases).iter().map(|lease| lease.name.clone()).collect()
    }

    /// Releases the lease of an image, if it has one.
    pub(super) fn release(&self, name: &ImageName) {
        lock(&self.leases).retain(|lease| lease.image.name != *name);
        lock(&self.team_leases).retain(|lease| lease.name != *name);
    }

    /// Keeps the list current and expires leases; never returns.
    pub(super) async fn run(self: Arc<Self>, store: ImageStore) {
        loop {
            lock(&self.leases).retain(|lease| lease.since.elapsed() < LEASE_TIME);
            lock(&self.team_leases).retain(|lease| lease.since.elapsed() < LEASE_TIME);
            let store = store.clone();
            // A store that can't be read fails the next pull, with the reason.
            if let Ok(Ok(mut images)) = blocking(move || store.list()).await {
                images.sort_by_key(|image| Reverse(image.used_at));
                let mut names: Vec<String> =
                    images.into_iter().take(MAX_HELD_IMAGES).map(|image| image.name).collect();
                names.sort();
                if *self.names.borrow() != names {
                    self.names.send_replace(names);
                }
            }
            let _ = tokio::time::timeout(REFRESH_INTERVAL, self.changed.notified()).await;
        }
    }
}

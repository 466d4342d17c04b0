//! The agent's images beyond single containers: the list that the master gets, and leases of images that were pulled
//! ahead of their tasks.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use images::{Image, ImageName, ImageStore};
use tokio::sync::{Notify, watch};
use wire::link::MAX_HELD_IMAGES;

use super::outcome::blocking;
use crate::sync::lock;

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
}

struct Lease {
    since: Instant,
    /// The handle keeps the image in the store.
    image: Image,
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

    /// Has the store listed again.
    pub(super) fn refresh(&self) {
        self.changed.notify_one();
    }

    pub(super) fn lease(&self, image: Image) {
        self.release(&image.name);
        let mut leases = lock(&self.leases);
        if leases.len() >= MAX_LEASES {
            leases.pop_front();
        }
        leases.push_back(Lease { since: Instant::now(), image });
    }

    /// Releases the lease of an image, if it has one.
    pub(super) fn release(&self, name: &ImageName) {
        lock(&self.leases).retain(|lease| lease.image.name != *name);
    }

    /// Keeps the list current and expires leases; never returns.
    pub(super) async fn run(self: Arc<Self>, store: ImageStore) {
        loop {
            lock(&self.leases).retain(|lease| lease.since.elapsed() < LEASE_TIME);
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

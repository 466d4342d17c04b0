//! Holds back the launches that mount a volume while it is copied. Volumes are named by path or persistence id.

use std::sync::{LazyLock, Mutex};

use locking::lock;
use tokio::sync::watch;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Launch,
    /// A launch that waits for a copy.
    Waiting,
    Copy,
}

static USES: Mutex<Vec<(String, Purpose)>> = Mutex::new(Vec::new());
static RELEASES: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Keeps uses with the other purpose away from some volumes.
pub(crate) struct Guard(Vec<String>, Purpose);

/// Registers a use of all the volumes, or of none if one of them has a conflicting use. `Waiting` always succeeds.
fn try_enter(volumes: &[String], purpose: Purpose) -> Option<Guard> {
    let mut uses = lock(&USES);
    // Launches and copies exclude each other. Waiting excludes nothing.
    let excludes =
        |existing: Purpose| existing != purpose && ![existing, purpose].contains(&Purpose::Waiting);
    if uses.iter().any(|(volume, existing)| excludes(*existing) && volumes.contains(volume)) {
        return None;
    }
    uses.extend(volumes.iter().map(|volume| (volume.clone(), purpose)));
    Some(Guard(volumes.to_vec(), purpose))
}

/// Waits until none of the volumes is being copied, and holds back copies until the guard is dropped.
pub(crate) async fn launch(volumes: Vec<String>) -> Guard {
    let mut releases = RELEASES.subscribe();
    let _waiting = try_enter(&volumes, Purpose::Waiting);
    loop {
        if let Some(guard) = try_enter(&volumes, Purpose::Launch) {
            return guard;
        }
        // The sender is static.
        let _ = releases.changed().await;
    }
}

/// Holds back launches until the guard is dropped. `None` while a container with one of the volumes is starting.
pub(super) fn try_copy(volumes: &[String]) -> Option<Guard> {
    try_enter(volumes, Purpose::Copy)
}

impl Guard {
    /// Whether a launch waits for any of its volumes.
    pub(super) fn is_awaited(&self) -> bool {
        lock(&USES).iter().any(|(volume, purpose)| *purpose == Purpose::Waiting && self.0.contains(volume))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        for volume in &self.0 {
            let mut uses = lock(&USES);
            if let Some(index) = uses.iter().position(|(used, purpose)| used == volume && *purpose == self.1)
            {
                uses.swap_remove(index);
            }
            RELEASES.send_replace(());
        }
    }
}

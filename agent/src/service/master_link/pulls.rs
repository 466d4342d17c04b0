//! Handles the master's messages about pulls, held images and disk quotas on one link. They don't
//! concern the agent's logic.

use std::sync::Arc;

use background::Loops;
use tokio::sync::{mpsc, watch};
use wire::link::{FromAgent, HeldImages, PullImage, TeamDiskQuotas};

use crate::service::containerizer::Prepuller;

pub(super) struct LinkImages {
    prepuller: Option<Arc<Prepuller>>,
    outbox: mpsc::WeakSender<FromAgent>,
    /// The task that sends the list of images.
    reporter: Loops,
    /// The task that sends the teams' disk usage.
    disk_reporter: Option<Loops>,
}

impl LinkImages {
    pub(super) fn new(prepuller: Option<Arc<Prepuller>>, outbox: &mpsc::Sender<FromAgent>) -> LinkImages {
        LinkImages { prepuller, outbox: outbox.downgrade(), reporter: Loops::default(), disk_reporter: None }
    }

    pub(super) fn pull(&self, request: PullImage) {
        if let Some(prepuller) = &self.prepuller {
            prepuller.start(request, self.outbox.clone());
        }
    }

    /// Applies the quotas. The first message shows that the master accepts reports of usage.
    pub(super) fn set_disk_quotas(&mut self, quotas: TeamDiskQuotas) {
        let Some(disks) = self.prepuller.as_ref().map(|prepuller| prepuller.disk_guard()) else { return };
        disks.set_quotas(quotas);
        if self.disk_reporter.is_none() {
            let reporter = self.disk_reporter.insert(Loops::default());
            reporter.start_finite("disk usage reports", disks.report(self.outbox.clone()));
        }
    }

    /// Sends the list of images now, and whenever it changes.
    pub(super) fn watch(&mut self) {
        self.reporter = Loops::default();
        if let Some(prepuller) = &self.prepuller {
            self.reporter.start_finite("image reports", report(prepuller.held_images(), self.outbox.clone()));
        }
    }
}

/// Sends the current list of images, and then each change, until the link closes.
async fn report(mut names: watch::Receiver<Vec<String>>, outbox: mpsc::WeakSender<FromAgent>) {
    names.mark_changed();
    while names.changed().await.is_ok() {
        let message = HeldImages { names: names.borrow_and_update().clone() };
        let Some(outbox) = outbox.upgrade() else { return };
        let _ = outbox.send(message.into()).await;
    }
}

//! Handles the master's messages about pulls and held images on one link. They don't concern the agent's logic.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use wire::link::{FromAgent, HeldImages, PullImage};

use crate::service::containerizer::Prepuller;
use crate::service::port::Background;

pub(super) struct LinkImages {
    prepuller: Option<Arc<Prepuller>>,
    outbox: mpsc::WeakSender<FromAgent>,
    /// The task that sends the list of images.
    _reporter: Option<Background>,
}

impl LinkImages {
    pub(super) fn new(prepuller: Option<Arc<Prepuller>>, outbox: &mpsc::Sender<FromAgent>) -> LinkImages {
        LinkImages { prepuller, outbox: outbox.downgrade(), _reporter: None }
    }

    pub(super) fn pull(&self, request: PullImage) {
        if let Some(prepuller) = &self.prepuller {
            prepuller.start(request, self.outbox.clone());
        }
    }

    /// Sends the list of images now, and whenever it changes.
    pub(super) fn watch(&mut self) {
        let names = self.prepuller.as_ref().map(|prepuller| prepuller.held_images());
        self._reporter = names.map(|names| Background::spawn(report(names, self.outbox.clone())));
    }
}

async fn report(mut names: watch::Receiver<Vec<String>>, outbox: mpsc::WeakSender<FromAgent>) {
    names.mark_changed();
    while names.changed().await.is_ok() {
        let message = HeldImages { names: names.borrow_and_update().clone() };
        let Some(outbox) = outbox.upgrade() else { return };
        let _ = outbox.send(message.into()).await;
    }
}

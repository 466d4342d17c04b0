//! Sends the list of named volumes on one link.

use background::Loops;
use tokio::sync::mpsc;
use wire::link::FromAgent;

use crate::service::named_volumes::VolumeReports;

pub(super) struct LinkVolumes {
    reports: Option<VolumeReports>,
    outbox: mpsc::WeakSender<FromAgent>,
    reporter: Loops,
}

impl LinkVolumes {
    pub(super) fn new(reports: Option<VolumeReports>, outbox: &mpsc::Sender<FromAgent>) -> LinkVolumes {
        LinkVolumes { reports, outbox: outbox.downgrade(), reporter: Loops::default() }
    }

    /// Sends the list now, and whenever it changes.
    pub(super) fn watch(&mut self) {
        self.reporter = Loops::default();
        if let Some(reports) = self.reports.clone() {
            self.reporter.start_finite("volume reports", report(reports, self.outbox.clone()));
        }
    }
}

/// Sends the latest list of volumes, if there is one yet, and then each new one.
async fn report(mut reports: VolumeReports, outbox: mpsc::WeakSender<FromAgent>) {
    reports.mark_changed();
    while reports.changed().await.is_ok() {
        let latest = reports.borrow_and_update().clone();
        if let Some((message, outbox)) = latest.zip(outbox.upgrade()) {
            // Fails only if the link is closed, and the next one starts with a report.
            let _ = outbox.send(message.into()).await;
        }
    }
}

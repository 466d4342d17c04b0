//! Protects the memory that tasks requested from being reclaimed for other processes.

use std::time::Duration;

use super::RuntimeContainerizer;

/// Pause between two updates, since many containers may start and end at once.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

impl RuntimeContainerizer {
    /// Keeps the protected memory of all containers at the sum of their requests, until the agent ends.
    pub(crate) async fn protect_requests(self) {
        let mut complained = false;
        loop {
            let done = self.blocking(|shared| shared.runtime.protect_requests()).await;
            match done {
                Ok(Err(error)) if !std::mem::replace(&mut complained, true) => {
                    tracing::warn!("requested memory is not protected: {}", model::error_chain(&error));
                }
                _ => {}
            }
            self.0.changes.notified().await;
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }
}

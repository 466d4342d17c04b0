//! The handle of a daemon's main task, which stops it and awaits it.

use tokio::sync::oneshot;

use crate::{JoinError, JoinHandle, spawn};

/// A daemon's main task. Dropping the handle aborts it.
#[derive(Debug)]
pub struct Daemon<T> {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<T>,
}

impl<T: Send + 'static> Daemon<T> {
    /// Starts `work`, which holds the receiver of `stop`.
    pub fn spawn(stop: oneshot::Sender<()>, work: impl Future<Output = T> + Send + 'static) -> Daemon<T> {
        Daemon { stop: Some(stop), task: spawn(work) }
    }

    /// Asks the task to stop.
    pub fn request_stop(&mut self) {
        if let Some(stop) = self.stop.take() {
            // There is no receiver if the task has ended by itself. Then its output has the reason.
            let _ = stop.send(());
        }
    }

    /// Waits for the task's output, which is returned only once.
    pub async fn ended(&mut self) -> Result<T, JoinError> {
        (&mut self.task).await
    }
}

impl<T> Drop for Daemon<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_daemon_ends_with_its_output_on_request() {
        let (stop, stopped) = oneshot::channel();
        let mut daemon = Daemon::spawn(stop, stopped);
        daemon.request_stop();
        assert_eq!(daemon.ended().await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_dropped_daemon_is_aborted() {
        let (sender, receiver) = oneshot::channel::<()>();
        drop(Daemon::spawn(oneshot::channel().0, async move {
            let _held = sender;
            std::future::pending::<()>().await;
        }));
        receiver.await.unwrap_err();
    }
}

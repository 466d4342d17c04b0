//! Supervises an exec session until it exits, and forwards its output.

use std::sync::Arc;

use background::JoinHandle;
use bytes::Bytes;
use tokio::sync::{broadcast, mpsc, watch};

use super::channel::{Channel, PIPE_SIZE};
use super::{Output, Reservation};
use crate::joined::JoinedProcess;
use crate::logic::{ContainerExit, Event};
use crate::service::driver::Handle;

const SIGKILL: i32 = 9;

pub(super) struct SessionRunner {
    pub(super) reservation: Reservation,
    pub(super) process: Box<dyn JoinedProcess>,
    /// Signals to send to the command.
    pub(super) signals: mpsc::UnboundedReceiver<i32>,
    /// The client that receives the output; when it disconnects, the command is killed.
    pub(super) client: mpsc::Sender<Output>,
    pub(super) pumps: Vec<JoinHandle<()>>,
    /// Set when the command has exited.
    pub(super) ended: watch::Sender<bool>,
    pub(super) events: Handle,
}

impl SessionRunner {
    /// Forwards signals until the command exits, and kills it if the client leaves. Then reports the exit, and waits for the
    /// rest of the output.
    pub(super) async fn run(mut self) {
        let mut is_killed = false;
        let status = loop {
            tokio::select! {
                status = self.process.ended() => break status,
                Some(signal) = self.signals.recv() => self.process.signal(signal).await,
                () = self.client.closed(), if !is_killed => {
                    is_killed = true;
                    self.process.signal(SIGKILL).await;
                }
            }
        };
        let exit = ContainerExit { status, shortage: None, killed: None };
        // Reported before the output ends, because clients then request the exit status.
        self.events.send(Event::ContainerExited { container: self.reservation.id.clone(), exit }).await;
        self.ended.send_replace(true);
        drop(self.client);
        for pump in self.pumps {
            // Fails only when the agent stops.
            let _ = pump.await;
        }
    }
}

/// Forwards output as fast as the client receives it. After the command's exit, sends what is left in the pipe.
pub(super) async fn pump(
    channel: Arc<Channel>,
    is_error: bool,
    watchers: broadcast::Sender<Output>,
    client: mpsc::Sender<Output>,
    mut ended: watch::Receiver<bool>,
) {
    let mut buffer = vec![0; PIPE_SIZE];
    loop {
        let has_ended = *ended.borrow_and_update();
        let read = if has_ended {
            channel.read_now(&mut buffer)
        } else {
            tokio::select! {
                read = channel.read(&mut buffer) => read,
                changed = ended.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
            }
        };
        // EOF or an error ends the output, and so does an empty pipe after the exit: processes that the command left
        // running are killed with it.
        let Ok(length @ 1..) = read else { return };

        let output = Output { is_error, data: Bytes::copy_from_slice(&buffer[..length]) };
        // Fails if no other client watches.
        let _ = watchers.send(output.clone());
        if client.send(output).await.is_err() {
            return;
        }
    }
}

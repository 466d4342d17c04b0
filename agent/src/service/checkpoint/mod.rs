//! Checkpoints: the agent writes its state to disk before it acts, so that it can recover after a restart.

mod damage;
mod disk;
mod file;
mod memory;
mod record;
mod resources;
mod retry;
mod runs;
mod updates;

use std::path::PathBuf;
use std::sync::mpsc;

use crate::logic::{Recovered, RunId, Ticket, Write};

pub use damage::Strictness;
pub(super) use damage::report_skipped;
pub(crate) use disk::{Directories, failed, remove_if_present, remove_run, remove_tree, replace_bytes};
pub use file::FileStore;
pub(super) use file::has_mesos_info;
pub use memory::MemoryStore;

/// Stores checkpoints. Calls block, and come from one thread in the order of their tickets.
pub trait CheckpointStore: Send {
    /// Loads the checkpoints of the earlier process. Damaged ones that were skipped are reported to `warn`.
    ///
    /// # Errors
    /// The disk can't be read, or a checkpoint is damaged and must not be skipped.
    fn load(&mut self, warn: &mut dyn FnMut(String)) -> Result<Recovered, CheckpointError>;

    /// Saves the host's boot id once the effects of a reboot are on disk, so that later starts during this boot don't
    /// detect the reboot again.
    ///
    /// # Errors
    /// The write failed. Later writes try it again first.
    fn save_boot_id(&mut self) -> Result<(), CheckpointError>;

    /// Writes to disk.
    ///
    /// # Errors
    /// The write failed. Then nothing of a new task is left, and an update or acknowledgement is not recorded.
    fn write(&mut self, write: &Write) -> Result<(), CheckpointError>;

    /// Deletes the checkpoints of a run.
    fn collect(&mut self, run: &RunId) -> Result<(), CheckpointError>;

    /// Removes the agent's id, so that the next start registers as a new agent.
    fn forget_agent(&mut self) -> Result<(), CheckpointError>;
}

/// Why a checkpoint could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("can't {operation} {path}")]
    Io { operation: &'static str, path: PathBuf, source: std::io::Error },
    /// A file has invalid content.
    #[error("{path} is damaged: {why}; restore it, or start with --no-strict to continue without it")]
    Damaged { path: PathBuf, why: String },
}

impl CheckpointError {
    /// The error and its causes in one line.
    pub fn chain(&self) -> String {
        model::error_chain(self)
    }
}

/// A command for the checkpoint thread.
#[derive(Debug)]
pub(crate) enum CheckpointCommand {
    /// Write, and report the result.
    Write(Ticket, Write),
    /// Recovery is complete, and its writes were sent before.
    SaveBootId,
    /// Delete the checkpoints of a run.
    Collect(std::sync::Arc<RunId>),
    /// Forget the agent's id.
    ForgetAgent,
}

pub(crate) type Writer = (mpsc::Sender<CheckpointCommand>, std::thread::JoinHandle<()>);

/// Starts the checkpoint thread, which exits when the sender is dropped and all commands are done. `on_written` is called
/// with the result of each write.
pub(crate) fn start(
    mut store: Box<dyn CheckpointStore>,
    on_written: impl Fn(Ticket, Result<(), String>) + Send + 'static,
) -> std::io::Result<Writer> {
    let (sender, commands) = mpsc::channel();
    let body = move || {
        let mut retries = retry::RetryQueue::default();
        while let Some(command) = next_command(&commands, &mut retries, &mut *store) {
            match command {
                CheckpointCommand::Write(ticket, write) => {
                    on_written(ticket, retries.write(&mut *store, &write).map_err(|e| e.chain()));
                }
                CheckpointCommand::SaveBootId => warn(store.save_boot_id()),
                CheckpointCommand::Collect(run) => {
                    retries.forget(&run);
                    warn(store.collect(&run));
                }
                CheckpointCommand::ForgetAgent => warn(store.forget_agent()),
            }
        }
    };
    let thread = std::thread::Builder::new().name("checkpoint".to_owned()).spawn(body)?;
    Ok((sender, thread))
}

/// Waits for a command, and meanwhile retries failed writes; none once the channel is closed.
fn next_command(
    commands: &mpsc::Receiver<CheckpointCommand>,
    retries: &mut retry::RetryQueue,
    store: &mut dyn CheckpointStore,
) -> Option<CheckpointCommand> {
    loop {
        retries.write_due(store);
        let Some(pause) = retries.pause() else { return commands.recv().ok() };
        match commands.recv_timeout(pause) {
            Ok(command) => return Some(command),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => return None,
        }
    }
}

fn warn(outcome: Result<(), CheckpointError>) {
    if let Err(error) = outcome {
        tracing::warn!("{}", error.chain());
    }
}

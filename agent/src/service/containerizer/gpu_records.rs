//! Records which GPUs each container holds. The files are the only state, so a restarted agent assigns no GPU twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use locking::lock;
use model::ContainerId;
use model::file_names::encode;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::dirs::{containers_in, create_private};
use crate::cdi::Gpu;

/// A GPU in a record. Either field identifies it: a new spec may change its names, or a reboot its nodes.
#[derive(Serialize, Deserialize)]
pub(super) struct HeldGpu {
    pub(super) name: String,
    nodes: BTreeSet<PathBuf>,
}

impl HeldGpu {
    /// Records a GPU by its longest name, which is its UUID if it has one, and by its device nodes.
    pub(super) fn of(gpu: &Gpu<'_>) -> HeldGpu {
        HeldGpu { name: gpu.names[0].clone(), nodes: gpu.nodes.clone() }
    }

    /// Whether this record means the GPU, by name or by device nodes.
    pub(super) fn is(&self, gpu: &Gpu<'_>) -> bool {
        let has_same_nodes = !self.nodes.is_empty() && self.nodes == gpu.nodes;
        gpu.has_name(&self.name) || has_same_nodes
    }
}

pub(super) type Holders = BTreeMap<ContainerId, Vec<HeldGpu>>;

pub(super) struct GpuRecords {
    directory: Mutex<PathBuf>,
    releases: watch::Sender<()>,
}

/// Exclusive access to the records. All methods block.
pub(super) struct LockedRecords<'a>(MutexGuard<'a, PathBuf>);

impl GpuRecords {
    pub(super) fn new(directory: PathBuf) -> GpuRecords {
        GpuRecords { directory: Mutex::new(directory), releases: watch::Sender::new(()) }
    }

    pub(super) fn lock(&self) -> LockedRecords<'_> {
        LockedRecords(lock(&self.directory))
    }

    /// Changes whenever GPUs are released.
    pub(super) fn releases(&self) -> watch::Receiver<()> {
        self.releases.subscribe()
    }

    /// Releases the GPUs of a container, if it has any. Blocks.
    pub(super) fn release(&self, container: &ContainerId) -> io::Result<()> {
        let records = self.lock();
        let path = records.path(container);
        if path.exists() {
            fs::remove_file(path)?;
            self.releases.send_replace(());
        }
        Ok(())
    }
}

impl LockedRecords<'_> {
    fn path(&self, container: &ContainerId) -> PathBuf {
        self.0.join(encode(container.as_str()))
    }

    /// The GPUs of every container that has a record.
    pub(super) fn read(&self) -> io::Result<Holders> {
        let read = |container: ContainerId| -> io::Result<_> {
            let held = serde_json::from_slice(&fs::read(self.path(&container))?)?;
            Ok((container, held))
        };
        containers_in(&self.0).into_iter().map(read).collect()
    }

    pub(super) fn write(&self, container: &ContainerId, held: &[HeldGpu]) -> io::Result<()> {
        create_private(&self.0)?;
        atomic_file::write(&self.path(container), serde_json::to_vec(held)?)
    }
}

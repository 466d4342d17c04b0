//! The content-addressed store: unpacked layers, image configurations, and the names that refer to them.
//!
//! ```text
//! lock                      flock: one process at a time changes names, adds or removes layers
//! staging/<session>/<n>/    unfinished layers; a session is locked while its process lives
//! layers/<algo>/<hex>/      fs/ (the unpacked layer), layer.json, seal (one digest over fs/), settled (synced to the disk),
//!                           inherited (which parts depend on the layers below), origins (who may use a private layer),
//!                           blob-<hex> (the compressed layer, cached for other agents)
//! manifests/<algo>/<hex>    as received; verified again at each reading
//! configs/<algo>/<hex>
//! partial/<algo>/<hex>      blobs that did not arrive completely
//! names/<hash>.json         the manifest of a name; the file's time is that of the last use
//! key                       HMAC key for fingerprints of the credentials of pulls, which are not stored themselves
//! snapshots/<hash>.json     which layers a container's root file system uses
//! l/<short>                 links to layers' fs, short enough for mount options
//! ```
//!
//! Everything becomes visible by a rename of something complete. A layer is usable at once after its rename. After
//! `syncfs`, the file `settled` records that its content also survives a power failure. A layer without that file that
//! was written before the last boot is removed.
//!
//! Containers hold shared locks on their layers, which protects these from garbage collection.

mod app_grants;
mod blobs;
mod collect;
mod config;
mod content;
mod cpu;
mod error;
mod files;
mod image;
mod inspect;
mod layers;
mod names;
mod origins;
mod partial;
mod prune;
mod remove;
mod seal;
mod shared;
mod staging;
mod verify;

pub use config::StoreConfig;
pub use error::StoreError;
pub use image::{Image, ImageSummary, Layer, Removed};
pub use inspect::{Inspection, LayerInspection};
pub use prune::{PrunePolicy, PruneReport};
pub use verify::{Problem, Verification};

pub(crate) use app_grants::AppGrant;
pub(crate) use blobs::BlobFile;
pub(crate) use error::is_no_space;
pub(crate) use files::Root;
pub(crate) use layers::{LayerLease, LayerRecord};
pub(crate) use names::{CredentialFingerprint, ImageRecord};
pub(crate) use origins::{LayerAccess, LayerOrigin};
pub(crate) use partial::Partial;
pub(crate) use shared::StoredBlob;
pub(crate) use staging::StagedLayer;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use futures_util::future::BoxFuture;
use layers::SyncLocks;
use staging::StagingArea;

use crate::digest::Digest;
use crate::limits::Limits;
use crate::local::FileIdentity;
use crate::peer::{self, ImageId, Peers, Served, SharedImage, Tracker, Traffic};
use crate::progress::Progress;
use crate::pull::{InFlightPulls, PullError, PullOptions, Resolved};
use crate::reference::{ArchiveRef, ImageName, NameError};
use crate::registry::{Access, Registries};
use crate::signature::ImagePolicy;
use crate::snapshot::{Inheritance, OverlaySnapshotter, Snapshot, Snapshotter};

/// An image store on this host. Cheap to clone; several processes may open the same store.
#[derive(Clone)]
pub struct ImageStore {
    state: Arc<StoreState>,
}

/// The opened store, shared by all handles and pulls.
pub(crate) struct StoreState {
    pub(crate) root: Root,
    pub(crate) limits: Limits,
    pub(crate) local_dirs: Option<Vec<PathBuf>>,
    /// The directory of archives that replaces registries.
    archive_dir: Option<PathBuf>,
    pub(crate) policy: Option<ImagePolicy>,
    pub(crate) registries: Registries,
    pub(crate) flights: InFlightPulls,
    pub(crate) peers: Peers,
    pub(crate) staging: StagingArea,
    /// Leases that this process holds, shared by all images that need the layer.
    leases: Mutex<HashMap<Digest, Weak<LayerLease>>>,
    /// HMAC key for fingerprints of credentials.
    pub(crate) fingerprint_key: [u8; 32],
    sync_locks: Arc<SyncLocks>,
    /// Extra top layers of images, by the directories of their layers.
    inheritances: Mutex<HashMap<Vec<PathBuf>, Arc<Inheritance>>>,
    /// Compressed archives that were read, by image name.
    pub(crate) known_archives: Mutex<HashMap<String, FileIdentity>>,
    /// Registries that have lately not responded, and since when.
    pub(crate) silent_registries: Mutex<HashMap<String, Instant>>,
}

impl StoreState {
    /// Runs `work` on a thread that may block.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let store = self.clone();
        crate::pull::blocking(move || work(&store)).await
    }
}

impl ImageStore {
    /// Opens the store. Creates it if missing, and removes what a crash left behind.
    ///
    /// # Errors
    /// The directory can't be created or read, or no TLS provider is installed in this process
    /// (`x509::crypto_provider().install_default()`).
    pub async fn open(config: StoreConfig) -> Result<Self, StoreError> {
        if rustls::crypto::CryptoProvider::get_default().is_none() {
            return Err(StoreError::NoCryptoProvider);
        }
        crate::pull::blocking(move || Self::open_blocking(config)).await
    }

    /// Whether the directory is a store; does not create one. Blocks on the disk.
    pub fn is_at(root: &Path) -> bool {
        Root::is_at(root)
    }

    fn open_blocking(config: StoreConfig) -> Result<Self, StoreError> {
        let root = Root::open(&config.root)?;
        let (staging, fingerprint_key) = {
            let _locked = root.lock()?;
            let staging = StagingArea::create(&root)?;
            layers::remove_unsynced(&root)?;
            partial::sweep(&root, partial::MAX_PARTIAL_AGE, false)?;
            (staging, names::fingerprint_key(&root)?)
        };

        let state = StoreState {
            flights: InFlightPulls::default(),
            peers: Peers::default(),
            leases: Mutex::default(),
            sync_locks: Arc::default(),
            inheritances: Mutex::default(),
            silent_registries: Mutex::default(),
            known_archives: Mutex::default(),
            limits: config.limits.clone(),
            local_dirs: config.local_dirs.clone(),
            archive_dir: config.archive_dir(),
            policy: config.policy.clone(),
            registries: Registries::new(config, Access::Pull),
            staging,
            fingerprint_key,
            root,
        };

        state.sync_in_background();
        Ok(Self { state: Arc::new(state) })
    }

    /// Parses an image name with this store's default registry.
    pub fn name(&self, text: &str) -> Result<ImageName, NameError> {
        let name = ImageName::parse(text, &self.state.registries.default)?;

        // Mesos: the directory also serves names that have a registry.
        if let Some(dir) = &self.state.archive_dir
            && let ImageName::Registry(reference) = &name
            && reference.registry != crate::CLUSTER_REGISTRY
        {
            return Ok(ImageName::Archive(ArchiveRef::in_directory(dir, text, reference)));
        }
        Ok(name)
    }

    /// Makes sure that the image is in the store. An image that is already there needs no request, unless
    /// `force` is set (Mesos: `cached=false`). Concurrent pulls of the same image are merged. Each call applies the
    /// current [`ImagePolicy`], also to a stored image.
    ///
    /// # Errors
    /// See [`PullError`]; a failed pull leaves nothing unfinished behind.
    pub fn pull(
        &self,
        name: &ImageName,
        options: PullOptions,
        progress: Arc<dyn Progress>,
    ) -> BoxFuture<'static, Result<Image, PullError>> {
        Box::pin(crate::pull::pull(self.state.clone(), name.clone(), options, progress))
    }

    /// Asks the registry which image a name refers to. During an outage the copy of this store or of another agent is
    /// the answer; after a refusal only that of this store, unless `force` is set. `prefer_stored` looks here first.
    pub fn resolve(
        &self,
        name: ImageName,
        options: PullOptions,
        prefer_stored: bool,
    ) -> BoxFuture<'static, Result<Resolved, PullError>> {
        Box::pin(crate::pull::resolve(self.state.clone(), name, options, prefer_stored))
    }

    /// The image, if it is completely in the store and available to pulls with any credentials; sends no request, and
    /// ignores the policy. Blocks on the disk.
    pub fn cached(&self, name: &ImageName) -> Result<Option<Image>, StoreError> {
        self.state.load(name, None, None)
    }

    /// Grants a stored digest to an [app](PullOptions::app) that is known to have pulled it. Blocks on the disk.
    pub fn adopt(&self, name: &ImageName, app: &str) -> Result<(), StoreError> {
        self.state.adopt(name, app)
    }

    /// All names in the store, in order. Blocks on the disk.
    pub fn list(&self) -> Result<Vec<ImageSummary>, StoreError> {
        self.state.list()
    }

    /// Removes a name, and the layers and documents that no other name needs.
    ///
    /// # Errors
    /// [`StoreError::NotFound`]; [`StoreError::InUse`] while an [`Image`] handle (of any process) or a snapshot
    /// still needs a layer that would be removed.
    pub async fn remove(&self, name: &ImageName) -> Result<Removed, StoreError> {
        let name = name.clone();
        self.state.blocking(move |state| state.remove(&name)).await
    }

    /// Removes layers and documents that no name needs and that aren't in use, for example after a failed pull, and
    /// names according to the policy. Safe at any time: images that containers are being started from stay.
    pub async fn prune(&self, policy: PrunePolicy) -> Result<PruneReport, StoreError> {
        self.state.blocking(move |state| state.prune(&policy)).await
    }

    /// Protects a name from pruning (`pinned`), or removes that protection. Blocks on the disk.
    pub fn pin(&self, name: &ImageName, pinned: bool) -> Result<(), StoreError> {
        self.state.pin(name, pinned)
    }

    /// Details of an image in the store. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::NotFound`], also if its manifest or configuration is damaged.
    pub fn inspect(&self, name: &ImageName) -> Result<Inspection, StoreError> {
        self.state.inspect(name)
    }

    /// Verifies everything in the store by its digests. With `repair`, damaged parts that aren't in use are removed,
    /// and so are names with missing parts, so that the next pull downloads them.
    ///
    /// # Errors
    /// The store can't be read at all; damage is part of the result instead.
    pub async fn verify(&self, repair: bool) -> Result<Verification, StoreError> {
        self.state.blocking(move |state| state.verify(repair)).await
    }

    /// Leaves it to the next process that opens the store to sync new layers to the disk. For a process that exits after
    /// its pull: its exit would wait for the whole file system to be synced, and then leave no record of that.
    pub fn defer_sync(&self) {
        self.state.defer_sync();
    }

    /// Waits until every layer has the seal that [`ImageStore::verify`] compares with. Seals are also written in the
    /// background, but a process that pulls and exits should not leave that to the next one.
    pub async fn seal(&self) -> Result<(), StoreError> {
        self.state.blocking(StoreState::seal).await
    }

    /// Prepares directories for a root file system of the image in `dir`, which must be on a file system that overlayfs
    /// can write to. Nothing is mounted. Until [`Snapshot::remove`] the layers can't be removed, not even by another
    /// process or after a restart. Blocks on the disk.
    pub fn snapshot(&self, image: &Image, dir: &Path) -> Result<Snapshot, StoreError> {
        self.snapshot_with(&OverlaySnapshotter::default(), image, dir)
    }

    /// As [`ImageStore::snapshot`], with another snapshotter.
    pub fn snapshot_with(
        &self,
        snapshotter: &dyn Snapshotter,
        image: &Image,
        dir: &Path,
    ) -> Result<Snapshot, StoreError> {
        self.state.snapshot(snapshotter, image, dir)
    }

    /// Keeps the image's layers in the store as long as `dir` exists: for a writable layer that outlives its snapshot.
    /// [`ImageStore::find_snapshot`] finds it, too. Blocks on the disk.
    pub fn keep_layers(&self, image: &Image, dir: &Path) -> Result<(), StoreError> {
        self.state.keep_layers(image, dir)
    }

    /// The snapshot that an earlier process created in `dir`, so that it can be removed.
    pub fn find_snapshot(&self, dir: &Path) -> Result<Option<Snapshot>, StoreError> {
        self.state.find_snapshot(dir)
    }
}

/// Peer-to-peer distribution.
impl ImageStore {
    /// Makes later pulls use other agents. Only the first call has an effect.
    pub fn set_tracker(&self, tracker: Arc<dyn Tracker>) {
        let _ = self.state.peers.tracker.set(tracker);
    }

    /// At most `limit` images of which other agents can get layers, most recently used first. Blocks on the disk.
    pub fn shared_images(&self, limit: usize) -> Result<Vec<SharedImage>, StoreError> {
        self.state.shared_images(limit)
    }

    /// Reads a blob of an image from an offset on, for an agent that may have the image. Waits some seconds for a blob
    /// that is being pulled.
    pub fn serve(&self, image: ImageId, blob: Digest, from: u64) -> BoxFuture<'static, Served> {
        Box::pin(peer::serve(self.state.clone(), image, blob, from))
    }

    /// Verifies a cached blob of an image, and removes it if it is damaged. Blocks on the disk.
    pub fn recheck_blob(&self, image: &ImageId, blob: &Digest) {
        peer::recheck(&self.state, image, blob);
    }

    /// Evicts the least recently used blobs until the cache has at most `limit` bytes, and at most a tenth of the file
    /// system. Returns its size. Blocks on the disk.
    pub fn trim_blobs(&self, limit: u64) -> Result<u64, StoreError> {
        self.state.trim_blobs(limit)
    }

    /// The bytes of layers that were received and sent.
    pub fn traffic(&self) -> Traffic {
        self.state.peers.traffic()
    }
}

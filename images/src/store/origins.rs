//! Access control for stored layers and documents. Any image can name any digest, so a name proves nothing: a private
//! layer belongs to the repositories that have shown to have it. Layers without the file `origins` are public.

use serde::{Deserialize, Serialize};

use super::error::StoreError;
use super::layers::write_new;
use super::staging::StagedLayer;
use super::{StoreState, files};
use crate::digest::Digest;
use crate::reference::ImageName;
use crate::source::Origin;

const FILE: &str = "origins";
/// Repositories beyond this number must show again that they have the layer.
const MAX_ORIGINS: usize = 64;

/// A repository that has a layer as this blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LayerOrigin {
    #[serde(flatten)]
    pub(crate) origin: Origin,
    pub(crate) blob: Digest,
}

/// The proof that a repository must give to use a stored layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LayerAccess {
    Granted,
    /// Its registry has sent this blob before, so it is enough that the registry confirms it for this repository.
    Confirm,
    Download,
}

impl StagedLayer {
    /// Makes the layer private before it becomes visible.
    pub(crate) fn set_origin(&self, origin: &LayerOrigin) -> Result<(), StoreError> {
        let path = self.dir.join(FILE);
        let write = || write_new(&self.handle, FILE, &serde_json::to_vec(&[origin])?);
        write().map_err(|error| StoreError::io("write", &path, error))
    }
}

impl StoreState {
    /// The origins of a layer; none if it is public. A damaged file lists no origin.
    fn origins(&self, diff_id: &Digest) -> Result<Option<Vec<LayerOrigin>>, StoreError> {
        let path = self.root.by_digest("layers", diff_id).join(FILE);
        let exists = path.try_exists().map_err(|error| StoreError::io("read", &path, error))?;
        exists.then(|| Ok(files::read_record(&path)?.unwrap_or_default())).transpose()
    }

    /// The proof that the repository `requester` must give before it may use the stored layer.
    pub(crate) fn layer_access(
        &self,
        diff_id: &Digest,
        requester: &LayerOrigin,
    ) -> Result<LayerAccess, StoreError> {
        let Some(known) = self.origins(diff_id)? else { return Ok(LayerAccess::Granted) };
        let is_same_blob = |known: &LayerOrigin| {
            known.origin.registry == requester.origin.registry && known.blob == requester.blob
        };
        if known.iter().any(|known| known.origin == requester.origin) {
            Ok(LayerAccess::Granted)
        } else if known.iter().any(is_same_blob) {
            Ok(LayerAccess::Confirm)
        } else {
            Ok(LayerAccess::Download)
        }
    }

    /// Records that a repository has a leased layer. `None` stands for a public one, which makes the layer public.
    pub(crate) fn add_origin(&self, diff_id: &Digest, origin: Option<LayerOrigin>) -> Result<(), StoreError> {
        let Some(mut origins) = self.origins(diff_id)? else { return Ok(()) };
        let path = self.root.by_digest("layers", diff_id).join(FILE);
        match origin {
            None => files::remove_file(&path).map(drop),
            Some(origin) if origins.contains(&origin) => Ok(()),
            Some(origin) => {
                origins.insert(0, origin);
                origins.truncate(MAX_ORIGINS);
                self.root.write_record(&path, &origins)
            }
        }
    }

    /// A stored manifest or configuration, if it belongs to a public image or to one of this repository.
    pub(crate) fn document_for(
        &self,
        origin: &Origin,
        kind: &'static str,
        digest: &Digest,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        // Local images are read for each container, which is cheaper than the search.
        let Some(registry) = &origin.registry else { return Ok(None) };
        let Some(document) = self.document(kind, digest)? else { return Ok(None) };
        let records = self.image_records()?;
        let mut referrers =
            records.iter().filter(|record| record.manifest == *digest || record.config == *digest);
        let is_allowed = referrers.any(|record| match record.image_name() {
            Some(ImageName::Registry(name)) => {
                let is_public = record.grants.is_none();
                is_public || (name.registry == *registry && name.repository == origin.repository)
            }
            _ => false,
        });
        Ok(is_allowed.then_some(document))
    }
}

//! Finds the stored images and blobs that other agents can get.

use std::cmp::Reverse;

use super::error::StoreError;
use super::{ImageRecord, StoreState};
use crate::digest::Digest;
use crate::peer::{ImageId, SharedImage, repository_of, signature_blob};
use crate::reference::ImageName;

/// A blob of a stored image.
pub(crate) enum StoredBlob {
    /// The image has no such blob, or the store has lost it.
    Missing,
    Document(Vec<u8>),
    /// A layer of the image; its compressed blob is not necessarily in the cache.
    Layer {
        diff_id: Digest,
        size: u64,
    },
}

impl ImageRecord {
    /// None for an image that was never pulled with a tracker.
    fn shared_id(&self) -> Option<ImageId> {
        let ImageName::Registry(name) = self.image_name()? else { return None };
        let id = ImageId { repository: repository_of(&name), digest: self.top.clone() };
        (!self.resolutions.is_empty()).then_some(id)
    }
}

impl StoreState {
    /// Finds a blob of an image; none if the image is not in the store. The image's pull has proved access to all layers.
    pub(crate) fn find_shared(&self, image: &ImageId, blob: &Digest) -> Option<StoredBlob> {
        let is_wanted =
            |record: &ImageRecord| record.top == image.digest && record.shared_id().as_ref() == Some(image);
        // Several tags may refer to the image, and some may have been pulled before it needed a signature.
        let records = self.image_records().ok()?.into_iter().filter(is_wanted);
        let record = records.max_by_key(|record| (record.signature.is_some(), record.pulled_at))?;
        if *blob == signature_blob() {
            return Some(
                record
                    .signature
                    .map_or(StoredBlob::Missing, |signature| StoredBlob::Document(signature.encode())),
            );
        }
        if [&record.top, &record.manifest, &record.config].contains(&blob) {
            let kind = if *blob == record.config { "configs" } else { "manifests" };
            return Some(self.document(kind, blob).ok()?.map_or(StoredBlob::Missing, StoredBlob::Document));
        }
        Some(match self.parts(&record).ok()??.layers.into_iter().find(|layer| layer.digest == *blob) {
            Some(layer) => StoredBlob::Layer { diff_id: layer.diff_id, size: layer.size },
            None => StoredBlob::Missing,
        })
    }

    /// The most recently used images that have a blob in the cache.
    pub(super) fn shared_images(&self, limit: usize) -> Result<Vec<SharedImage>, StoreError> {
        let mut records = self.image_records()?;
        records.sort_by_cached_key(|record| Reverse(self.used_at(record)));

        let mut images: Vec<SharedImage> = Vec::new();
        // Several names may refer to one image; their resolutions and grants are merged into one entry.
        for record in records {
            let Some(id) = record.shared_id() else { continue };
            let app_grants = record.app_grants.iter().map(|grant| grant.0.clone());
            if let Some(listed) = images.iter_mut().find(|image| image.id == id) {
                listed.app_grants.extend(app_grants);
                listed.resolutions.extend(record.resolutions);
            } else if images.len() < limit
                && let Some(parts) = self.parts(&record)?
            {
                let layers = parts.layers.iter();
                let cached_layers =
                    layers.filter(|it| self.blob_path(&it.diff_id, &it.digest).exists()).count();
                let is_complete = cached_layers == parts.layers.len();
                if cached_layers > 0 {
                    images.push(SharedImage {
                        id,
                        is_complete,
                        resolutions: record.resolutions,
                        app_grants: app_grants.collect(),
                    });
                }
            }
        }

        for image in &mut images {
            image
                .resolutions
                .sort_by_cached_key(|it| (Reverse(it.resolved_at), it.tag.clone(), it.login.clone()));
            image.resolutions.dedup();
        }
        Ok(images)
    }
}

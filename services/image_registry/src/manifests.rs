//! Stores and finds images.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use images::{Algorithm, Digest};
use model::cluster_images::{HOST, Repository, is_valid_tag};
use serde::Deserialize;

use crate::catalog::{Catalog, Entry, Image, Records};
use crate::error::{Error, Result, invalid};
use crate::eviction::Room;
use crate::{Registry, now};

const MANIFESTS: [&str; 2] =
    ["application/vnd.oci.image.manifest.v1+json", "application/vnd.docker.distribution.manifest.v2+json"];
const INDEXES: [&str; 2] =
    ["application/vnd.oci.image.index.v1+json", "application/vnd.docker.distribution.manifest.list.v2+json"];
/// Maximum number of blobs of an image, with all its platforms.
const MAX_BLOBS: usize = 512;
/// Maximum number of manifests of a top-level path, and of its tags.
pub(crate) const MAX_IMAGES: usize = 1000;
/// Maximum number of digests in the entries of a top-level path, including removed ones. It bounds the catalog.
const MAX_DIGESTS: usize = 100_000;

#[derive(Deserialize)]
struct Document {
    #[serde(rename = "mediaType")]
    media_type: Option<String>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: Digest,
    size: u64,
}

/// The parts of a manifest, or of an index whose entries are in `records`.
fn parse(bytes: &[u8], content_type: &str, records: &Records) -> Result<Image> {
    let document: Document =
        serde_json::from_slice(bytes).map_err(|why| Error::BadManifest(why.to_string()))?;
    let media_type = document.media_type.unwrap_or_else(|| content_type.to_owned());

    let mut blobs = BTreeMap::new();
    match (document.config, document.manifests) {
        (Some(config), None) if MANIFESTS.contains(&media_type.as_str()) => {
            blobs.extend(
                document.layers.into_iter().flatten().chain([config]).map(|part| (part.digest, part.size)),
            );
        }
        (None, Some(entries)) if INDEXES.contains(&media_type.as_str()) => {
            for Descriptor { digest, .. } in entries {
                let (_, child) = records.find(&digest.to_string()).ok_or(Error::Incomplete(digest))?;
                blobs.extend(child.value.blobs.clone());
            }
        }
        _ => {
            return Err(Error::BadManifest(
                "expected a manifest or an index of OCI, or of Docker's schema 2".to_owned(),
            ));
        }
    }

    if blobs.len() > MAX_BLOBS {
        return Err(Error::BadManifest(format!("it has more than {MAX_BLOBS} blobs")));
    }
    Ok(Image { media_type, blobs, uptime: 0 })
}

/// Requires room for one more manifest and tag.
fn check_counts(registry: &Registry, catalog: &Catalog, path: &str) -> Result<()> {
    let (mut images, mut tags, mut digests) = (0, 0, 0);
    for repository in catalog.repositories.keys().filter(|name| name.top_level() == path) {
        let records = registry.visible(catalog, repository);
        images += records.live().count();
        tags += records.tags.values().filter(|tag| tag.is_live()).count();
        digests += records.tags.len()
            + records.images.values().map(|image| image.value.blobs.len() + 1).sum::<usize>();
    }
    if images >= MAX_IMAGES || tags >= MAX_IMAGES {
        let advice = format!("delete unused ones with `tepui image prune --cluster {path}`");
        return Err(Error::Denied(format!(
            "{path} has reached its quota of {MAX_IMAGES} images or tags; {advice}"
        )));
    }
    if digests >= MAX_DIGESTS {
        let advice = "use an outside registry with --build_registry";
        return Err(Error::Denied(format!(
            "the current and recently deleted images of {path} have {MAX_DIGESTS} layers; {advice}"
        )));
    }
    Ok(())
}

pub(crate) fn full_name(repository: &Repository, target: &str) -> String {
    format!("{HOST}/{repository}{}{target}", if is_valid_tag(target) { ':' } else { '@' })
}

impl Registry {
    /// Stores a manifest under a tag or its digest, on a majority of the servers.
    pub(crate) async fn put_image(
        self: &Arc<Self>,
        repository: &Repository,
        target: &str,
        content_type: &str,
        bytes: Bytes,
    ) -> Result<Digest> {
        let digest = Digest::of(Algorithm::Sha256, &bytes);
        if !is_valid_tag(target) {
            let expected = target.parse::<Digest>().map_err(|_| invalid("expected a tag or a digest"))?;
            if expected != digest {
                return Err(Error::WrongDigest { expected, actual: digest });
            }
        }

        self.refresh().await?;
        let catalog = self.catalog();
        let visible = self.visible(&catalog, repository);
        let mut image = parse(&bytes, content_type, &visible)?;

        // An unchanged image can be pushed again with a full quota.
        let path = repository.top_level();
        if visible.find(target).is_none_or(|(existing, _)| *existing != digest)
            && check_counts(self, &catalog, &path).is_err()
        {
            Box::pin(self.make_room(&path, Room { bytes: 0, images: 1 })).await?;
            check_counts(self, &self.catalog(), &path)?;
        }

        let size = bytes.len() as u64;
        self.claim_all(repository.clone(), image.blobs.clone()).await?;
        // The manifest is stored as a blob too, unless it is there already.
        if self.claim_all(repository.clone(), [(digest.clone(), size)].into()).await.is_err() {
            let partial = self.begin_upload(repository.clone(), size).await?;
            let partial = self.receive(partial, Body::from(bytes)).await?;
            self.finish_upload(partial, digest.clone()).await?;
        }
        image.blobs.insert(digest.clone(), size);

        self.replicate(repository, &image).await?;
        Box::pin(self.add_entry(repository, &digest, &image)).await?;

        if is_valid_tag(target) {
            let tag =
                Entry::after(self.catalog().records(repository).tags.get(target), digest.clone(), now());
            let change = Records { tags: [(target.to_owned(), tag)].into(), ..Records::default() };
            self.commit(Catalog::of(repository, change)).await?;
        }
        Ok(digest)
    }

    /// Lists an image, and then checks it: of concurrent pushes to several servers, the last one sees all others.
    async fn add_entry(
        self: &Arc<Self>,
        repository: &Repository,
        digest: &Digest,
        image: &Image,
    ) -> Result<()> {
        let catalog = self.catalog();
        let mut change = Records::default();
        let uptime = self.uptime();

        // The manifests of an index are renewed with it, so that a concurrent garbage collection can't remove them.
        for (part, entry) in self.visible(&catalog, repository).live() {
            if image.blobs.contains_key(part) {
                let renewed = Image { uptime, ..entry.value.clone() };
                change.images.insert(part.clone(), Entry::after(Some(entry), renewed, now()));
            }
        }

        let previous = catalog.records(repository).images.get(digest);
        let entry = Entry::after(previous, Image { uptime, ..image.clone() }, now());
        let is_new = change.images.insert(digest.clone(), entry.clone()).is_none();
        self.commit(Catalog { uptime, ..Catalog::of(repository, change) }).await?;

        let checked = self.check_entry(repository, image, is_new).await;
        if checked.is_err() && is_new {
            let change =
                Records { images: [(digest.clone(), entry.removal(now()))].into(), ..Records::default() };
            self.commit(Catalog::of(repository, change)).await?;
        }
        checked
    }

    /// Checks a listed image: makes room if a new one exceeds the quota, and confirms that a majority has its blobs.
    async fn check_entry(
        self: &Arc<Self>,
        repository: &Repository,
        image: &Image,
        is_new: bool,
    ) -> Result<()> {
        self.refresh().await?;
        let path = repository.top_level();
        let limit = self.limit(&path);
        let mut attempt = 0;
        while is_new && self.listed_bytes(&path) > limit {
            self.recover(Error::Quota { path: path.clone(), limit }, &path, 0, attempt).await?;
            attempt += 1;
        }
        // Until the entry existed, a user's deletion could take its blobs.
        self.claim_all(repository.clone(), image.blobs.clone()).await?;
        self.replicate(repository, image).await
    }

    /// Resets the age of each blob. Fails if one is missing here, or has another size.
    async fn claim_all(self: &Arc<Self>, repository: Repository, blobs: BTreeMap<Digest, u64>) -> Result<()> {
        self.blocking(move |registry| {
            let missing =
                blobs.into_iter().find(|(digest, size)| registry.claim(&repository, digest) != Some(*size));
            missing.map_or(Ok(()), |(digest, _)| Err(Error::Incomplete(digest)))
        })
        .await
    }

    pub(crate) fn known_image(&self, repository: &Repository, target: &str) -> Option<(Digest, Image)> {
        let catalog = self.catalog();
        self.visible(&catalog, repository)
            .find(target)
            .map(|(digest, entry)| (digest.clone(), entry.value.clone()))
    }

    /// Finds an image by tag or digest. A tag needs a majority, since this server may have missed its last push.
    pub(crate) async fn find_image(
        self: &Arc<Self>,
        repository: &Repository,
        target: &str,
    ) -> Result<(Digest, Image)> {
        if is_valid_tag(target) || self.known_image(repository, target).is_none() {
            self.refresh().await?;
        }
        self.known_image(repository, target).ok_or_else(|| Error::NoManifest(full_name(repository, target)))
    }

    /// The size of a blob that belongs to an image of the repository.
    pub(crate) fn listed_size(&self, repository: &Repository, digest: &Digest) -> Option<u64> {
        let catalog = self.catalog();
        self.visible(&catalog, repository)
            .live()
            .find_map(|(_, entry)| entry.value.blobs.get(digest).copied())
    }
}

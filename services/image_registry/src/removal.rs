//! Deletes images at a user's request. What runs now, or would run when it is started, is never deleted.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use images::Digest;
use model::cluster_images::{Prune, Pruned, Repository, is_valid_tag};

use crate::catalog::{Catalog, Records};
use crate::error::{Error, Result, invalid};
use crate::manifests::full_name;
use crate::{HOUR, Registry, Scope, Uses, now};

/// The change that removes a repository's unused images; with `includes_tagged`, the tagged ones too.
fn unused(
    repository: &Repository,
    records: &Records,
    uses: &Uses,
    uptime: i64,
    includes_tagged: bool,
) -> Records {
    let is_used = |digest: &Digest| {
        let mut targets = records.tags_of(digest).into_iter().chain([digest.to_string()]);
        targets.any(|target| uses.user(repository, &target).is_some())
    };
    // cosign tags a signature with the digest of its image.
    let signs_used = |tag: &String| {
        let signed = tag.trim_end_matches(".sig").replacen('-', ":", 1).parse::<Digest>();
        signed.is_ok_and(|signed| is_used(&signed))
    };

    let newest = records.live().map(|(_, entry)| entry.push_order()).max();
    let roots = records.live().filter(|&(digest, entry)| {
        let tags = records.tags_of(digest);
        // The `tepui apply` that pushed the newest image may be about to deploy it.
        let is_pending = Some(entry.push_order()) == newest && uptime - entry.value.uptime < HOUR;
        is_used(digest)
            || if includes_tagged { tags.iter().any(signs_used) } else { is_pending || !tags.is_empty() }
    });
    let kept: BTreeSet<&Digest> = roots.flat_map(|(_, entry)| entry.value.blobs.keys()).collect();

    let images = records.live().filter(|&(digest, _)| !kept.contains(digest));
    let tags = records.tags.iter().filter(|(_, tag)| tag.is_live() && !kept.contains(&tag.value));
    Records {
        images: images.map(|(digest, entry)| (digest.clone(), entry.removal(now()))).collect(),
        tags: tags.map(|(name, tag)| (name.clone(), tag.removal(now()))).collect(),
    }
}

impl Registry {
    async fn active_uses(&self) -> Result<Uses> {
        let uses = self.cluster.uses(Scope::Active).await;
        uses.ok_or_else(|| Error::Unavailable("it is unknown which images are in use".to_owned()))
    }

    /// Removes the unused images below a path, unless it is a dry run. Returns their names and the bytes that this frees.
    pub(crate) async fn prune(self: &Arc<Self>, request: Prune) -> Result<Pruned> {
        self.refresh().await?;
        let catalog = self.catalog();
        let uses = self.active_uses().await?;
        let mut change = Catalog::default();
        let mut names = Vec::new();
        for repository in catalog.repositories.keys() {
            if Path::new(&repository.directory()).starts_with(&request.path) {
                let visible = self.visible(&catalog, repository);
                let removed = unused(repository, &visible, &uses, self.uptime(), request.all);
                names.extend(removed.images.keys().map(|digest| full_name(repository, &digest.to_string())));
                change.repositories.insert(repository.clone(), removed);
            }
        }
        let mut after = Catalog::clone(&catalog);
        after.merge(change.clone(), now());
        if !request.dry_run {
            self.commit(change).await?;
            self.discard(Some(request.path)).await?;
        }
        Ok(Pruned { names, bytes: catalog.bytes(|_, _| true).saturating_sub(after.bytes(|_, _| true)) })
    }

    /// Removes a tag, and its image unless that has another one. A digest removes the image with all its tags.
    pub(crate) async fn remove_image(self: &Arc<Self>, repository: &Repository, target: &str) -> Result<()> {
        self.refresh().await?;
        let name = full_name(repository, target);
        let catalog = self.catalog();
        let visible = self.visible(&catalog, repository);
        let (digest, entry) = visible.find(target).ok_or_else(|| Error::NoManifest(name.clone()))?;

        let mut change = Records::default();
        let tags = visible.tags_of(digest);
        for tag in &tags {
            if tag == target || !is_valid_tag(target) {
                change.tags.insert(tag.clone(), visible.tags[tag].removal(now()));
            }
        }

        let is_in_index =
            visible.live().any(|(other, index)| other != digest && index.value.blobs.contains_key(digest));
        if is_in_index && !is_valid_tag(target) {
            return Err(invalid(format!("{name} is a part of an index; delete that first")));
        }

        let mut targets: Vec<String> = change.tags.keys().cloned().collect();
        if change.tags.len() == tags.len() && !is_in_index {
            change.images.insert(digest.clone(), entry.removal(now()));
            targets.push(digest.to_string());
        }

        let uses = self.active_uses().await?;
        if let Some(user) = targets.iter().find_map(|target| uses.user(repository, target)) {
            return Err(Error::InUse { image: name, user: user.to_owned() });
        }

        self.commit(Catalog::of(repository, change)).await?;
        self.discard(None).await
    }
}

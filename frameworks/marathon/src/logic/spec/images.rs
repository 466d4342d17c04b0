//! The images that a definition needs, and the digests that its instances run.

use std::collections::{BTreeMap, BTreeSet};

use api::PathId;
use model::image_pull::{ImageInfo, PullRequest, ResolvedImages, is_local, is_tag, may_hold_credentials};
use model::secrets::{SecretTarget, SecretUse};
use scheduling::container::ContainerType;
use serde::{Deserialize, Serialize};

use super::{PodContainer, Spec};

/// The images of a version. An entry without a digest gets that of the first instance that runs. Definitions of earlier
/// releases have no entries, and agents resolve their tags.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Pins {
    pub images: ResolvedImages,
    /// In a request: the names whose images it leaves to Marathon.
    #[serde(skip)]
    pub open: BTreeSet<String>,
    /// In a request: whether the user asks for the current images of the tags.
    #[serde(skip)]
    pub pull: bool,
}

impl PartialEq for Pins {
    fn eq(&self, other: &Pins) -> bool {
        self.images == other.images
    }
}

impl Eq for Pins {}

impl Pins {
    pub fn is_empty(&self) -> bool {
        self.images.is_empty()
    }
}

/// An image, and how it is pulled.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WantedImage {
    /// Its name.
    pub name: String,
    /// Whether the registry is asked even if the agent has the image.
    pub force: bool,
    /// Path of the secret with the registry credentials.
    pub secret: Option<String>,
    /// Whether tasks may find credentials among their fetched files, which nothing has before a launch.
    pub may_fetch_credentials: bool,
}

impl WantedImage {
    /// The request that pulls it for an app, without agents.
    pub(crate) fn request(&self, app: &PathId) -> PullRequest {
        PullRequest {
            image: self.name.clone(),
            force: self.force,
            secret: self.secret.clone(),
            path: app.to_string(),
            ..PullRequest::default()
        }
    }
}

impl Spec {
    /// Whether tags are resolved to digests. A label can turn that off.
    pub(crate) fn pins_images(&self) -> bool {
        self.options().pin_images != Some(false)
    }

    /// Records what an image name was resolved to, without the digest if pinning is off.
    pub(crate) fn set_image(&mut self, name: String, mut image: ImageInfo) {
        if !self.pins_images() {
            image.digest.clear();
        }
        self.pins.images.insert(name, image);
    }

    /// The name of an image in a task, and whether its pull is forced. A digest can't move, and runs wherever it is
    /// stored even if the registry has deleted it.
    pub(crate) fn launched_image(&self, name: &str, force: bool) -> (String, bool) {
        let pinned = self.pins.images.get(name).map(|image| image.pin(name)).filter(|pinned| pinned != name);
        let may_move = is_tag(name) || is_local(name);
        pinned.map_or_else(|| (name.to_owned(), force && may_move), |pinned| (pinned, false))
    }

    /// Whether a tag should have a digest, but couldn't be resolved so far.
    pub(crate) fn lacks_digest(&self, name: &str) -> bool {
        self.pins.images.get(name).is_some_and(|image| image.digest.is_empty())
            && is_tag(name)
            && self.pins_images()
    }

    /// The known digests by image name.
    pub(crate) fn digests(&self) -> BTreeMap<String, String> {
        let resolved = self.pins.images.iter().filter(|(_, image)| !image.digest.is_empty());
        resolved.map(|(name, image)| (name.clone(), image.digest.clone())).collect()
    }

    /// An entry for each image, so that a definition with these gets none from another version.
    pub(crate) fn resolved_images(&self) -> ResolvedImages {
        self.images()
            .map(|name| (name.to_owned(), self.pins.images.get(name).cloned().unwrap_or_default()))
            .collect()
    }

    /// The images that agents pull for it from registries.
    pub(in crate::logic) fn registry_images(&self) -> Vec<WantedImage> {
        let launched = |image: WantedImage| {
            let (name, force) = self.launched_image(&image.name, image.force);
            WantedImage { name, force, ..image }
        };
        self.wanted_images().into_iter().filter(|image| !is_local(&image.name)).map(launched).collect()
    }

    /// The images that another agent must have before an instance stops to move there.
    pub(crate) fn images_for_move(&self) -> Vec<WantedImage> {
        if self.options().pull_first == Some(false) { Vec::new() } else { self.registry_images() }
    }

    /// The images of its containers and volumes as it names them, without duplicates.
    pub(crate) fn wanted_images(&self) -> Vec<WantedImage> {
        let may_fetch_credentials =
            self.container.as_ref().is_some_and(|container| container.r#type == ContainerType::Docker)
                && self.fetch.iter().any(|file| may_hold_credentials(&file.uri, file.dest_path.as_deref()));
        let wanted_image = |name: &str, force: bool, container: Option<&PodContainer>| {
            let is_for_pull = |secret_use: &SecretUse| secret_use.target == SecretTarget::PullConfig;
            let secret =
                self.secret_uses(container).into_iter().find(is_for_pull).map(|secret_use| secret_use.source);
            WantedImage { name: name.to_owned(), force, secret, may_fetch_credentials }
        };

        let mut images: Vec<WantedImage> = match &self.pod {
            Some(pod) => {
                let image_of = |container: &PodContainer| {
                    let image = container.image.as_ref()?;
                    Some(wanted_image(&image.id, image.force_pull == Some(true), Some(container)))
                };
                pod.containers.iter().filter_map(image_of).collect()
            }
            // Image volumes are pulled like the container's image.
            None => {
                let force = self.docker().is_some_and(|docker| docker.force_pull_image);
                self.images().map(|name| wanted_image(name, force, None)).collect()
            }
        };

        images.sort();
        images.dedup();
        images
    }
}

//! The images that a definition needs from registries.

use model::secrets::{SecretTarget, SecretUse};

use super::{PodContainer, Spec};

/// Prefixes of images that are files on the agent.
const LOCAL_PREFIXES: [&str; 3] = ["oci:", "oci-archive:", "docker-archive:"];

/// An image, and how it is pulled.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WantedImage {
    /// The name as in the definition.
    pub name: String,
    /// Whether the registry is asked even if the agent has the image.
    pub force: bool,
    /// Path of the secret with the registry credentials.
    pub secret: Option<String>,
}

impl Spec {
    /// The images of its containers and volumes, without local ones and duplicates.
    pub(in crate::logic) fn registry_images(&self) -> Vec<WantedImage> {
        let wanted = |name: &str, force: bool, container: Option<&PodContainer>| {
            let is_for_pull = |one: &SecretUse| one.target == SecretTarget::PullConfig;
            let secret = self.secret_uses(container).into_iter().find(is_for_pull).map(|one| one.source);
            WantedImage { name: name.to_owned(), force, secret }
        };
        let mut images: Vec<WantedImage> = match &self.pod {
            Some(pod) => {
                let image_of = |container: &PodContainer| {
                    let image = container.image.as_ref()?;
                    Some(wanted(&image.id, image.force_pull == Some(true), Some(container)))
                };
                pod.containers.iter().filter_map(image_of).collect()
            }
            // Image volumes are pulled like the container's image.
            None => {
                let force = self.docker().is_some_and(|docker| docker.force_pull_image);
                self.images().map(|name| wanted(name, force, None)).collect()
            }
        };
        images.retain(|image| !LOCAL_PREFIXES.iter().any(|prefix| image.name.starts_with(prefix)));
        images.sort();
        images.dedup();
        images
    }
}

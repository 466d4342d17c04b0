//! Gives images without a pull secret the registry credentials that are stored at their workload's path or above it.

use std::collections::BTreeMap;

use api::registry_login::{MAX_BYTES, PREFIX, registry_of, secret_name};
use model::secrets::SecretPath;
use security::access::Path;
use serde_json::{Map, Value, json};
use wire::v1;

use super::resolve::Resolver;

/// Maximum number of registries whose credentials one image gets.
const MAX_REGISTRIES: usize = 8;

impl Resolver<'_> {
    /// Adds the credentials to the images of a container that have none.
    pub(super) fn add_registry_logins(&mut self, container: &mut v1::ContainerInfo, workload: &Path) {
        if let Some(docker_info) =
            container.docker.as_ref().filter(|info| !self.logins(&info.image, workload).is_empty())
            && container.r#type() == v1::container_info::Type::Docker
        {
            // `DockerInfo` has no field for credentials, so they go where other containers have them.
            let docker = Some(v1::image::Docker { name: docker_info.image.clone(), ..Default::default() });
            let image = v1::Image { r#type: v1::image::Type::Docker.into(), docker, ..Default::default() };
            container.mesos.get_or_insert_default().image.get_or_insert(image);
        }
        let root_image = container.mesos.as_mut().and_then(|mesos| mesos.image.as_mut());
        let images = root_image
            .into_iter()
            .chain(container.volumes.iter_mut().filter_map(|volume| volume.image.as_mut()));
        for image in images.filter_map(|image| image.docker.as_mut()) {
            if image.config.is_none() && image.credential.is_none() {
                image.config = self.registry_login(&image.name, workload).map(|value| v1::Secret {
                    r#type: Some(v1::secret::Type::Value.into()),
                    reference: None,
                    value: Some(value),
                });
            }
        }
    }

    /// The Docker configuration for an image of a workload. Unreadable secrets are left out: the image may be public.
    pub fn registry_login(&mut self, image: &str, workload: &Path) -> Option<v1::secret::Value> {
        let mut auths = Map::new();
        for path in self.logins(image, workload) {
            let reference = v1::secret::Reference { name: path.to_string(), key: None };
            let value = self.value(&reference, workload).ok().filter(|value| value.len() <= MAX_BYTES);
            let config: Value = serde_json::from_slice(&value.unwrap_or_default()).unwrap_or_default();
            auths.extend(config["auths"].as_object().cloned().unwrap_or_default());
        }
        (!auths.is_empty())
            .then(|| v1::secret::Value { data: json!({"auths": auths}).to_string().into_bytes().into() })
    }

    /// The nearest secret for an image's registry. Only the agent knows its default registry, so an image that names
    /// none gets the secrets of all.
    fn logins(&self, image: &str, workload: &Path) -> Vec<SecretPath> {
        if self.secrets.table.is_empty() {
            return Vec::new();
        }

        let required_name = registry_of(image).map(secret_name);
        let mut nearest: BTreeMap<&str, &SecretPath> = BTreeMap::new();
        let directory = format!("{}/", workload.as_str().trim_end_matches('/'));
        // Walks from the workload's directory up to the root. The first secret of each name wins.
        for (end, _) in directory.rmatch_indices('/') {
            let Ok(prefix) = format!("{}{PREFIX}", &directory[..=end]).parse::<SecretPath>() else {
                continue;
            };

            // The paths with the prefix are adjacent. Those in subdirectories are skipped below.
            let following = self.secrets.table.range(prefix.clone()..);
            for (path, secret) in following.take_while(|(path, _)| path.as_str().starts_with(prefix.as_str()))
            {
                let name = path.as_str().rsplit('/').next().unwrap_or_default();
                if path.folder() == prefix.folder()
                    && required_name.as_ref().is_none_or(|required_name| required_name == name)
                    && secret.orphan_problem(path, self.grants).is_none()
                {
                    nearest.entry(name).or_insert(path);
                }
            }
        }

        nearest.into_values().take(MAX_REGISTRIES).cloned().collect()
    }
}

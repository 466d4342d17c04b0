//! Reads the images that a task requests, from either container type and from its volumes. Does no I/O.

use std::path::PathBuf;

use wire::v1;
use wire::v1::container_info::Type as ContainerType;
use wire::v1::image::Type as ImageType;
use wire::v1::volume::Mode;

/// Maximum number of images that a container has as volumes.
const MAX_IMAGE_VOLUMES: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WantedImage {
    pub(crate) name: String,
    /// Contact the registry even if the image is in the store. Mesos: `cached=false`, `force_pull_image`.
    pub(crate) force: bool,
    /// The task's own registry credentials, in the format of Docker's `config.json`.
    pub(crate) secret: Option<String>,
    /// The same from its fetched files, for the registries that `secret` lacks.
    pub(crate) fetched: Option<String>,
}

pub(super) struct ImageVolume {
    pub(super) image: WantedImage,
    pub(super) target: PathBuf,
    pub(super) read_only: bool,
}

/// All images of a container.
pub(super) struct WantedImages {
    pub(super) root: Option<WantedImage>,
    pub(super) volumes: Vec<ImageVolume>,
}

impl WantedImages {
    /// Collects a task's root image and image volumes. A volume without registry credentials uses those of the root image.
    pub(super) fn of(task: &v1::TaskInfo) -> Result<WantedImages, String> {
        let root = wanted_image(task)?;
        let mut volumes = Vec::new();
        for volume in task.container.iter().flat_map(|container| &container.volumes) {
            let Some(image) = volume_image(volume) else { continue };
            let mut image = of_message(image)?;
            image.secret = image.secret.or_else(|| root.as_ref()?.secret.clone());
            let read_only = volume.mode != i32::from(Mode::Rw);
            volumes.push(ImageVolume { image, target: volume.container_path.as_str().into(), read_only });
        }
        if volumes.len() > MAX_IMAGE_VOLUMES {
            return Err(format!("The task has more than {MAX_IMAGE_VOLUMES} image volumes"));
        }
        Ok(WantedImages { root, volumes })
    }

    /// Gives all images the registry credentials that were found among the task's fetched files.
    pub(super) fn set_fetched(&mut self, credentials: Option<&String>) {
        for image in self.volumes.iter_mut().map(|volume| &mut volume.image).chain(&mut self.root) {
            image.fetched = credentials.cloned();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.root.is_none() && self.volumes.is_empty()
    }
}

/// The names of a task's images. Unlike [`WantedImages::of`], this works for a recovered task, whose secrets have no values.
pub(super) fn image_names(task: &v1::TaskInfo) -> Vec<&String> {
    fn name(image: &v1::Image) -> Option<&String> {
        Some(&image.docker.as_ref()?.name)
    }

    let Some(container) = &task.container else { return Vec::new() };
    let root = match container.r#type() {
        ContainerType::Docker => container.docker.as_ref().map(|docker| &docker.image),
        ContainerType::Mesos => container.mesos.as_ref().and_then(|mesos| name(mesos.image.as_ref()?)),
    };
    container.volumes.iter().filter_map(volume_image).filter_map(name).chain(root).collect()
}

/// The image of a volume that has no other source.
pub(super) fn volume_image(volume: &v1::Volume) -> Option<&v1::Image> {
    if volume.host_path.is_some() || volume.source.is_some() {
        return None;
    }
    volume.image.as_ref()
}

/// The image of a task's root filesystem, if it has one.
pub(crate) fn wanted_image(task: &v1::TaskInfo) -> Result<Option<WantedImage>, String> {
    let Some(container) = &task.container else { return Ok(None) };
    match container.r#type() {
        ContainerType::Docker => {
            let docker = container.docker.as_ref().ok_or("A container of type DOCKER needs 'docker'")?;
            let force = docker.force_pull_image();
            // `DockerInfo` has no field for this secret, so it is where other containers have it.
            let image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref()?.docker.as_ref());
            let secret = image.and_then(|image| image.config.as_ref()).map(config_of).transpose()?;
            Ok(Some(WantedImage { name: docker.image.clone(), force, secret, fetched: None }))
        }
        ContainerType::Mesos => {
            container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref()).map(of_message).transpose()
        }
    }
}

/// Converts Mesos' `Image`, of which only the type DOCKER is supported.
fn of_message(image: &v1::Image) -> Result<WantedImage, String> {
    if image.r#type() != ImageType::Docker {
        return Err("Images of type APPC are not supported; use DOCKER".to_owned());
    }
    let docker = image.docker.as_ref().ok_or("An image of type DOCKER needs 'docker'")?;
    if docker.credential.is_some() {
        return Err("docker.credential is not supported; give a config.json in docker.config".to_owned());
    }
    let secret = docker.config.as_ref().map(config_of).transpose()?;
    Ok(WantedImage { name: docker.name.clone(), force: !image.cached(), secret, fetched: None })
}

/// The `config.json` of an image's secret. The master has resolved references.
fn config_of(secret: &v1::Secret) -> Result<String, String> {
    let is_reference = secret.r#type() == v1::secret::Type::Reference;
    let value = if is_reference { None } else { secret.value.as_ref() };
    let value = value
        .ok_or("The image's config refers to a secret, which only the master resolves, when it launches a task; give it by value")?;
    plain_text::decode(&value.data).map_err(|why| format!("The image's config: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_is_read_from_mesos_and_docker_containers() {
        let mut task = v1::TaskInfo::default();
        assert_eq!(wanted_image(&task), Ok(None));
        let mut docker = v1::ContainerInfo::default();
        docker.set_type(ContainerType::Docker);
        docker.docker = Some(v1::container_info::DockerInfo {
            image: "busybox".to_owned(),
            force_pull_image: Some(true),
            ..Default::default()
        });
        task.container = Some(docker);
        assert_eq!(
            wanted_image(&task),
            Ok(Some(WantedImage { name: "busybox".to_owned(), force: true, secret: None, fetched: None }))
        );
        let mut mesos = v1::ContainerInfo::default();
        mesos.set_type(ContainerType::Mesos);
        task.container = Some(mesos.clone());
        assert_eq!(wanted_image(&task), Ok(None));
        let mut image = v1::Image::default();
        image.set_type(ImageType::Docker);
        image.docker = Some(v1::image::Docker { name: "alpine".to_owned(), ..Default::default() });
        mesos.mesos = Some(v1::container_info::MesosInfo { image: Some(image.clone()) });
        task.container = Some(mesos.clone());
        assert_eq!(
            wanted_image(&task),
            Ok(Some(WantedImage { name: "alpine".to_owned(), force: false, secret: None, fetched: None }))
        );
        image.set_type(ImageType::Appc);
        mesos.mesos = Some(v1::container_info::MesosInfo { image: Some(image) });
        task.container = Some(mesos);
        assert!(wanted_image(&task).unwrap_err().contains("APPC"));
    }
}

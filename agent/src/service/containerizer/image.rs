//! Reads the image that a task requests, from either container type. Does no I/O.

use wire::v1;
use wire::v1::container_info::Type as ContainerType;
use wire::v1::image::Type as ImageType;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WantedImage {
    pub(crate) name: String,
    /// Contact the registry even if the image is in the store. Mesos: `cached=false`, `force_pull_image`.
    pub(crate) force: bool,
    /// The task's own registry credentials, in the format of Docker's `config.json`.
    pub(crate) secret: Option<String>,
}

/// The image of a task, if it has one.
pub(crate) fn wanted_image(task: &v1::TaskInfo) -> Result<Option<WantedImage>, String> {
    let Some(container) = &task.container else { return Ok(None) };
    match container.r#type() {
        ContainerType::Docker => {
            let docker = container.docker.as_ref().ok_or("A container of type DOCKER needs 'docker'")?;
            let force = docker.force_pull_image();
            // `DockerInfo` has no field for this secret, so `tepui run` puts it where other containers have it.
            let image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref()?.docker.as_ref());
            let secret = image.and_then(|image| image.config.as_ref()).map(config_of).transpose()?;
            Ok(Some(WantedImage { name: docker.image.clone(), force, secret }))
        }
        ContainerType::Mesos => {
            let Some(image) = container.mesos.as_ref().and_then(|m| m.image.as_ref()) else {
                return Ok(None);
            };
            if image.r#type() != ImageType::Docker {
                return Err("Images of type APPC are not supported; use DOCKER".to_owned());
            }
            let docker = image.docker.as_ref().ok_or("An image of type DOCKER needs 'docker'")?;
            if docker.credential.is_some() {
                return Err(
                    "docker.credential is not supported; give a config.json in docker.config".to_owned()
                );
            }
            let secret = docker.config.as_ref().map(config_of).transpose()?;
            Ok(Some(WantedImage { name: docker.name.clone(), force: !image.cached(), secret }))
        }
    }
}

/// The `config.json` of an image's secret. The master has resolved references.
fn config_of(secret: &v1::Secret) -> Result<String, String> {
    let value = secret.value.as_ref().filter(|_| secret.r#type() != v1::secret::Type::Reference);
    let value = value
        .ok_or("The image's config refers to a secret, which only the master resolves, when it launches a task; give it by value")?;
    String::from_utf8(value.data.to_vec()).map_err(|_| "The image's config is not valid UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_of_both_container_types() {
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
            Ok(Some(WantedImage { name: "busybox".to_owned(), force: true, secret: None }))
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
            Ok(Some(WantedImage { name: "alpine".to_owned(), force: false, secret: None }))
        );
        image.set_type(ImageType::Appc);
        mesos.mesos = Some(v1::container_info::MesosInfo { image: Some(image) });
        task.container = Some(mesos);
        assert!(wanted_image(&task).unwrap_err().contains("APPC"));
    }
}

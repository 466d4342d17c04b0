//! The image step: pulls a container's image, and creates its root filesystem.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use images::{DockerConfig, ImageName, ImageStore, PullOptions};
use model::ContainerId;
use model::file_names::decode;
use runtime::Rootfs;
use security::access::Rule;
use wire::v1;
use wire::v1::container_info::Type as ContainerType;
use wire::v1::image::Type as ImageType;

use super::steps::{Start, Step};
use super::{KillReceiver, RuntimeContainerizer, Shared, failed, invalid, killed};
use crate::containerizer::Pending;
use crate::logic::{LaunchFailure, RunId};

pub(super) struct ImageStep;

impl Step for ImageStep {
    fn name(&self) -> &'static str {
        "image"
    }

    fn check(&self, start: &Start) -> Result<(), String> {
        wanted_image(&start.task).map(drop)
    }

    fn run<'a>(&'a self, start: &'a mut Start) -> Pending<'a, Result<(), LaunchFailure>> {
        Box::pin(async move {
            if let Some(wanted) = wanted_image(&start.task).map_err(invalid)? {
                let run = start.launch.run.clone();
                let name = start.containerizer.0.images.name(&wanted.name);
                let name = name.map_err(|error| invalid(model::error_chain(&error)))?;
                let options = pull_options(start, &name, &wanted).await?;
                let rootfs = start.containerizer.rootfs(&run, wanted, name, options, &mut start.kill);
                start.image = Some(rootfs.await?);
            }
            Ok(())
        })
    }

    /// Removes the root filesystem. The image stays in the store for other containers.
    fn undo(&self, shared: &Shared, container: &ContainerId) -> Result<(), String> {
        let directory = shared.paths.rootfs(container);
        drop_rootfs(&shared.images, &directory).map_err(|error| {
            shared.lock_tally().rootfs_errors += 1;
            format!("can't remove {}: {error}", directory.display())
        })
    }

    fn leftovers(&self, shared: &Shared) -> Vec<ContainerId> {
        containers_in(&shared.paths.provisioner())
    }
}

/// The containers that have an entry in a directory of the work directory.
pub(super) fn containers_in(directory: &Path) -> Vec<ContainerId> {
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let names = entries.flatten().filter_map(|entry| decode(entry.file_name().to_str()?));
    names.map(ContainerId::new).collect()
}

/// The image of a task.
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

impl RuntimeContainerizer {
    /// Pulls the image and creates a root filesystem from it.
    async fn rootfs(
        &self,
        run: &Arc<RunId>,
        wanted: WantedImage,
        name: ImageName,
        options: PullOptions,
        kill: &mut KillReceiver,
    ) -> Result<(images::ImageConfig, Rootfs), LaunchFailure> {
        let images = &self.0.images;
        let began = Instant::now();
        let (under_way, progress) = self.0.pulls.begin(run, &wanted.name);
        let image = tokio::select! {
            pulled = images.pull(&name, options, progress) => pulled,
            _ = kill.wait_for(Option::is_some) => return Err(killed()),
        };
        drop(under_way);
        self.0.lock_tally().pulled(self.0.began.elapsed(), began.elapsed());
        let image = image.map_err(|error| {
            failed(format!("Can't pull the image '{}': {}", wanted.name, model::error_chain(&error)))
        })?;
        let container = run.container.clone();
        self.blocking(move |shared| {
            let directory = shared.paths.rootfs(&container);
            make_private(&directory)
                .map_err(|error| failed(format!("Can't make {}: {error}", directory.display())))?;
            let snapshot = shared.images.snapshot(&image, &directory).map_err(|error| {
                failed(format!(
                    "Can't make a root filesystem of '{}': {}",
                    wanted.name,
                    model::error_chain(&error)
                ))
            })?;
            let rootfs = if snapshot.lower.is_empty() {
                Rootfs::Directory(snapshot.upper)
            } else {
                Rootfs::Overlay { lower: snapshot.lower, upper: snapshot.upper, work: snapshot.work }
            };
            Ok((image.config, rootfs))
        })
        .await?
    }
}

/// Checks that a container may use this image, and applies its workload policy to the pull.
async fn pull_options(
    start: &Start,
    name: &ImageName,
    wanted: &WantedImage,
) -> Result<PullOptions, LaunchFailure> {
    let config = &start.containerizer.0.config;
    // These have the sandboxes, volumes and root filesystems of other teams.
    let own_dirs = || vec![config.work_dir.clone(), config.runtime_dir.clone()];
    let excluded_dirs = start.confinement.restrictions().map(|_| own_dirs()).unwrap_or_default();
    check_local_image(start, name, &excluded_dirs).map_err(invalid)?;
    let secret = wanted.secret.as_deref().map(DockerConfig::parse).transpose();
    let secret = secret.map_err(|error| {
        // Not in the task's status: the error may contain a part of the secret.
        tracing::debug!("{}", model::error_chain(&error));
        invalid("The image's config is not a valid Docker config.json")
    })?;
    Ok(PullOptions { force: wanted.force, secret, fence: super::fence::of(start).await?, excluded_dirs })
}

/// Requires that a local image is in a directory that the operator allows.
fn check_local_image(start: &Start, name: &ImageName, excluded_dirs: &[PathBuf]) -> Result<(), String> {
    let path = match name {
        ImageName::Registry(_) => return Ok(()),
        ImageName::Layout(layout) => &layout.located().dir,
        ImageName::Archive(archive) => &archive.file,
    };
    // Checks the real path, without links. A missing file can't be read from another place either. If the file is
    // replaced afterwards, the store notices, which checks the opened file again.
    let real = std::fs::canonicalize(path).unwrap_or_else(|_| path.clone());
    let below = |dir: &PathBuf| std::fs::canonicalize(dir).is_ok_and(|dir| real.starts_with(dir));
    let shown = path.display();
    match (&start.containerizer.0.config.images.local_dirs, start.confinement.restrictions()) {
        (Some(dirs), _) if !dirs.iter().any(below) => {
            return Err(format!("The image {shown} lies outside of what --local_image_dirs allows"));
        }
        (None, Some(restrictions)) => {
            let what = format!("The image {shown} is a file of a host whose agent has no --local_image_dirs");
            restrictions.require(Rule::HostPaths, what).map_err(|violation| violation.to_string())?;
        }
        _ => {}
    }
    if excluded_dirs.iter().any(below) {
        return Err(format!(
            "The image {shown} is in the agent's own directories, which no workload policy allows; push it to a registry"
        ));
    }
    Ok(())
}

fn drop_rootfs(images: &ImageStore, directory: &Path) -> Result<(), String> {
    if let Some(snapshot) = images.find_snapshot(directory).map_err(|error| model::error_chain(&error))? {
        snapshot.remove().map_err(|error| model::error_chain(&error))?;
    }
    images::remove_tree(directory).map_err(|error| error.to_string())
}

pub(super) fn make_private(directory: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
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

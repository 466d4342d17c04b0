//! The data that the instances of a definition write to, and what their agent must allow.

use std::path::PathBuf;

use api::PathId;
use api::admission::Needs;
use model::docker::{NetworkOwner, Parameters};
use model::mount_targets::{Mount, is_system_path};
use model::named_volumes::NamedVolume;
use model::volumes::named_among;
use security::access::TIME_ZONE_FILES;
use wire::v1;

use super::{ContainerType, Parameter, PodContainer, Spec, VolumeMount};

/// The writable mounts that other apps can have, too. A persistent volume belongs to one app.
#[derive(Debug)]
pub(in crate::logic) struct WrittenData {
    pub volumes: Vec<NamedVolume>,
    pub host_paths: Vec<PathBuf>,
}

impl WrittenData {
    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.host_paths.is_empty()
    }
}

fn mounts_of(volumes: Vec<v1::Volume>) -> Vec<Mount> {
    Mount::all_of(&v1::ContainerInfo { volumes, ..v1::ContainerInfo::default() })
}

/// A relative source is in the sandbox.
fn host_paths(mounts: &[Mount]) -> impl Iterator<Item = &PathBuf> {
    mounts.iter().filter_map(|mount| mount.host_path.as_ref()).filter(|path| path.is_absolute())
}

impl Spec {
    fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        self.docker().into_iter().flat_map(|docker| &docker.parameters).map(Parameter::as_pair)
    }

    /// The app whose network namespace its tasks use.
    pub(in crate::logic) fn network_owner(&self) -> Option<NetworkOwner> {
        NetworkOwner::find(self.parameters())
    }

    /// The volumes of an app's task or of a pod's container, without those in parameters.
    fn task_volumes(&self, container: Option<&PodContainer>) -> Vec<v1::Volume> {
        let Some((pod, container)) = self.pod.as_ref().zip(container) else {
            let volumes = self.container.iter().flat_map(|container| &container.volumes);
            return volumes.filter_map(|volume| volume.to_wire(false)).collect();
        };

        let to_wire = |mount: &VolumeMount| {
            let volume = pod.volumes.iter().find(|volume| volume.name == mount.name)?;
            Some(match &volume.external {
                Some(external) => external.to_wire(&mount.mount_path, !mount.read_only),
                None => sdk::launch::volume(&mount.mount_path, volume.host.clone(), !mount.read_only),
            })
        };
        container.volume_mounts.iter().filter_map(to_wire).collect()
    }

    /// All volumes of its tasks, including those in parameters.
    fn all_volumes(&self) -> Vec<v1::Volume> {
        let mut parameters = Parameters::default();
        for (key, value) in self.parameters() {
            // The agent refuses a task with an invalid parameter.
            let _ = parameters.add(key, value);
        }

        let mut volumes = parameters.run.volumes;
        volumes.extend(self.tasks().flat_map(|container| self.task_volumes(container)));
        volumes
    }

    /// Whether it mounts anything that another host would lack or have different, apart from the time zone.
    pub(in crate::logic) fn has_host_data(&self) -> bool {
        let volumes = self.all_volumes();
        let is_time_zone = |path: &PathBuf| TIME_ZONE_FILES.iter().any(|file| path.as_os_str() == *file);

        self.is_resident()
            || self.external_volumes().next().is_some()
            || !named_among(&volumes).is_empty()
            || !host_paths(&mounts_of(volumes)).all(is_time_zone)
    }

    pub(super) fn find_written_data(&self) -> WrittenData {
        let mut writable = self.all_volumes();
        writable.retain(|volume| volume.mode() == v1::volume::Mode::Rw);

        let volumes = named_among(&writable);
        WrittenData { volumes, host_paths: host_paths(&mounts_of(writable)).cloned().collect() }
    }

    /// What each task of an instance needs from its agent.
    pub(in crate::logic) fn needs(&self, app: &PathId) -> Vec<Needs> {
        self.tasks().map(|container| self.task_needs(app, container)).collect()
    }

    fn task_needs(&self, app: &PathId, container: Option<&PodContainer>) -> Needs {
        let app_container = self.container.as_ref();
        let (image, linux_info, files) = match container {
            Some(container) => (
                container.image.as_ref().map(|image| &image.id),
                container.linux_info.as_ref(),
                &container.artifacts,
            ),
            None => (
                self.docker().map(|docker| &docker.image),
                app_container.and_then(|container| container.linux_info.as_ref()),
                &self.fetch,
            ),
        };
        let seccomp = linux_info.and_then(|info| info.seccomp.as_ref());
        let mounts = mounts_of(self.task_volumes(container));
        let targets = mounts.iter().cloned().chain(Mount::from_parameters(self.parameters()));

        Needs {
            path: app.to_string(),
            is_docker: image.is_some()
                && app_container.is_some_and(|container| container.r#type == ContainerType::Docker),
            image: image.cloned().unwrap_or_default(),
            privileged: self.docker().is_some_and(|docker| docker.privileged),
            parameters: self.parameters().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            seccomp_profile: seccomp.and_then(|seccomp| seccomp.profile_name.clone()),
            is_unconfined: seccomp.is_some_and(|seccomp| seccomp.unconfined),
            host_paths: host_paths(&mounts).map(|path| path.display().to_string()).collect(),
            system_mounts: targets.map(|mount| mount.target).filter(|path| is_system_path(path)).collect(),
            uris: files.iter().map(|file| file.uri.clone()).collect(),
            user: container
                .and_then(|container| container.user.clone())
                .or(self.user.clone())
                .unwrap_or_default(),
        }
    }
}

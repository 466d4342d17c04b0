//! The last step: the runtime starts the container's keeper and command.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::project_files::{OWNERS_LABEL, Owner, Owners};
use model::secrets::FileMode;
use model::volumes::read_label;
use runtime::{ContainerSpec, LaunchError, Network, Runtime, SecretOwner, Volume, VolumeSource};

use super::docker::{self, declared};
use super::keeper::KeeperConnection;
use super::outcome::{blocking, failed, failure_of, invalid};
use super::seccomp::ProfileChoice;
use super::start::{Prepared, Start};
use super::volumes::{self, Mounts};
use super::{mount_points, parameters, policy, spec};
use crate::cdi::Edits;
use crate::config::Config;
use crate::logic::{Event, LaunchFailure};

/// The sandbox's path in a container with a volume around the usual one.
const OTHER_SANDBOX: &str = "/.sandbox";

/// Builds the container's spec from the results of the earlier steps, applies the workload policy, and starts the keeper.
/// Reports `ContainerPrepared` just before the start.
pub(super) async fn launch(
    runtime: Arc<Runtime>,
    config: &Config,
    start: &Start,
    prepared: &Prepared<'_>,
    mounts: Mounts,
    edits: Edits,
    mount_points: PathBuf,
) -> Result<KeeperConnection, LaunchFailure> {
    let enforces_nnp = config.enforces_nnp;
    let allows_privileged = config.privileges.allow_privileged;
    let image = prepared.image.map(|(image, _)| image);

    // This comes first, so that the policy can narrow it.
    let config = docker::config_for(config, &start.launch, image, &runtime.host().available);
    let mut config = policy::config_for(&config, &start.confinement);
    // The variables of devices override the image's, but not the task's.
    for (name, value) in edits.env {
        config.to_mut().environment.entry(name).or_insert(value);
    }
    let is_service = docker::is_compose_service(start);
    if is_service && start.confinement.may_be_host_root() && start.confinement.restrictions().is_none() {
        config.to_mut().use_docker_privileges();
    }
    if must_move_sandbox(&config.sandbox_directory, &mounts, is_service, prepared.sandbox).await {
        config.to_mut().sandbox_directory = OTHER_SANDBOX.into();
    }

    let mut spec = spec::spec(&config, &start.launch, prepared).map_err(invalid)?;
    if spec.rootfs.is_image() && start.confinement.may_be_host_root() {
        spec.isolation.no_new_privileges &=
            !parameters::options(&start.task).map_err(invalid)?.allows_new_privileges;
    }
    // With `linux/nnp`, only privileged containers under the operator's own `--allow_privileged` are exempt.
    spec.isolation.no_new_privileges |= enforces_nnp && !(allows_privileged && spec.exposes_host);
    policy::confine(&mut spec, &start.confinement).map_err(invalid)?;

    if let Network::Attached(_) = prepared.network {
        // Mesos: a container with its own network has its id as the default host name.
        spec.hostname.get_or_insert_with(|| start.container().to_string());
    }
    if let Some(joined) = &start.launch.joined_network {
        spec.ends_with_network_owner = true;
        // Docker: it has the other container's host name.
        spec.hostname = None;
        let owner = parameters::apply(&joined.task).map_err(invalid)?;
        if let Some(hostname) = owner.container.and_then(|container| container.hostname)
            && spec.env.iter().all(|(name, _)| name != "HOSTNAME")
        {
            spec.env.push(("HOSTNAME".to_owned(), hostname));
        }
    }
    spec.keeps_rootfs = start.launch.kept_root().is_some();
    spec.device_edits = edits.devices;
    add_mounts(&mut spec, mounts, is_service);
    spec.propagated_volumes = volumes::propagated(&start.task, &spec.volumes);
    add_secret_permissions(&mut spec, start);
    // Mesos writes the output of checks to the task's log, and Docker doesn't.
    spec.captures_check_output = is_service;
    declared::apply(&config, &start.task, image, &mut spec).map_err(invalid)?;
    policy::allow_system_mounts(&config, &start.confinement, &mut spec).map_err(invalid)?;

    start.reports.send(Event::ContainerPrepared { container: start.container().clone() });
    let (profiles, choice) = (config.seccomp_profiles.clone(), ProfileChoice::of(start));
    let launch = move || {
        choice.apply(&profiles, &mut spec)?;
        mount_points::add_layer(&mount_points, &mut spec);
        runtime.launch(&spec).map_err(|error| match error {
            LaunchError::Failed { failure, .. } => failure_of(&failure),
            other => failed(model::error_chain(&other)),
        })
    };
    let handle = blocking(launch).await??;
    KeeperConnection::new(handle.into_stream())
        .map_err(|error| failed(format!("Failed to connect to the container's keeper: {error}")))
}

fn add_mounts(spec: &mut ContainerSpec, mounts: Mounts, is_service: bool) {
    spec.volumes = mounts.volumes;
    if is_service {
        spec.volumes.iter_mut().for_each(seal_project_directory);
    }
    spec.owned_volumes = mounts.owned;
    spec.owned_files = mounts.copied;
    spec.owned_trees = mounts.owned_trees;
    spec.data_volumes = mounts.managed;
}

/// Adds the modes and owners that the task asks for on its secret files.
fn add_secret_permissions(spec: &mut ContainerSpec, start: &Start) {
    spec.secret_modes = FileMode::of_task(&start.task).map(|(path, mode)| (path.into(), mode)).collect();
    let owners: Owners = read_label(start.task.labels.as_ref(), OWNERS_LABEL);
    let convert = |(path, Owner { uid, gid, is_fixed, .. }): (String, Owner)| {
        (path.into(), SecretOwner { uid, gid, is_fixed })
    };
    spec.secret_owners = owners.into_iter().map(convert).collect();
}

/// Whether the sandbox's path is in a volume, as at `/mnt`, that must not get its mount point: others who use the volume
/// would trip over it, or remove it. Mesos mounts the sandbox there anyway, so tasks that it could run keep the path.
async fn must_move_sandbox(target: &Path, mounts: &Mounts, is_service: bool, host_sandbox: &Path) -> bool {
    let enclosing =
        mounts.volumes.iter().filter_map(|volume| Some((target.strip_prefix(&volume.target).ok()?, volume)));
    // The innermost enclosing volume is the one with the shortest remaining path.
    let Some((rest, volume)) = enclosing.min_by_key(|(rest, _)| rest.components().count()) else {
        return false;
    };
    if is_service || mounts.named.contains(&volume.target) {
        return true;
    }
    match &volume.source {
        // A read-only volume must already have the mount point. A host source is absolute, so `join` ignores `host_sandbox`.
        VolumeSource::Host(source) | VolumeSource::Sandbox(source) if volume.read_only => {
            !tokio::fs::metadata(host_sandbox.join(source).join(rest))
                .await
                .is_ok_and(|metadata| metadata.is_dir())
        }
        _ => false,
    }
}

/// Makes a tmpfs with mode 0555 a read-only mount. That mode marks a read-only directory of a Compose project, which
/// holds secret files, since earlier versions refuse the option `ro`.
fn seal_project_directory(volume: &mut Volume) {
    if let VolumeSource::Memory(directory) = &mut volume.source
        && directory.mode == 0o555
    {
        directory.mode = 0o755;
        volume.read_only = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_sandbox_stays_in_a_volume_only_where_mesos_could_mount_it() {
        let (empty, prepared) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir_all(prepared.path().join("mesos/sandbox")).unwrap();
        for (target, source, read_only, is_service, moves) in [
            ("/mnt", &empty, false, false, false),
            ("/mnt", &empty, true, false, true),
            ("/mnt", &prepared, true, false, false),
            ("/mnt", &prepared, false, true, true),
            ("/mnt/data", &empty, true, true, false),
        ] {
            let source = VolumeSource::Host(source.path().to_owned());
            let volumes = vec![Volume { target: target.into(), source, read_only }];
            let mounts = Mounts { volumes, ..Mounts::default() };
            let found =
                must_move_sandbox(Path::new("/mnt/mesos/sandbox"), &mounts, is_service, Path::new("/s"));
            assert_eq!(found.await, moves, "{:?} {is_service}", mounts.volumes);
        }
    }
}

//! Translates an image's VOLUMEs and anonymous volumes into [volumes of each replica](model::replicas).

use std::collections::BTreeSet;
use std::path::Path;

use api::definition::{External, Volume};
use model::replicas::{mount_point, replica_of, volume_path};

use super::behaviours::Behaviour;
use super::ids;
use super::mounts::Mounts;
use super::service::{Service, texts};

/// The mount points of the image's VOLUMEs, except those that a mount in the Compose file replaces.
pub(super) fn of_image(service: &Service<'_>, mounts: &Mounts) -> BTreeSet<String> {
    // A job needs no anonymous volumes: the agent keeps the image's VOLUMEs writable.
    if !service.has(Behaviour::AnonymousVolumes) || service.is_job {
        return BTreeSet::new();
    }

    let declared = match service.context.options.images.get(service.name) {
        Some(image) => image.volumes.clone(),
        // An outage of the registry must not separate a service from its data.
        None => deployed(service),
    };

    let node = service.node;
    let tmpfs = texts(node, "tmpfs").filter_map(|(text, _)| Some((text.split(':').next()?, true)));
    let volume_targets = node
        .list("volumes")
        .iter()
        .filter_map(|mount| Some((mount.text("target")?, !mount.flag("read_only"))));
    // Each mount point, with whether it is writable.
    let other_mounts: Vec<(&str, bool)> =
        volume_targets.chain(tmpfs).chain(mounts.files.keys().map(|file| (file.as_str(), false))).collect();

    // A VOLUME below a writable mount counts as replaced. Docker would nest an anonymous volume there, which hides data and is
    // lost with the project.
    let is_replaced = |path: &Path| {
        other_mounts.iter().any(|(target, is_writable)| {
            path == Path::new(target) || (*is_writable && path.starts_with(target))
        })
    };
    declared
        .iter()
        .filter_map(|path| mount_point(path))
        .filter(|path| !is_replaced(Path::new(path)))
        .collect()
}

/// The mount points of the deployed service's anonymous volumes.
fn deployed(service: &Service<'_>) -> Vec<String> {
    let anonymous_volumes = service
        .deployed_volumes()
        .iter()
        .filter(|volume| volume.external_name().and_then(replica_of).is_some());
    anonymous_volumes.filter_map(|volume| volume.container_path.get().cloned()).collect()
}

/// The volumes of an app's first replica.
pub(super) fn volumes(service: &Service<'_>, mounts: &Mounts) -> Vec<Volume> {
    let [app, _] = ids(&service.context.stack, service.name);
    if let Some(order) = service.node.find(&["deploy", "update_config", "order"])
        && order.as_str() == Some("start-first")
        && let Some(target) = mounts.anonymous.keys().next()
    {
        let why = format!(
            "the new instance takes over the volume at {target}; if that holds no data, list it under tmpfs"
        );
        service.warn(order, &format!("start-first has no effect: {why}"));
    }
    let volume = |(target, copies_image_files): (&String, &bool)| {
        // A volume's name is its path without the leading slash.
        let mut external = External::new(&volume_path(&app, target)[1..]);
        external.shared = false.into();
        if !copies_image_files {
            external.set_option("copy", false);
        }
        Volume { external: external.into(), ..Volume::at(target, true) }
    };
    mounts.anonymous.iter().map(volume).collect()
}

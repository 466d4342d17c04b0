//! Translates an image's VOLUMEs and anonymous volumes into [volumes of each replica](model::replicas).

use std::collections::BTreeSet;
use std::path::Path;

use api::definition::{External, Volume};
use model::replicas::{is_of_app, mount_point, volume_path};

use super::ids;
use super::mounts::Mounts;
use super::service::{Service, texts};

/// The mount points of the image's VOLUMEs, except those that a mount in the Compose file replaces.
pub(super) fn of_image(service: &Service<'_>, mounts: &Mounts) -> BTreeSet<String> {
    // A job needs no anonymous volumes: the agent keeps the image's VOLUMEs writable.
    if service.is_job {
        return BTreeSet::new();
    }

    let declared = match service.context.options.images.get(service.name) {
        Some(image) => image.volumes.clone(),
        // An outage of the registry must not separate a service from its data.
        None => deployed(service),
    };

    let targets = explicit_mounts(service, mounts);
    declared
        .iter()
        .filter_map(|path| mount_point(path))
        .filter(|path| !targets.iter().any(|target| target.replaces(Path::new(path))))
        .collect()
}

/// The mount point of a volume, tmpfs or file that the Compose file gives a service.
struct MountTarget<'a> {
    path: &'a Path,
    is_writable: bool,
}

impl MountTarget<'_> {
    /// A VOLUME below a writable mount counts as replaced. Docker would nest an anonymous volume there, which hides data
    /// and is lost with the project.
    fn replaces(&self, volume: &Path) -> bool {
        volume == self.path || (self.is_writable && volume.starts_with(self.path))
    }
}

fn explicit_mounts<'a>(service: &'a Service<'_>, mounts: &'a Mounts) -> Vec<MountTarget<'a>> {
    let mut targets = Vec::new();
    for mount in service.node.list("volumes") {
        if let Some(target) = mount.text("target") {
            targets.push(MountTarget { path: Path::new(target), is_writable: !mount.flag("read_only") });
        }
    }
    for (text, _) in texts(service.node, "tmpfs") {
        let target = text.split_once(':').map_or(text, |(target, _)| target);
        targets.push(MountTarget { path: Path::new(target), is_writable: true });
    }
    for file in mounts.files.keys() {
        targets.push(MountTarget { path: Path::new(file), is_writable: false });
    }
    targets
}

/// The mount points of the deployed service's anonymous volumes.
fn deployed(service: &Service<'_>) -> Vec<String> {
    let [app, _] = ids(&service.context.stack, service.name);
    let is_anonymous = |name: &str| is_of_app(&format!("/{name}"), &app);
    let anonymous_volumes =
        service.deployed_volumes().iter().filter(|volume| volume.external_name().is_some_and(is_anonymous));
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

//! Gives a service the anonymous volumes and VOLUMEs of its `volumes_from`. It has the other mounts [already](crate::sharing).
//!
//! It mounts the very volumes of the other service's first replica, so adding it takes no data from that service.

use std::collections::{BTreeMap, BTreeSet};

use api::definition;
use model::replicas::{is_per_replica, mount_point, volume_path};

use super::definition::Workload;
use super::deploy::Replicas;
use super::mounts::external_of;
use super::service::{quoted, texts};
use super::{build, ids, placement};
use crate::sharing::{CONTAINER_PREFIX, VolumesFrom, heirs_in_order, mount_points};
use crate::stack::Volume;

/// The options that Docker accepts after the name.
const MODES: [&str; 4] = ["rw", "ro", "z", "Z"];

/// An anonymous volume as a service passes it on.
#[derive(Clone)]
struct Lent {
    /// The index of the service that it belongs to.
    lender: usize,
    path: String,
    is_writable: bool,
    /// Whether it starts with the files of the lender's image.
    copies_image_files: bool,
}

/// By mount point.
type LentVolumes = BTreeMap<String, Lent>;

/// Adds the volumes to the services that inherit them, and ties these to the lenders' agents.
pub(super) fn share(workloads: &mut [Workload<'_>]) {
    workloads.iter().for_each(check);
    let Some(first) = workloads.first() else { return };
    let project = first.service.context.project;
    let indexes: BTreeMap<&str, usize> =
        workloads.iter().enumerate().map(|(index, workload)| (workload.service.name, index)).collect();

    let mut inherited = BTreeMap::<usize, LentVolumes>::new();
    for heir in heirs_in_order(&project.services).into_iter().filter_map(|name| indexes.get(name).copied()) {
        let node = workloads[heir].service.node;
        let taken = mount_points(node);
        let mut volumes = LentVolumes::new();
        for from in VolumesFrom::all_of(node) {
            let Some(source) = indexes.get(from.service).copied() else { continue };
            let mut offered = anonymous_volumes(&workloads[source], source);
            offered.extend(inherited.get(&source).cloned().unwrap_or_default());
            for (target, volume) in offered.into_iter().filter(|(target, _)| !taken.contains(target)) {
                volumes.insert(
                    target,
                    Lent { is_writable: volume.is_writable && !from.is_read_only(), ..volume },
                );
            }
        }

        volumes.iter().for_each(|(target, volume)| mount(workloads, heir, target, volume));
        placement::check_global(&workloads[heir]);
        inherited.insert(heir, volumes);
    }

    // A job has no volumes of replicas, so it mounts those that it lends like an heir.
    let mut seen = BTreeSet::new();
    for (target, volume) in inherited.values().flatten() {
        if workloads[volume.lender].service.is_job && seen.insert(&volume.path) {
            mount(workloads, volume.lender, target, &Lent { is_writable: true, ..volume.clone() });
        }
    }
}

/// Refuses the items that name no service, or have an unknown mode.
fn check(workload: &Workload<'_>) {
    let service = workload.service;
    for (text, node) in texts(service.node, "volumes_from") {
        if text.starts_with(CONTAINER_PREFIX) {
            let why = "no service has this container_name, and other containers may be on any host";
            service.refuse(
                node,
                &format!("it can't have the volumes of {}: {why}; name a service", quoted(text)),
            );
        }
    }
    for from in VolumesFrom::all_of(service.node) {
        if !from.mode.split(',').all(|option| MODES.contains(&option)) {
            service.refuse(
                from.node,
                &format!("{} is not a mode of volumes_from; use ro or rw", quoted(from.mode)),
            );
        }
    }
}

/// The volumes that belong to a service.
fn anonymous_volumes(workload: &Workload<'_>, lender: usize) -> LentVolumes {
    let service = workload.service;
    let [app, _] = ids(&service.context.stack, service.name);
    let mut targets = workload.mounts.anonymous.clone();
    if service.is_job {
        // An outage of the registry must not separate the heirs from their data.
        let deployed = service.deployed_volumes().iter();
        let deployed =
            deployed.filter(|volume| volume.external_name().is_some_and(|name| is_per_replica(name, &app)));
        let declared = match service.context.options.images.get(service.name) {
            Some(image) => image.volumes.clone(),
            None => deployed.map(|volume| volume.container_path.text()).collect(),
        };
        let taken = mount_points(service.node);
        let free = declared.iter().filter_map(|path| mount_point(path)).filter(|path| !taken.contains(path));
        targets.extend(free.map(|target| (target, true)));
    }

    let volume = |(target, copies_image_files): (String, bool)| {
        let path = volume_path(&app, &target);
        (target, Lent { lender, path, is_writable: true, copies_image_files })
    };
    targets.into_iter().map(volume).collect()
}

/// Mounts a lent volume in a service, in place of its own at that mount point.
fn mount(workloads: &mut [Workload<'_>], index: usize, target: &str, lent: &Lent) {
    let service = workloads[index].service;
    let lender = &mut workloads[lent.lender];
    let node = service.node.get("volumes_from").unwrap_or(service.node);
    if lender.replicas == Replicas::Global {
        let name = lender.service.name;
        let why =
            format!("{name} has a volume at {target} on every agent; give both the same absolute host path");
        return service.refuse(node, &format!("it can't have the volumes of {name}: {why}"));
    }
    lender.lent_volumes.insert(lent.path.clone());

    let volume = Volume { path: lent.path.clone(), backup: None, external: false, location: node.at.clone() };
    let mut external = external_of(&volume, None);
    if !lent.copies_image_files || build::image(lender.service) != build::image(service) {
        external.set_option("copy", false);
    }

    let workload = &mut workloads[index];
    workload.mounts.anonymous.remove(target);
    let mount = definition::Volume::at(target, lent.is_writable);
    workload.mounts.volumes.push(definition::Volume { external: external.into(), ..mount });
    workload.mounts.named.push(volume);
}

//! Resizing of reservations after their app's definition has changed.
//!
//! Mesos can grow only a volume that no task uses, so a reservation is resized between two instances. The API checks
//! with [`take_room`] that this can succeed, before the first instance is killed.

use std::collections::BTreeMap;

use model::resources::Amount;
use model::{Instant, Milli, Moment, Resource, Resources};
use scheduling::reservation::Operation;

use super::amounts::whole;
use super::place::Candidate;
use super::ports;
use super::reservations::{Reservation, ReservationId};
use super::roles::Quotas;
use super::spec::{DiskType, Spec};
use super::state::State;

/// Names of the scalar resources of an instance, with their units.
const SCALARS: [(&str, &str); 4] =
    [("cpus", "cpus"), ("mem", "MiB of memory"), ("disk", "MiB of disk"), ("gpus", "gpus")];

/// Progress of enlarging the volumes of a reservation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Growth {
    /// Offers lack the disk. After this deadline the instance is launched without it.
    AwaitsDisk(Instant),
    /// GROW_VOLUME was sent.
    Requested,
}

/// Why an instance doesn't fit on the agent that has its volumes.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoRoom {
    #[error("it needs {needed} more {unit}, and {free} are free")]
    Scalar { unit: &'static str, needed: Milli, free: Milli },
    #[error("its host ports are in use there, or are not among the agent's ports")]
    Ports,
}

fn volume_name(volume: &Resource) -> Option<&String> {
    Some(&volume.kind.disk.as_ref()?.volume.as_ref()?.container_path)
}

/// The sizes of the volumes among some resources in MB, by name.
pub fn volume_sizes(resources: &Resources) -> BTreeMap<String, u32> {
    let size = |volume: &Resource| {
        Some((volume_name(volume)?.clone(), u32::try_from(volume.size().millis() / 1000).ok()?))
    };
    resources.volumes().filter_map(size).collect()
}

/// The volumes of a reservation that are smaller than a definition's, each with the reserved disk that it lacks.
fn additions<'a>(spec: &Spec, held: &'a Resources) -> Vec<(&'a Resource, Resource)> {
    let addition = |volume: &'a Resource| {
        let (_, requested) =
            spec.persistent_volumes().find(|(name, _)| Some(*name) == volume_name(volume))?;
        let requested = Some(whole(requested.size)).filter(|requested| *requested > volume.size())?;
        let amount = Amount::Scalar(requested - volume.size());
        Some((volume, Resource { amount, ..volume.clone().without_volume() }))
    };
    held.volumes().filter(|volume| !volume.is_on_mount_disk()).filter_map(addition).collect()
}

/// Subtracts from an agent's free resources the amount that an instance needs beyond its reservation.
pub fn take_room(spec: &Spec, held: &Resources, free: &mut Resources) -> Result<(), NoRoom> {
    let plain = held.filter(|resource| resource.volume_id().is_none());
    let amounts = [spec.cpus, spec.mem, spec.disk, whole(spec.gpus)];
    let lacking = SCALARS.into_iter().zip(amounts).filter(|((name, _), amount)| *amount > plain.scalar(name));
    let lacking =
        lacking.map(|((name, unit), amount)| (Resource::scalar(name, amount - plain.scalar(name)), unit));
    let disks =
        additions(spec, held).into_iter().map(|(_, disk)| (disk.without_last_reservation(), "MiB of disk"));
    for (needed, unit) in lacking.chain(disks) {
        if !free.try_subtract(&std::iter::once(needed.clone()).collect()) {
            let same_kind = free.filter(|resource| resource.kind == needed.kind);
            return Err(NoRoom::Scalar { unit, needed: needed.size(), free: same_kind.scalar(&needed.name) });
        }
    }
    let mut available = plain.ports();
    available.add(&free.ports());
    if !ports::fit(spec, &available) {
        return Err(NoRoom::Ports);
    }
    let amount = Amount::Ranges(ports::fixed_ports(spec));
    let fixed = Resource { name: "ports".into(), amount, kind: Default::default() };
    free.subtract_up_to(&std::iter::once(fixed).collect());
    Ok(())
}

/// Whether instances of the new definition may need resources that those of the old one don't have.
pub fn needs_more(old: &Spec, new: &Spec) -> bool {
    let has_grown = |(name, volume): (&String, &super::spec::PersistentVolume)| {
        old.persistent_volumes()
            .any(|(old_name, old_volume)| old_name == name && old_volume.size < volume.size)
    };
    new.cpus > old.cpus
        || new.mem > old.mem
        || new.disk > old.disk
        || new.gpus > old.gpus
        || !new.host_ports().eq(old.host_ports())
        || new.persistent_volumes().any(has_grown)
}

/// Describes the first limit of a role, or of a role above it, that has no room for further resources.
/// Also returns the needed amount of that resource.
pub fn exceeded_limit(quotas: &Quotas, role: &str, needed: &Resources) -> Option<(String, Milli)> {
    let mut roles = std::iter::successors(Some(role), |role| Some(role.rsplit_once('/')?.0));
    roles.find_map(|role| {
        SCALARS.iter().find_map(|(name, unit)| {
            let quota = quotas.get(role)?.get(*name)?;
            let amount = needed.scalar(name);
            (amount > Milli::ZERO && quota.consumed + amount > quota.limit).then(|| {
                let text =
                    format!("{role} has a limit of {} {unit} and uses {}", quota.limit, quota.consumed);
                (text, amount)
            })
        })
    })
}

impl Reservation {
    /// Records the real sizes of its volumes. That of a mount disk is only a lower bound, and stays.
    pub(super) fn set_sizes(&mut self, sizes: &BTreeMap<String, u32>) {
        for (name, volume) in self.volumes.iter_mut().filter(|(_, volume)| volume.r#type != DiskType::Mount) {
            volume.size = sizes.get(name).copied().unwrap_or(volume.size);
        }
    }
}

impl State {
    /// Enlarges the offered volumes of a reservation, and returns whether its launch has to wait for another offer. If
    /// they can't grow, the instance runs with them as they are, and its successor tries again.
    pub(super) fn grow_volumes(
        &mut self,
        now: Moment,
        id: &ReservationId,
        spec: &Spec,
        offered: &Resources,
        offer: &mut Candidate,
    ) -> bool {
        let additions = additions(spec, offered);
        if additions.is_empty() {
            return false;
        }
        let Some(state) = self.reservations.get_mut(id) else { return false };

        let disks: Resources = additions.iter().map(|(_, disk)| disk.clone()).collect();
        let unreserved: Resources = disks.iter().cloned().map(Resource::without_last_reservation).collect();
        let why =
            match *state.growth.get_or_insert(Growth::AwaitsDisk(now + self.settings.reservation_timeout)) {
                Growth::Requested => "GROW_VOLUME had no effect; the master's log has the cause",
                Growth::AwaitsDisk(_) if offer.take(&unreserved).is_some() => {
                    state.growth = Some(Growth::Requested);
                    offer.operations.push(Operation::Reserve(disks));
                    let grow =
                        |(volume, disk): (&Resource, Resource)| Operation::Grow(volume.clone(), disk.size());
                    offer.operations.extend(additions.into_iter().map(grow));
                    return true;
                }
                Growth::AwaitsDisk(deadline) if now < deadline => {
                    state.lacks_room = true;
                    return true;
                }
                Growth::AwaitsDisk(_) => "the agent has too little free disk",
            };

        tracing::warn!(app = %id.app, host = offer.offer.agent.host, "failed to enlarge a persistent volume: {why}");
        false
    }
}

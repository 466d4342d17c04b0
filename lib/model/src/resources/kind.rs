//! Kinds of resources: when two are the same, and which are persistent volumes or dynamic reservations.

use std::sync::Arc;

use wire::v1;
use wire::v1::resource::DiskInfo;
use wire::v1::resource::disk_info::{Source, source};

use super::{Amount, Milli, Reservation, Resource, ResourceKind, Resources};

/// Mesos: the order of labels doesn't matter.
pub(super) fn is_same_labels(a: Option<&v1::Labels>, b: Option<&v1::Labels>) -> bool {
    fn sorted(labels: &v1::Labels) -> Vec<(&str, &str)> {
        let mut pairs: Vec<_> = labels.labels.iter().map(|label| (&*label.key, label.value())).collect();
        pairs.sort_unstable();
        pairs
    }
    match (a, b) {
        (Some(a), Some(b)) => a == b || a.labels.len() == b.labels.len() && sorted(a) == sorted(b),
        (a, b) => a.is_none() && b.is_none(),
    }
}

impl PartialEq for Reservation {
    fn eq(&self, other: &Reservation) -> bool {
        (self.dynamic, &self.role, &self.principal) == (other.dynamic, &other.role, &other.principal)
            && is_same_labels(self.labels.as_ref(), other.labels.as_ref())
    }
}

/// Mesos: disks are compared by their source and the id of their volume. Each task may mount a volume at another path.
fn disk_identity(disk: &DiskInfo) -> (Option<&Source>, Option<&str>) {
    (disk.source.as_ref(), disk.persistence.as_ref().map(|persistence| &*persistence.id))
}

impl PartialEq for ResourceKind {
    fn eq(&self, other: &ResourceKind) -> bool {
        let ResourceKind { reservations, disk, revocable, shared, provider, allocated_to } = self;
        (allocated_to, revocable, shared) == (&other.allocated_to, &other.revocable, &other.shared)
            && disk.as_deref().map(disk_identity) == other.disk.as_deref().map(disk_identity)
            && (reservations, provider) == (&other.reservations, &other.provider)
    }
}

impl Resource {
    /// The id of a persistent volume; none for other resources. Ids are unique among the volumes of a role on an agent.
    pub fn volume_id(&self) -> Option<&str> {
        Some(&self.kind.disk.as_ref()?.persistence.as_ref()?.id)
    }

    /// Whether both are persistent volumes with the same role and id, of any size.
    pub fn is_same_volume(&self, other: &Resource) -> bool {
        self.volume_id().is_some_and(|id| other.volume_id() == Some(id))
            && self.reserved_for() == other.reserved_for()
    }

    /// The source of a disk that isn't the one of the agent's work directory.
    pub fn disk_source(&self) -> Option<&Source> {
        self.kind.disk.as_ref()?.source.as_ref()
    }

    /// Whether it is a whole filesystem, or a volume on one.
    pub fn is_on_mount_disk(&self) -> bool {
        self.disk_source().is_some_and(|source| source.r#type() == source::Type::Mount)
    }

    /// Whether it can only be used whole.
    pub fn is_indivisible(&self) -> bool {
        let is_device =
            |source: &Source| matches!(source.r#type(), source::Type::Mount | source::Type::Block);
        let disk = self.kind.disk.as_ref();
        disk.is_some_and(|disk| disk.persistence.is_some() || disk.source.as_ref().is_some_and(is_device))
    }

    /// Whether its innermost reservation was made by a call.
    pub fn is_dynamically_reserved(&self) -> bool {
        self.kind.reservations.last().is_some_and(|reservation| reservation.dynamic)
    }

    /// Whether it is the result of operations, which its agent keeps on disk.
    pub fn is_checkpointed(&self) -> bool {
        self.is_dynamically_reserved() || self.volume_id().is_some()
    }

    /// The amount of a scalar; zero for other types.
    pub fn size(&self) -> Milli {
        if let Amount::Scalar(amount) = self.amount { amount } else { Milli::ZERO }
    }

    /// The same resource without its innermost reservation.
    #[must_use]
    pub fn without_last_reservation(mut self) -> Resource {
        Arc::make_mut(&mut self.kind).reservations.pop();
        self
    }

    /// The disk space that a volume is made of. Other resources stay as they are.
    #[must_use]
    pub fn without_volume(mut self) -> Resource {
        if self.volume_id().is_some() {
            let kind = Arc::make_mut(&mut self.kind);
            let source = kind.disk.take().and_then(|disk| disk.source);
            kind.disk = source.is_some().then(|| Box::new(DiskInfo { source, ..Default::default() }));
            kind.shared = false;
        }
        self
    }

    /// The resource as its agent's flags have it: without a volume and without dynamic reservations.
    #[must_use]
    pub fn as_configured(self) -> Resource {
        let mut resource = self.without_volume();
        while resource.is_dynamically_reserved() {
            resource = resource.without_last_reservation();
        }
        resource
    }
}

impl Resources {
    /// The persistent volumes.
    pub fn volumes(&self) -> impl Iterator<Item = &Resource> {
        self.iter().filter(|resource| resource.volume_id().is_some())
    }

    /// Whether there is a volume with the role and id of this one.
    pub fn has_volume(&self, volume: &Resource) -> bool {
        self.iter().any(|entry| entry.is_same_volume(volume))
    }

    /// Applies an agent's checkpointed reservations and volumes to `self`, the resources from its flags, and returns the total.
    ///
    /// # Errors
    /// The first checkpointed resource that isn't a part of these, or that needs no checkpoint.
    pub fn with_checkpointed(&self, checkpointed: &Resources) -> Result<Resources, Resource> {
        let mut total = self.clone();
        for resource in checkpointed {
            let part = Resources::from_iter([resource.clone().as_configured()]);
            if !resource.is_checkpointed() || !total.try_subtract(&part) {
                return Err(resource.clone());
            }
            total.add_one(resource);
        }
        Ok(total)
    }
}

//! Dynamic reservations and persistent volumes: how they appear in resources, and the operations that make them.

use model::{Milli, Resource, Resources};
use sdk::operations;
use wire::v1::offer;
use wire::v1::resource::disk_info::source;

/// An operation on the resources of an offer. Its result shows in later offers.
#[derive(Clone, PartialEq, Debug)]
pub enum Operation {
    Reserve(Resources),
    Create(Resources),
    /// Enlarges a volume by megabytes of disk that has the same reservation.
    Grow(Resource, Milli),
    Destroy(Resources),
    Unreserve(Resources),
}

impl Operation {
    /// The operations that destroy the volumes among these reserved resources, and unreserve all of them.
    pub fn release(resources: &Resources) -> impl Iterator<Item = Operation> + use<> {
        let volumes = resources.filter(|resource| resource.volume_id().is_some());
        let destroy = (!volumes.is_empty()).then_some(Operation::Destroy(volumes));
        destroy
            .into_iter()
            .chain([Operation::Unreserve(resources.iter().cloned().map(Resource::without_volume).collect())])
    }

    pub(crate) fn to_wire(&self) -> offer::Operation {
        match self {
            Operation::Reserve(resources) => operations::reserve(resources),
            Operation::Unreserve(resources) => operations::unreserve(resources),
            Operation::Grow(volume, addition) => operations::grow(volume, *addition),
            Operation::Create(volumes) => operations::create(volumes),
            Operation::Destroy(volumes) => operations::destroy(volumes),
        }
    }
}

/// A label of a resource's innermost reservation.
pub fn label<'a>(resource: &'a Resource, key: &str) -> Option<&'a str> {
    let labels = resource.kind.reservations.last()?.labels.as_ref()?;
    labels.labels.iter().find(|label| label.key == key)?.value.as_deref()
}

/// A disk of an agent other than that of its work directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSource<'a> {
    /// Whether it is a file system of its own, which can only be used as a whole.
    pub is_mount: bool,
    /// Its directory on the agent.
    pub root: &'a str,
    pub profile: Option<&'a str>,
}

/// The source of a disk of the type PATH or MOUNT.
pub fn disk_source(resource: &Resource) -> Option<DiskSource<'_>> {
    let source = resource.kind.disk.as_ref()?.source.as_ref()?;
    let (is_mount, root) = match source.r#type() {
        source::Type::Path => (false, source.path.as_ref()?.root()),
        source::Type::Mount => (true, source.mount.as_ref()?.root()),
        _ => return None,
    };
    Some(DiskSource { is_mount, root, profile: source.profile.as_deref() })
}

//! The container's namespaces that aren't the host's, other than the pid, mount and user namespaces.
use nix::sched::CloneFlags;

use crate::spec::{ContainerSpec, Network};

/// The clone flags of these namespaces. The builder creates them, or joins those of another container, before it mounts
/// anything: `/dev/mqueue` and `/sys` show their content. Commands that join enter them all.
pub(crate) fn own(spec: &ContainerSpec) -> CloneFlags {
    let isolation = &spec.isolation;
    let namespaces = [
        (CloneFlags::CLONE_NEWCGROUP, isolation.cgroup),
        (CloneFlags::CLONE_NEWIPC, isolation.ipc),
        (CloneFlags::CLONE_NEWNET, isolation.network != Network::Host),
        (CloneFlags::CLONE_NEWUTS, isolation.uts),
    ];
    namespaces.into_iter().filter(|(_, is_isolated)| *is_isolated).map(|(kind, _)| kind).collect()
}

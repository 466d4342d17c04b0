//! The room that a definition needs, in the terms of the master's records.

use model::Milli;
use model::replicas::{Need, ReplicaRecord};

use crate::logic::amounts::{Amounts, whole};
use crate::logic::place::{accepted, accepted_roles};
use crate::logic::ports::PortRequest;
use crate::logic::settings::Settings;
use crate::logic::spec::Spec;

fn scalars(spec: &Spec) -> [(&'static str, Milli); 4] {
    [("cpus", spec.cpus), ("mem", spec.mem), ("disk", spec.disk), ("gpus", whole(spec.gpus))]
}

/// Whether a definition has more of some scalar resource than another.
pub(super) fn exceeds(spec: &Spec, other: &Spec) -> bool {
    scalars(spec).into_iter().zip(scalars(other)).any(|((_, amount), (_, limit))| amount > limit)
}

/// Whether the resources of a replica's last task suffice for a definition.
pub(super) fn is_covered(settings: &Settings, spec: &Spec, record: &ReplicaRecord) -> bool {
    let usable = accepted(&record.resources, spec, settings);
    Amounts::of(usable.as_ref().unwrap_or(&record.resources)).mismatch(spec).is_none()
}

/// The room for an instance of `spec`, with scalars that also suffice for `fallback`.
pub(super) fn total(settings: &Settings, spec: &Spec, fallback: Option<&Spec>) -> Need {
    let mut need = Need::default();
    for ((name, amount), (_, earlier)) in scalars(spec).into_iter().zip(scalars(fallback.unwrap_or(spec))) {
        let amount = amount.max(earlier);
        if amount > Milli::ZERO {
            need.scalars.insert(name.to_owned(), amount.millis());
        }
    }

    need.ports = spec.fixed_ports().map(u64::from).collect();
    need.port_count = need.ports.len() + spec.host_ports().filter(|port| *port == PortRequest::Any).count();
    need.roles = accepted_roles(settings, spec).into_iter().flatten().map(str::to_owned).collect();
    need
}

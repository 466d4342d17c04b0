//! Operations on reservations and persistent volumes, for [`crate::launch::accept_with`], and the calls about their
//! statuses.
//!
//! The operations of an ACCEPT are executed in order, so a scheduler can reserve, create a volume and launch a task with
//! one offer. The resources have the format of RESERVATION_REFINEMENT.

use std::sync::Arc;

use model::resources::Reservation;
use model::{Milli, Resource, Resources, Role};
use wire::v1;
use wire::v1::offer::Operation;
use wire::v1::offer::operation::{Create, Destroy, GrowVolume, Reserve, ShrinkVolume, Type, Unreserve};
use wire::v1::resource::disk_info::Persistence;
use wire::v1::scheduler::{Call, call};

use crate::http::HttpRequest;

/// Adds a reservation to resources, for [`reserve`]. `principal` must be the framework's, if it has one.
pub fn reserved(
    resources: &Resources,
    role: &Role,
    principal: Option<&str>,
    labels: &[(&str, &str)],
) -> Resources {
    let label =
        |(key, value): &(&str, &str)| v1::Label { key: (*key).to_owned(), value: Some((*value).to_owned()) };
    let labels = (!labels.is_empty()).then(|| v1::Labels { labels: labels.iter().map(label).collect() });
    let reservation =
        Reservation { dynamic: true, role: role.clone(), principal: principal.map(str::to_owned), labels };
    let with_reservation = |mut resource: Resource| {
        Arc::make_mut(&mut resource.kind).reservations.push(reservation.clone());
        resource
    };
    resources.iter().cloned().map(with_reservation).collect()
}

/// A persistent volume made of reserved `disk`, as [`create`] makes it. Tasks find it at `container_path` in their
/// sandbox. `principal` must be that of the framework, if it has one.
pub fn volume(disk: &Resource, id: &str, container_path: &str, principal: Option<&str>) -> Resource {
    let mut volume = disk.clone();
    let info = Arc::make_mut(&mut volume.kind).disk.get_or_insert_default();
    info.persistence = Some(Persistence { id: id.to_owned(), principal: principal.map(str::to_owned) });
    info.volume = Some(v1::Volume {
        mode: v1::volume::Mode::Rw.into(),
        container_path: container_path.to_owned(),
        ..Default::default()
    });
    volume
}

/// Marks a volume as shared between tasks. The framework needs the capability SHARED_RESOURCES.
pub fn shared(mut volume: Resource) -> Resource {
    Arc::make_mut(&mut volume.kind).shared = true;
    volume
}

fn of_type(kind: Type) -> Operation {
    Operation { r#type: Some(kind.into()), ..Operation::default() }
}

/// RESERVE of resources from [`reserved`].
pub fn reserve(resources: &Resources) -> Operation {
    let reserve = Some(Reserve { source: Vec::new(), resources: resources.to_wire() });
    Operation { reserve, ..of_type(Type::Reserve) }
}

/// UNRESERVE: removes the innermost reservation of offered resources.
pub fn unreserve(resources: &Resources) -> Operation {
    Operation { unreserve: Some(Unreserve { resources: resources.to_wire() }), ..of_type(Type::Unreserve) }
}

/// CREATE of volumes from [`volume`].
pub fn create(volumes: &Resources) -> Operation {
    Operation { create: Some(Create { volumes: volumes.to_wire() }), ..of_type(Type::Create) }
}

/// DESTROY: deletes the files of offered volumes. Their disk stays reserved.
pub fn destroy(volumes: &Resources) -> Operation {
    Operation { destroy: Some(Destroy { volumes: volumes.to_wire() }), ..of_type(Type::Destroy) }
}

/// GROW_VOLUME by megabytes of offered disk with the same reservation. Tasks can use the volume from the next offer on.
pub fn grow(volume: &Resource, megabytes: Milli) -> Operation {
    let addition =
        Resource { amount: model::resources::Amount::Scalar(megabytes), ..volume.clone().without_volume() };
    let grow_volume = Some(GrowVolume { volume: volume.to_wire(), addition: addition.to_wire() });
    Operation { grow_volume, ..of_type(Type::GrowVolume) }
}

/// SHRINK_VOLUME by megabytes. Tasks can use the volume from the next offer on.
pub fn shrink(volume: &Resource, megabytes: Milli) -> Operation {
    let subtract = v1::value::Scalar { value: megabytes.as_f64() };
    let shrink_volume = Some(ShrinkVolume { volume: volume.to_wire(), subtract });
    Operation { shrink_volume, ..of_type(Type::ShrinkVolume) }
}

/// Adds an id to an operation. Its framework then receives UPDATE_OPERATION_STATUS, and must [`acknowledge`] it.
pub fn with_id(operation: Operation, id: &str) -> Operation {
    Operation { id: Some(v1::OperationId { value: id.to_owned() }), ..operation }
}

/// ACKNOWLEDGE_OPERATION_STATUS; none if the status needs no acknowledgement.
pub fn acknowledge(status: &v1::OperationStatus) -> Option<Call> {
    let acknowledgement = call::AcknowledgeOperationStatus {
        agent_id: status.agent_id.clone(),
        resource_provider_id: status.resource_provider_id.clone(),
        uuid: status.uuid.as_ref()?.value.clone(),
        operation_id: status.operation_id.clone()?,
    };
    Some(Call {
        r#type: Some(call::Type::AcknowledgeOperationStatus.into()),
        acknowledge_operation_status: Some(acknowledgement),
        ..Call::default()
    })
}

/// RECONCILE_OPERATIONS for these ids, each with its agent. Without any, for all operations that the master knows.
pub fn reconcile<'a>(operations: impl IntoIterator<Item = (&'a str, &'a v1::AgentId)>) -> Call {
    let entry = |(id, agent): (&str, &v1::AgentId)| call::reconcile_operations::Operation {
        operation_id: v1::OperationId { value: id.to_owned() },
        agent_id: Some(agent.clone()),
        resource_provider_id: None,
    };
    Call {
        r#type: Some(call::Type::ReconcileOperations.into()),
        reconcile_operations: Some(call::ReconcileOperations {
            operations: operations.into_iter().map(entry).collect(),
        }),
        ..Call::default()
    }
}

/// The operator's request to the master that releases a row of `/overview/reservations`: it destroys a volume with its
/// files, or removes a reservation.
///
/// # Errors
/// The reason why the row can't be released now, for users.
pub fn release(row: &model::overview::Reservation) -> Result<HttpRequest, String> {
    let host = &row.hostname;
    if row.kind == "static" {
        return Err(format!("it is a static reservation; change --resources of the agent on {host}"));
    }
    if !row.used_by.is_empty() {
        return Err(format!("it is used by {}; stop that first", row.used_by.join(", ")));
    }
    if row.is_pending {
        return Err(format!(
            "the agent on {host} is disconnected, or still busy with another change; try again later"
        ));
    }
    let (path, field) =
        if row.volume.is_some() { ("/destroy-volumes", "volumes") } else { ("/unreserve", "resources") };
    let [agent, resources] = [&row.agent, &row.resources].map(|text| wire::query::encode(text));
    let form = format!("slaveId={agent}&{field}={resources}");
    Ok(HttpRequest::post(path, "application/x-www-form-urlencoded", form.into()))
}

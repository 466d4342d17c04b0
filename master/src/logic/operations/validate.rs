//! Validation of operations on reservations and volumes: Mesos' rules, with Mesos' messages.

use std::collections::BTreeSet;

use model::resources::{Conversion, message_text, resources_of_operation, validate_message};
use model::{Milli, Resource, Resources, Role};
use prost::Message as _;
use security::Caller;
use security::access::Path;
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::offer::Operation;
use wire::v1::offer::operation::Type;
use wire::v1::resource::disk_info::source;

use super::permissions::{self, OperationDenied};
use crate::logic::state::State;
use crate::logic::tables::{Agent, Framework, operations_on};
use crate::logic::team_limits;

/// Maximum size of an operation in bytes. This and the next limits keep an agent's checkpoint and report small.
const MAX_OPERATION_BYTES: usize = 64 << 10;
/// Maximum number of operations of one framework, or of all operators, on an agent that are pending or not
/// acknowledged.
const MAX_OPEN_OPERATIONS: usize = 1000;
/// Maximum size in bytes of all such operations on an agent.
const MAX_OPEN_BYTES: usize = 16 << 20;
/// Maximum number of reservations and volumes of an agent.
pub(in crate::logic) const MAX_CHECKPOINTED: usize = 4000;
/// Maximum size in bytes of the reservations and volumes of an agent.
const MAX_CHECKPOINTED_BYTES: usize = 4 << 20;

/// The client that requests an operation.
#[derive(Clone, Copy)]
pub(super) enum Requester<'a> {
    /// A framework, with the role of its offers.
    Framework {
        framework: &'a Framework,
        role: &'a Role,
    },
    Operator(&'a Caller),
}

impl<'a> Requester<'a> {
    /// The principal that reservations and volumes must name. Mesos: without one, they may name any.
    fn principal(self) -> Option<&'a str> {
        match self {
            Requester::Framework { framework, .. } => framework.info.principal.as_deref(),
            Requester::Operator(caller) => caller.principal.as_deref(),
        }
    }

    fn framework(self) -> Option<&'a Framework> {
        if let Requester::Framework { framework, .. } = self { Some(framework) } else { None }
    }

    fn role(self) -> Option<&'a Role> {
        if let Requester::Framework { role, .. } = self { Some(role) } else { None }
    }
}

/// Why an operation is refused. Mesos words each kind differently for frameworks and operators.
pub(super) enum Refusal {
    /// A message in it is invalid.
    Malformed(String),
    /// It breaks a rule of its type.
    Invalid(String),
    /// The resources that it needs are not available.
    Missing(String),
    /// The requester lacks a permission.
    Denied(Box<OperationDenied>),
}

/// Validates an operation of a framework or operator, and returns the conversions to apply to the agent's total. Also
/// rewrites the operation's resources into the RESERVATION_REFINEMENT format, allocated to the role of the offers.
pub(super) fn validate(
    state: &State,
    agent: &Agent,
    requester: Requester<'_>,
    operation: &mut Operation,
) -> Result<Vec<Conversion>, Refusal> {
    let resources = normalize(requester, operation).map_err(Refusal::Malformed)?;
    let subject = match requester {
        Requester::Framework { framework, .. } => state.subject_of(framework),
        Requester::Operator(caller) => caller.subject(),
    };

    // A denial by the grants is returned before validation, whose errors reveal what an agent has. Mesos: a denial by the
    // ACL file is returned after it.
    let acl_check = match permissions::check(&state.policy, &subject, operation, &resources) {
        Err(error) if !error.denied.is_by_acls() => return Err(Refusal::Denied(error)),
        checked => checked,
    };
    let steps = rules(agent, requester, operation, &resources)
        .and_then(|()| usable(requester, &resources))
        .and_then(|()| Conversion::of(operation, None))
        .and_then(|steps| volumes_stay_apart(agent, &steps).map(|()| steps))
        .map_err(Refusal::Invalid)?;
    acl_check.map_err(Refusal::Denied)?;

    if let Some(problem) = agent.level_problem() {
        return Err(Refusal::Invalid(format!(
            "The agent takes no reservations or volumes: {}",
            problem.text
        )));
    }
    within_limits(state, agent, requester, operation).map_err(Refusal::Invalid)?;
    if matches!(operation.r#type(), Type::Reserve | Type::Create | Type::GrowVolume) {
        within_policies(state, agent, &steps).map_err(Refusal::Invalid)?;
        if team_limits::is_member(&state.policy, &subject) {
            team_limits::check_reservation_count(agent, &steps).map_err(Refusal::Invalid)?;
        }
    }
    Ok(steps)
}

/// Requires that reservations and volumes are in the role of the workload policy at their path, and within its
/// share of ports.
fn within_policies(state: &State, agent: &Agent, steps: &[Conversion]) -> Result<(), String> {
    team_limits::reserved_roles(steps).iter().try_for_each(|role| {
        let Some(restrictions) = state.policy.grants.restrictions_at(&Path::of(role.as_str())) else {
            return Ok(());
        };
        restrictions.check_role(role.as_str()).map_err(|why| why.to_string())?;
        let given: Resources = steps.iter().flat_map(|step| &step.given).cloned().collect();
        team_limits::check_port_share(restrictions, agent, role, &given.ports())
            .map_err(|why| why.to_string())
    })
}

/// Validates and converts a resource of an operation.
pub(crate) fn valid_resource(message: &v1::Resource) -> Result<Resource, String> {
    validate_message(message).map_err(|why| format!("Resource '{}' is invalid: {why}", message_text(message)))
}

/// Rewrites the resources of an operation, and returns them in the order of [`resources_of_operation`].
fn normalize(requester: Requester<'_>, operation: &mut Operation) -> Result<Vec<Resource>, String> {
    let length = operation.encoded_len();
    if length > MAX_OPERATION_BYTES {
        return Err(format!("The operation has {length} bytes; at most {MAX_OPERATION_BYTES} are allowed"));
    }
    let has_source = operation.reserve.as_ref().is_some_and(|reserve| !reserve.source.is_empty());
    if has_source && requester.framework().is_some() {
        return Err("Reservation updates are not yet implemented for the scheduler API.".to_owned());
    }
    let kind = operation.r#type();
    let messages = resources_of_operation(operation).ok_or_else(|| missing_field(kind))?;
    let is_resize = matches!(kind, Type::GrowVolume | Type::ShrinkVolume);
    let rewrite = |message: &mut v1::Resource| {
        let mut resource = if is_resize { validate_message(message)? } else { valid_resource(message)? };
        if resource.kind.allocated_to.is_none() {
            resource = resource.allocated_to(requester.role());
        }
        *message = resource.to_wire();
        Ok(resource)
    };
    messages.into_iter().map(rewrite).collect()
}

/// The error for an operation without the field of its type. The wording differs by type, as Mesos' does.
fn missing_field(kind: Type) -> String {
    let (article, noun, period) = match kind {
        Type::Unreserve => ("An", "offer operation", "."),
        Type::GrowVolume => ("A", "operation", ""),
        Type::ShrinkVolume => ("A", "offer operation", ""),
        _ => ("A", "offer operation", "."),
    };
    let name = kind.as_str_name();
    format!("{article} {name} {noun} must have the Offer.Operation.{} field set{period}", name.to_lowercase())
}

/// Checks the rules of an operation's type.
fn rules(
    agent: &Agent,
    requester: Requester<'_>,
    operation: &Operation,
    resources: &[Resource],
) -> Result<(), String> {
    match (operation.r#type(), resources) {
        (Type::Reserve, _) => {
            let count = operation.reserve.as_ref().map_or(0, |reserve| reserve.resources.len());
            let (resources, source) = resources.split_at(count);
            reserve(requester, resources, source)
        }
        (Type::Unreserve, _) => unreserve(resources),
        (Type::Create, _) => create(agent, requester, resources),
        (Type::Destroy, _) => destroy(agent, resources),
        (Type::GrowVolume, [volume, addition]) => grow(volume, addition),
        (Type::ShrinkVolume, [volume]) => {
            shrink(volume, operation.shrink_volume.as_ref().map_or(0.0, |shrink| shrink.subtract.value))
        }
        _ => Ok(()),
    }
}

/// Checks a RESERVE. With a `source` it updates a reservation, so both sides must be equal apart from their reservations.
fn reserve(requester: Requester<'_>, resources: &[Resource], source: &[Resource]) -> Result<(), String> {
    common(resources).and_then(|()| one_provider(resources)).map_err(invalid_resources)?;
    if !source.is_empty() {
        common(source)
            .and_then(|()| one_reservation(source))
            .map_err(|why| format!("Invalid source: {why}"))?;
        one_reservation(resources).map_err(invalid_resources)?;

        let unreserved = |reserved: &[Resource]| -> Resources {
            // Removes all reservations, one per iteration.
            let strip = |resource: &Resource| {
                resource
                    .kind
                    .reservations
                    .iter()
                    .fold(resource.clone(), |rest, _| rest.without_last_reservation())
            };
            reserved.iter().map(strip).collect()
        };
        let source_amounts = unreserved(source);
        let target_amounts = unreserved(resources);
        if source_amounts != target_amounts {
            return Err(format!(
                "Source and target resources should refer to identical resource quantities: {} vs. {}",
                source_amounts.mesos_text(),
                target_amounts.mesos_text()
            ));
        }
    }

    resources.iter().try_for_each(|resource| reservation(requester, resource))
}

/// Requires that all resources have the same reservations.
fn one_reservation(resources: &[Resource]) -> Result<(), String> {
    if resources.windows(2).all(|pair| pair[0].kind.reservations == pair[1].kind.reservations) {
        return Ok(());
    }
    let texts: Vec<String> = resources.iter().map(Resource::mesos_text).collect();
    Err(format!("Mixed reservations are not supported: {}", texts.join("; ")))
}

/// Checks that a resource is dynamically reserved, by the requester's principal and for the role that it is allocated to.
fn reservation(requester: Requester<'_>, resource: &Resource) -> Result<(), String> {
    dynamically_reserved(resource)?;
    let reserver = resource.kind.reservations.last().and_then(|last| last.principal.as_deref());
    let role = resource.reserved_for();
    let why = match (requester.principal(), reserver, &resource.kind.allocated_to) {
        (Some(principal), None, _) => {
            format!(
                "by principal '{principal}', but there is a reserved resource in the request with no principal set"
            )
        }
        (Some(principal), Some(reserver), _) if principal != reserver => format!(
            "by authenticated principal '{principal}', which does not match a reserved resource in the request with \
             principal '{}'",
            reserver.escape_default()
        ),
        (_, _, Some(_)) if requester.framework().is_none() => {
            "with an allocated resource, but the operator API \
            only allows reservations to be made to unallocated resources"
                .to_owned()
        }
        (_, _, Some(allocated)) if *allocated != role => {
            format!("for a resource with role '{role}', but the resource was allocated to role '{allocated}'")
        }
        _ => return Ok(()),
    };

    Err(format!("A reserve operation was attempted {why}"))
}

fn dynamically_reserved(resource: &Resource) -> Result<(), String> {
    if resource.is_dynamically_reserved() {
        return Ok(());
    }
    Err(format!("Resource {} is not dynamically reserved", resource.mesos_text()))
}

/// Checks an UNRESERVE: all resources are dynamically reserved, and none is a volume.
fn unreserve(resources: &[Resource]) -> Result<(), String> {
    common(resources).and_then(|()| one_provider(resources)).map_err(invalid_resources)?;
    resources.iter().try_for_each(|resource| match dynamically_reserved(resource) {
        Ok(()) if resource.volume_id().is_some() => Err(format!(
            "A dynamically reserved persistent volume {} cannot be unreserved directly. Please destroy the \
             persistent volume first then unreserve the resource",
            resource.mesos_text()
        )),
        checked => checked,
    })
}

/// Checks a CREATE: unique ids, the capability for shared volumes, disks with a filesystem, and the creator's principal.
fn create(agent: &Agent, requester: Requester<'_>, volumes: &[Resource]) -> Result<(), String> {
    volume_list(volumes)?;
    unique_ids(agent.total.volumes().chain(volumes))?;
    for volume in volumes {
        if let Some(framework) = requester.framework()
            && volume.kind.shared
            && !framework.has(Capability::SharedResources)
        {
            return Err(format!(
                "Create volume operation for '{}' has been attempted by framework '{}' with no SHARED_RESOURCES \
                 capability",
                volume.mesos_text(),
                framework.id
            ));
        }
        if volume
            .disk_source()
            .is_some_and(|info| !matches!(info.r#type(), source::Type::Path | source::Type::Mount))
        {
            return Err(format!("{} is on a disk without a filesystem", volume.mesos_text()));
        }

        let persistence = volume.kind.disk.as_ref().and_then(|disk| disk.persistence.as_ref());
        let why = match (requester.principal(), persistence.and_then(|info| info.principal.as_deref())) {
            (Some(principal), None) => {
                format!(
                    "principal '{principal}', but there is a volume in the operation with no principal set"
                )
            }
            (Some(principal), Some(creator)) if principal != creator => format!(
                "authenticated principal '{principal}', which does not match a volume in the operation with principal \
                 '{}' set",
                creator.escape_default()
            ),
            _ => continue,
        };
        return Err(format!("Create volume operation attempted by {why} in 'disk.persistence'"));
    }
    Ok(())
}

/// Checks a DESTROY: the agent has all the volumes, and none is in use.
fn destroy(agent: &Agent, volumes: &[Resource]) -> Result<(), String> {
    let volumes: Vec<Resource> = volumes.iter().map(|volume| volume.clone().allocated_to(None)).collect();
    volume_list(&volumes)?;
    if !volumes.iter().all(|volume| agent.total.contains(&[volume.clone()].into_iter().collect())) {
        return Err("Persistent volumes not found".to_owned());
    }
    if volumes.iter().any(|volume| is_in_use(agent, volume)) {
        return Err("Persistent volumes in use".to_owned());
    }
    Ok(())
}

fn is_in_use(agent: &Agent, volume: &Resource) -> bool {
    agent.used.values().any(|used| used.has_volume(volume))
}

/// Checks a GROW_VOLUME: the addition is positive and of the same divisible disk and reservation as the volume.
fn grow(volume: &Resource, addition: &Resource) -> Result<(), String> {
    if addition.size() <= Milli::ZERO {
        return Err("The size of 'GrowVolume.addition' field must be greater than zero".to_owned());
    }
    resizable(volume, "Growing", "GrowVolume")?;
    let space = volume.clone().without_volume();
    if (&space.name, &space.kind) != (&addition.name, &addition.kind) || space.is_indivisible() {
        return Err(
            "Incompatible resources in the 'GrowVolume.volume' and 'GrowVolume.addition' fields".to_owned()
        );
    }
    Ok(())
}

/// Checks a SHRINK_VOLUME: the amount is positive and less than the volume's size, and the disk is not a MOUNT disk.
fn shrink(volume: &Resource, subtract: f64) -> Result<(), String> {
    let why = match Milli::from_f64(subtract) {
        Some(amount) if amount <= Milli::ZERO => "Value of 'ShrinkVolume.subtract' must be greater than zero",
        Some(amount) if amount < volume.size() && volume.is_on_mount_disk() => {
            "Shrinking a volume on a MOUNT disk is not supported"
        }
        Some(amount) if amount < volume.size() => return resizable(volume, "Shrinking", "ShrinkVolume"),
        _ => "Value of 'ShrinkVolume.subtract' must be smaller than the size of 'ShrinkVolume.volume'",
    };
    Err(why.to_owned())
}

/// Requires an unshared persistent volume without a resource provider. `verb` and `message_type` are for the errors.
fn resizable(volume: &Resource, verb: &str, message_type: &str) -> Result<(), String> {
    if volume.kind.provider.is_some() {
        return Err(format!("{verb} a volume from a resource provider is not supported"));
    }
    persistent(volume)
        .map_err(|why| format!("Invalid persistent volume in the '{message_type}.volume' field: {why}"))?;
    if volume.kind.shared {
        return Err(format!("{verb} a shared persistent volume is not supported"));
    }
    Ok(())
}

/// Requires valid resources of one provider that are all persistent volumes.
fn volume_list(volumes: &[Resource]) -> Result<(), String> {
    common(volumes).and_then(|()| one_provider(volumes)).map_err(invalid_resources)?;
    volumes.iter().try_for_each(persistent).map_err(|why| format!("Not a persistent volume: {why}"))
}

/// Requires that a resource is a writable persistent volume.
fn persistent(volume: &Resource) -> Result<(), String> {
    let Some(disk) = &volume.kind.disk else {
        return Err(format!("Resource {} does not have DiskInfo", volume.mesos_text()));
    };
    let why = match (&disk.persistence, &disk.volume) {
        (None, _) => "'persistence' is not set in DiskInfo",
        (_, None) => "Expecting 'volume' to be set for persistent volume",
        (_, Some(mount)) if mount.mode() == v1::volume::Mode::Ro => {
            "Read-only persistent volume not supported"
        }
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

fn invalid_resources(why: String) -> String {
    format!("Invalid resources: {why}")
}

/// Checks the rules for the resources of all operations.
fn common(resources: &[Resource]) -> Result<(), String> {
    if resources.iter().any(|resource| &*resource.name == "gpus" && resource.size().millis() % 1000 != 0) {
        return Err("Invalid 'gpus' resource: The 'gpus' resource must be an unsigned integer".to_owned());
    }
    resources.iter().try_for_each(disk_info)?;
    match resources.iter().find(|resource| resource.kind.revocable && resource.is_dynamically_reserved()) {
        Some(resource) => Err(format!(
            "Invalid ReservationInfo: Dynamically reserved resource {} cannot be created from revocable resources",
            resource.mesos_text()
        )),
        None => Ok(()),
    }
}

/// Checks the DiskInfo of a resource, also for tasks.
pub(in crate::logic) fn disk_info(resource: &Resource) -> Result<(), String> {
    let Some(disk) = &resource.kind.disk else { return Ok(()) };
    let why = match (&disk.persistence, &disk.volume) {
        (None, Some(_)) => "Non-persistent volume not supported",
        (None, None) if disk.source.is_none() => "DiskInfo is set but empty",
        (None, None) => return Ok(()),
        _ if resource.kind.revocable => "Persistent volumes cannot be created from revocable resources",
        _ if resource.kind.reservations.is_empty() => {
            "Persistent volumes cannot be created from unreserved resources"
        }
        (_, None) => "Expecting 'volume' to be set for persistent volume",
        (_, Some(mount)) if mount.host_path.is_some() => {
            "Expecting 'host_path' to be unset for persistent volume"
        }
        (Some(persistence), _) => match model::ids::check(&persistence.id) {
            Ok(()) => return Ok(()),
            Err(bad) => &format!("Invalid persistence ID for persistent volume: {bad}"),
        },
    };
    Err(format!("Invalid DiskInfo: {why}"))
}

/// Requires that all resources have the same provider, or none. Mesos: an empty list fails as well.
fn one_provider(resources: &[Resource]) -> Result<(), String> {
    let providers: BTreeSet<Option<&str>> =
        resources.iter().map(|resource| resource.kind.provider.as_deref()).collect();
    match providers.len() {
        1 => Ok(()),
        _ if providers.contains(&None) => {
            Err("Some resources have a resource provider and some do not".to_owned())
        }
        _ => {
            let names: Vec<&str> = providers.into_iter().flatten().collect();
            Err(format!("The resources have multiple resource providers: {}", names.join(", ")))
        }
    }
}

/// Requires that no two volumes of one role have the same persistence id.
fn unique_ids<'a>(volumes: impl Iterator<Item = &'a Resource>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    match volumes
        .map(|volume| (volume.reserved_for(), volume.volume_id()))
        .find(|key| !seen.insert(key.clone()))
    {
        Some((_, id)) => Err(format!("Persistence ID '{}' is not unique", id.unwrap_or_default())),
        None => Ok(()),
    }
}

/// Refuses empty resources, which crash Mesos' master, and resources allocated to another role than the offers.
fn usable(requester: Requester<'_>, resources: &[Resource]) -> Result<(), String> {
    for resource in resources {
        // `Resources` drops an empty resource when it is collected.
        if Resources::from_iter([resource.clone()]).is_empty() {
            return Err(format!("Invalid resources: Resource {} cannot be empty", resource.mesos_text()));
        }
        if let (Some(role), Some(allocated)) = (requester.role(), &resource.kind.allocated_to)
            && role != allocated
        {
            return Err(format!(
                "The operation uses resources allocated to role '{allocated}', the offers are for '{role}'"
            ));
        }
    }
    Ok(())
}

/// Checks operations that give volumes another reservation: no task may use a shared one, and the new role may have no
/// volume with the same id.
fn volumes_stay_apart(agent: &Agent, steps: &[Conversion]) -> Result<(), String> {
    let mut shared = steps.iter().flat_map(|step| step.taken.volumes()).filter(|volume| volume.kind.shared);
    if shared.any(|volume| is_in_use(agent, volume)) {
        return Err("Persistent volumes in use".to_owned());
    }
    // The caller reports missing resources.
    let Ok(total) = agent.total.converted(steps) else { return Ok(()) };
    // `total` can't be used for this check, because it merges two equal shared volumes into one.
    let stays = |volume: &&Resource| !steps.iter().any(|step| step.taken.has_volume(volume));
    unique_ids(
        agent.total.volumes().filter(stays).chain(steps.iter().flat_map(|step| step.given.volumes())),
    )?;
    // The agent finds the volume that has moved to another role by its id.
    let gives_volume = |step: &&Conversion| step.given.volumes().next().is_some();
    let moved: Vec<&Resource> =
        steps.iter().filter(gives_volume).flat_map(|step| step.taken.volumes()).collect();
    if moved.iter().map(|volume| volume.volume_id()).collect::<BTreeSet<_>>().len() < moved.len() {
        return Err("Volumes with the same id must have their reservations updated one at a time".to_owned());
    }
    checkpoint_fits(CheckpointSize::of(&agent.total), CheckpointSize::of(&total))
}

/// The number of an agent's reservations and volumes, and the size of their descriptions.
#[derive(Clone, Copy)]
struct CheckpointSize {
    count: usize,
    bytes: usize,
}

impl CheckpointSize {
    fn of(total: &Resources) -> CheckpointSize {
        let checkpointed = || total.iter().filter(|resource| resource.is_checkpointed());
        let bytes = checkpointed().map(|resource| resource.to_wire().encoded_len()).sum();
        CheckpointSize { count: checkpointed().count(), bytes }
    }
}

/// Limits the reservations and volumes of an agent. Operations that don't add to them are always allowed.
fn checkpoint_fits(before: CheckpointSize, after: CheckpointSize) -> Result<(), String> {
    if after.count > MAX_CHECKPOINTED.max(before.count)
        || after.bytes > MAX_CHECKPOINTED_BYTES.max(before.bytes)
    {
        return Err(format!(
            "An agent can have at most {MAX_CHECKPOINTED} different reserved resources and volumes, whose descriptions \
             have {} MB; release some",
            MAX_CHECKPOINTED_BYTES >> 20
        ));
    }
    Ok(())
}

/// Limits the operations that an agent has to keep.
fn within_limits(
    state: &State,
    agent: &Agent,
    requester: Requester<'_>,
    operation: &Operation,
) -> Result<(), String> {
    let open = || operations_on(&state.operations, &agent.facts.id).map(|(_, row)| row);
    let framework_id = requester.framework().map(|framework| v1::FrameworkId::from(&framework.id));
    let count = open().filter(|row| row.message.framework_id == framework_id).count();
    let bytes = operation.encoded_len() + open().map(|row| row.message.encoded_len()).sum::<usize>();
    if count >= MAX_OPEN_OPERATIONS || bytes > MAX_OPEN_BYTES {
        return Err(format!(
            "Too many operations on the agent are pending or not acknowledged (at most {MAX_OPEN_OPERATIONS} of a \
             client, and {} MB in all); acknowledge their statuses, or wait for the agent",
            MAX_OPEN_BYTES >> 20
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_above_its_limit_refuses_only_more_reservations() {
        let fits = |before: usize, after: usize| {
            let size = |excess: usize| CheckpointSize { count: MAX_CHECKPOINTED + excess, bytes: 0 };
            checkpoint_fits(size(before), size(after)).is_ok()
        };
        assert!(fits(5, 4) && fits(5, 5) && fits(0, 0));
        assert!(!fits(5, 6) && !fits(0, 1));
    }
}

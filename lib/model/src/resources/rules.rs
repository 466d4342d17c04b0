//! Mesos' rules for a resource message, with Mesos' messages.

use std::collections::BTreeSet;

use wire::InvalidInput;
use wire::v1;
use wire::v1::resource::disk_info::source;
use wire::v1::resource::reservation_info::Type as ReservationType;
use wire::v1::value::Type;

use super::kind::is_same_labels;
use super::{Milli, Resource, text};
use crate::role::Role;

/// Validates and converts a resource of an operation. An amount of zero is valid.
///
/// # Errors
/// The first rule that the message breaks.
pub fn validate_message(message: &v1::Resource) -> Result<Resource, InvalidInput> {
    if message.name.is_empty() {
        return Err("Empty resource name".into());
    }
    value(message)?;
    disk(message)?;
    if message.reservations.is_empty() { older_reservation(message) } else { reservations(message) }?;
    both_formats(message)?;
    if message.shared.is_some() {
        if message.name != "disk" {
            return Err(format!("Resource {} cannot be shared", message.name).into());
        }
        if message.disk.as_ref().is_none_or(|disk| disk.persistence.is_none()) {
            return Err("Only persistent volumes can be shared".into());
        }
    }
    Ok(Resource::from_wire(message).map_err(|bad| bad.to_string())?)
}

/// Checks that the message has exactly the value field of its type, and that the value is valid.
fn value(message: &v1::Resource) -> Result<(), &'static str> {
    match (message.r#type(), &message.scalar, &message.ranges, &message.set) {
        (Type::Scalar, Some(scalar), None, None) => match Milli::from_f64(scalar.value) {
            Some(amount) if scalar.value != 0.0 && amount <= Milli::ZERO => {
                Err("Invalid scalar resource: value <= 0")
            }
            _ => Ok(()),
        },
        (Type::Ranges, None, Some(ranges), None) => {
            let mut pairs: Vec<_> = ranges.range.iter().map(|range| (range.begin, range.end)).collect();
            pairs.sort_unstable();
            if pairs.iter().any(|(begin, end)| begin > end) {
                Err("Invalid ranges resource: begin > end")
            } else if pairs.windows(2).any(|pair| pair[0].1 >= pair[1].0) {
                Err("Invalid ranges resource: overlapping ranges")
            } else {
                Ok(())
            }
        }
        (Type::Set, None, None, Some(set)) => {
            let is_distinct = set.item.iter().collect::<BTreeSet<_>>().len() == set.item.len();
            if is_distinct { Ok(()) } else { Err("Invalid set resource: duplicated elements") }
        }
        (Type::Scalar, ..) => Err("Invalid scalar resource"),
        (Type::Ranges, ..) => Err("Invalid ranges resource"),
        (Type::Set, ..) => Err("Invalid set resource"),
        (Type::Text, ..) => Err("Unsupported resource type"),
    }
}

fn disk(message: &v1::Resource) -> Result<(), String> {
    let Some(disk) = &message.disk else { return Ok(()) };
    if message.name != "disk" {
        return Err(format!("DiskInfo should not be set for {} resource", message.name));
    }
    if disk.source.as_ref().is_some_and(|source| source.r#type() == source::Type::Unknown) {
        return Err("Unsupported 'DiskInfo.Source.Type' in 'UNKNOWN'".to_owned());
    }
    Ok(())
}

/// Checks the fields `role` and `reservation`, the format before RESERVATION_REFINEMENT.
fn older_reservation(message: &v1::Resource) -> Result<(), String> {
    let role = Role::new(message.role.as_deref().unwrap_or("*")).map_err(|bad| bad.to_string())?;
    let why = match &message.reservation {
        Some(info) if info.r#type.is_some() => {
            "'Resource.ReservationInfo.type' must not be set for the 'Resource.reservation' field"
        }
        Some(info) if info.role.is_some() => {
            "'Resource.ReservationInfo.role' must not be set for the 'Resource.reservation' field"
        }
        Some(_) if role == Role::star() => "Invalid reservation: role \"*\" cannot be dynamically reserved",
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

/// Checks the field `reservations`: each entry needs a type and a role, and must dynamically refine the one before it.
fn reservations(message: &v1::Resource) -> Result<(), String> {
    let mut roles = Vec::new();
    for info in &message.reservations {
        for (field, is_set) in [("type", info.r#type.is_some()), ("role", info.role.is_some())] {
            if !is_set {
                return Err(format!(
                    "Invalid reservation: 'Resource.ReservationInfo.{field}' field must be set."
                ));
            }
        }
        roles.push(Role::new(info.role()).map_err(|bad| bad.to_string())?);
        if info.role() == "*" {
            return Err("Invalid reservation: role \"*\" cannot be reserved".to_owned());
        }
    }

    for (info, pair) in message.reservations.iter().skip(1).zip(roles.windows(2)) {
        if info.r#type() == ReservationType::Static {
            return Err("Invalid refined reservation: A refined reservation cannot be STATIC".to_owned());
        }
        let (outer, inner) = (&pair[0], &pair[1]);
        if !inner.is_below(outer) {
            return Err(format!(
                "Invalid refined reservation: role '{inner}' is not a refinement of '{outer}'"
            ));
        }
    }
    Ok(())
}

/// Checks that `role` and `reservation` agree with `reservations`, as in the resources that endpoints show.
pub(super) fn both_formats(message: &v1::Resource) -> Result<(), String> {
    let (role, older) = (message.role.as_deref(), message.reservation.as_deref());
    let why = match (message.reservations.as_slice(), older) {
        ([], _) => return Ok(()),
        ([only], _) if role.is_some_and(|role| role != only.role()) => format!(
            "'Resource.role' field with '{}' does not match the role '{}' in 'Resource.reservations'",
            role.unwrap_or_default(),
            only.role()
        ),
        ([only], Some(_)) if only.r#type() == ReservationType::Static => "'Resource.reservation' must not be set if \
            the single reservation in 'Resource.reservations' is STATIC"
            .to_owned(),
        ([only], _) if only.r#type() == ReservationType::Dynamic && role.is_some() != older.is_some() => {
            "'Resource.role' and 'Resource.reservation' must either be both set or both not set if the single \
             reservation in 'Resource.reservations' is DYNAMIC"
                .to_owned()
        }
        ([only], Some(older)) if older.principal() != only.principal() => format!(
            "'Resource.reservation.principal' field with '{}' does not match the principal '{}' in \
             'Resource.reservations'",
            older.principal(),
            only.principal()
        ),
        ([only], Some(older)) if !is_same_labels(older.labels.as_ref(), only.labels.as_ref()) => format!(
            "'Resource.reservation.labels' field with '{}' does not match the labels '{}' in 'Resource.reservations'",
            text::labels(&older.labels.clone().unwrap_or_default()),
            text::labels(&only.labels.clone().unwrap_or_default())
        ),
        ([_], _) => return Ok(()),
        (_, None) if role.is_none() => return Ok(()),
        _ => format!(
            "'Resource.{}' must not be set if there is more than one reservation in 'Resource.reservations'",
            if role.is_some() { "role" } else { "reservation" }
        ),
    };
    Err(format!("Invalid resource format: {why}"))
}

//! Flags for the agent's resources and attributes.

use std::collections::BTreeSet;

use model::flags::BadFlag;
use model::resources::Ranges;
use model::{Resources, Role};
use wire::v1;

use crate::Flags;

/// Resources that the operator sets.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ConfiguredResources {
    pub resources: Resources,
    /// All names in the flag, also those with an amount of 0: these are not detected.
    pub names: BTreeSet<String>,
    /// Role for which the agent reserves the resources that it detects, if any. Mesos: `--default_role`.
    pub role: Option<Role>,
}

/// The ports in `--resources`.
pub fn configured_ports(flags: &Flags) -> Result<Ranges, BadFlag> {
    Ok(resources(flags)?.resources.ports())
}

/// Reads `--resources`, as JSON or in Mesos' text format, and `--default_role`.
pub(super) fn resources(flags: &Flags) -> Result<ConfiguredResources, BadFlag> {
    let role = flags.default_role.parse(Role::new)?;
    let reserved_role = Some(role.clone()).filter(|role| *role != Role::star());
    let Some(text) = flags.resources.text() else {
        return Ok(ConfiguredResources { role: reserved_role, ..ConfiguredResources::default() });
    };
    if text.trim_start().starts_with('[') {
        let configured = of_json(text, &role).map_err(|why| flags.resources.invalid(why))?;
        return Ok(ConfiguredResources { role: reserved_role, ..configured });
    }
    let one_line = one_line(text);
    let resources = model::resources::parse(&one_line, &role).map_err(|why| flags.resources.invalid(why))?;
    Ok(ConfiguredResources { resources, names: model::resources::names(&one_line), role: reserved_role })
}

/// Joins the lines of a resources file, one resource a line, and removes comments.
fn one_line(text: &str) -> String {
    let mut joined = String::new();
    let mut is_in_list = false;
    for line in text.lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let end = line.find(" #").unwrap_or(line.len());
        let line = line[..end].trim();

        // Ranges and sets may continue on the next line.
        if !is_in_list && !joined.is_empty() {
            joined.push(';');
        }
        joined.push_str(line);

        // Whether a list is still open depends only on the line's last resource. A `;` closes any earlier list.
        let continues_list = is_in_list && !line.contains(';');
        let last_resource = line.rsplit(';').next().unwrap_or(line);
        let opens_list = last_resource
            .split_once(':')
            .is_some_and(|(_, value)| value.trim_start().starts_with(['[', '{']));
        is_in_list = (continues_list || opens_list) && !last_resource.ends_with([']', '}']);
    }

    joined
}

/// Parses a JSON array of resources. Those without a role or reservation get `default_role`.
fn of_json(text: &str, default_role: &Role) -> Result<ConfiguredResources, String> {
    let list: Vec<serde_json::Value> =
        serde_json::from_str(text).map_err(|why| format!("not a valid JSON array of resources: {why}"))?;
    let mut configured = ConfiguredResources::default();
    for value in list {
        let mut message: v1::Resource =
            wire::json::from_slice(value.to_string().as_bytes()).map_err(|why| why.to_string())?;
        if message.reservations.is_empty() && message.role.is_none() && *default_role != Role::star() {
            message.role = Some(default_role.to_string());
        }
        refuse_dynamic(&message)?;
        configured.names.insert(message.name.clone());
        configured.resources.add(&Resources::from_wire(&[message]).map_err(|why| why.to_string())?);
    }
    Ok(configured)
}

/// Mesos: reservations and volumes that frameworks create with calls can't be set by a flag.
fn refuse_dynamic(message: &v1::Resource) -> Result<(), String> {
    let dynamic = v1::resource::reservation_info::Type::Dynamic;
    let is_reserved =
        message.reservation.is_some() || message.reservations.iter().any(|r| r.r#type() == dynamic);
    let checks = [
        (is_reserved, "a dynamic reservation; only static ones can be given by a flag"),
        (message.disk.as_ref().is_some_and(|d| d.persistence.is_some()), "a persistent volume"),
        (message.revocable.is_some(), "'revocable'"),
        (message.shared.is_some(), "'shared'"),
        (message.provider_id.is_some(), "'provider_id'"),
        (message.allocation_info.is_some(), "'allocation_info'"),
    ];
    match checks.iter().find(|(is_present, _)| *is_present) {
        None => Ok(()),
        Some((_, feature)) => Err(format!("the resource '{}' has {feature}", message.name)),
    }
}

/// Reads `--attributes`, and warns about quotes that were probably meant for a shell.
pub(super) fn attributes(flags: &Flags) -> Result<Vec<v1::Attribute>, BadFlag> {
    let text = flags.attributes.text().unwrap_or_default();
    let attributes =
        model::attributes::parse(&one_line(text)).map_err(|why| flags.attributes.invalid(why))?;
    for attribute in &attributes {
        let value = attribute.text.as_ref().map_or("", |text| text.value.as_str());
        if attribute.name.contains(['"', '\'']) || value.contains(['"', '\'']) {
            tracing::warn!(
                "--attributes: the quotes in {}:{value} are part of the attribute, and constraints must have them, too; leave \
                 them out if they are meant for a shell",
                attribute.name
            );
        }
    }
    Ok(attributes)
}

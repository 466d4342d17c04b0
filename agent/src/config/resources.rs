//! Flags for the agent's resources and attributes.

use std::collections::BTreeSet;

use model::flags::BadFlag;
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

pub(super) fn resources(flags: &Flags) -> Result<ConfiguredResources, BadFlag> {
    let role = flags.default_role.parse(Role::new)?;
    let reserved = Some(role.clone()).filter(|role| *role != Role::star());
    let Some(text) = flags.resources.text() else {
        return Ok(ConfiguredResources { role: reserved, ..ConfiguredResources::default() });
    };
    if text.trim_start().starts_with('[') {
        let given = of_json(text, &role).map_err(|why| flags.resources.invalid(why))?;
        return Ok(ConfiguredResources { role: reserved, ..given });
    }
    let one_line = one_line(text);
    let resources = model::resources::parse(&one_line, &role).map_err(|why| flags.resources.invalid(why))?;
    Ok(ConfiguredResources { resources, names: model::resources::names(&one_line), role: reserved })
}

/// Joins the lines of a resources file, one resource a line, and removes comments.
fn one_line(text: &str) -> String {
    let plain = |line: &'_ str| {
        let end = line.find(" #").unwrap_or(line.len());
        line[..end].trim().to_owned()
    };
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let mut all = String::new();
    let mut is_open = false;
    for line in lines.map(plain).filter(|line| !line.is_empty()) {
        // Ranges and sets may continue on the next line.
        if !is_open && !all.is_empty() {
            all.push(';');
        }
        all.push_str(&line);
        let (goes_on, last) =
            line.rsplit_once(';').map_or((is_open, line.as_str()), |(_, last)| (false, last));
        let begins =
            last.split_once(':').is_some_and(|(_, value)| value.trim_start().starts_with(['[', '{']));
        is_open = (goes_on || begins) && !last.ends_with([']', '}']);
    }
    all
}

fn of_json(text: &str, role: &Role) -> Result<ConfiguredResources, String> {
    let list: Vec<serde_json::Value> =
        serde_json::from_str(text).map_err(|why| format!("not a valid JSON array of resources: {why}"))?;
    let mut given = ConfiguredResources::default();
    for value in list {
        let mut message: v1::Resource =
            wire::json::from_slice(value.to_string().as_bytes()).map_err(|why| why.to_string())?;
        if message.reservations.is_empty() && message.role.is_none() && *role != Role::star() {
            message.role = Some(role.to_string());
        }
        refuse_dynamic(&message)?;
        given.names.insert(message.name.clone());
        given.resources.add(&Resources::from_wire(&[message]).map_err(|why| why.to_string())?);
    }
    Ok(given)
}

/// Mesos: reservations and volumes that frameworks create with calls can't be set by a flag.
fn refuse_dynamic(message: &v1::Resource) -> Result<(), String> {
    let dynamic = v1::resource::reservation_info::Type::Dynamic;
    let reserved =
        message.reservation.is_some() || message.reservations.iter().any(|r| r.r#type() == dynamic);
    let wrong = [
        (reserved, "a dynamic reservation; only static ones can be given by a flag"),
        (message.disk.as_ref().is_some_and(|d| d.persistence.is_some()), "a persistent volume"),
        (message.revocable.is_some(), "'revocable'"),
        (message.shared.is_some(), "'shared'"),
        (message.provider_id.is_some(), "'provider_id'"),
        (message.allocation_info.is_some(), "'allocation_info'"),
    ];
    match wrong.iter().find(|(found, _)| *found) {
        None => Ok(()),
        Some((_, what)) => Err(format!("the resource '{}' has {what}", message.name)),
    }
}

pub(super) fn attributes(flags: &Flags) -> Result<Vec<v1::Attribute>, BadFlag> {
    let text = flags.attributes.text().unwrap_or_default();
    let all = model::attributes::parse(&one_line(text)).map_err(|why| flags.attributes.invalid(why))?;
    for attribute in &all {
        let value = attribute.text.as_ref().map_or("", |text| text.value.as_str());
        if attribute.name.contains(['"', '\'']) || value.contains(['"', '\'']) {
            tracing::warn!(
                "--attributes: the quotes in {}:{value} are part of the attribute, and constraints must have them, too; leave \
                 them out if they are meant for a shell",
                attribute.name
            );
        }
    }
    Ok(all)
}

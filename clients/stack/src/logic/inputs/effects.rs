//! Compares the part of a service's definition that a variable goes into with the deployed one.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

use api::definition::{Definition, External};
use api::published;
use client::masking::{has_credentials, is_secret};
use compose::VariableUse;
use serde_json::Value;

use super::guards;
use crate::logic::network::routes::label_texts;

/// The keys of a service, and the sections of resources, that decide what is mounted.
pub const MOUNT_KEYS: [&str; 4] = ["volumes", "volumes_from", "secrets", "configs"];
/// Parts of the names of ingress labels that restrict access or name a site, in lower case.
const ROUTE_WORDS: [&str; 6] = ["auth", "allow", "whitelist", "bind_addr", ".rule", "vhost"];

/// Whether a variable's name or value suggests that it is a password.
pub fn is_password(name: &str, value: &str) -> bool {
    is_secret(name) || has_credentials(&value.into())
}

/// Whether a default in this place may change a mount, a port's address, a host name, a restriction or a password.
pub fn is_critical(found: &VariableUse, had_password: bool) -> bool {
    let holds_password =
        had_password || is_password(&found.name, found.default.as_deref().unwrap_or_default());
    let entry = found.entry.to_ascii_lowercase();
    match found.key.as_str() {
        "image" => false,
        "ports" => true,
        "networks" => entry == "internal",
        "labels" if found.is_for_ingress() => {
            entry.ends_with(".middlewares") || ROUTE_WORDS.iter().any(|word| entry.contains(word))
        }
        "environment" | "build" => holds_password || is_secret(&entry),
        key => holds_password || MOUNT_KEYS.contains(&key),
    }
}

/// Whether it is certain that the service loses nothing without this variable, as when another file overrides the value.
pub fn is_harmless(found: &VariableUse, deployed: Option<&Definition>, new: &Definition) -> bool {
    // After `down`, only the record's guards tell whether the default of a port matters.
    let Some(old) = deployed else { return found.key == "ports" && found.default.is_some() };
    match found.key.as_str() {
        "ports" if found.default.is_some() => addresses(old) == addresses(new),
        "ports" => requested_ports(old) == requested_ports(new),
        key if MOUNT_KEYS.contains(&key) => mounts(old) == mounts(new),
        _ => text_at(found, old).is_some_and(|text| Some(text) == text_at(found, new)),
    }
}

/// Whether the deployed definition shows that an unset variable had a value.
pub fn shows_value(found: &VariableUse, old: &Definition, new: &Definition) -> bool {
    if let (Some(old), Some(new)) = (text_at(found, old), text_at(found, new)) {
        return match found.default.as_deref().unwrap_or_default() {
            "" => is_shortened(&old, &new),
            default => !old.is_empty() && old != new && !old.contains(default),
        };
    }

    match found.key.as_str() {
        "ports" => guards::has_opened(guards::count(old).address, guards::count(new).address),
        "volumes" => !data(old).is_subset(&data(new)),
        _ => false,
    }
}

/// Whether `new` is `old` with parts left out.
fn is_shortened(old: &str, new: &str) -> bool {
    let mut rest = old.chars();
    new.len() < old.len() && new.chars().all(|wanted| rest.any(|found| found == wanted))
}

/// The text that a variable is part of, if it is known. An absent one is empty.
fn text_at(found: &VariableUse, definition: &Definition) -> Option<String> {
    let is_named = !found.entry.is_empty() && !found.entry.contains('$');
    match found.key.as_str() {
        "environment" if is_named => Some(environment(definition).remove(&found.entry).unwrap_or_default()),
        "labels" if is_named => Some(definition.label(&found.entry).unwrap_or_default().to_owned()),
        "command" => {
            let json = definition.to_json();
            let words = json["args"].as_array().or(json["arguments"].as_array())?;
            Some(words.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" "))
        }
        _ => None,
    }
}

/// The variables of an app or a job.
pub fn environment(definition: &Definition) -> BTreeMap<String, String> {
    let json = definition.to_json();
    let mut variables = label_texts(&json["env"]);
    for variable in json["environmentVariables"].as_array().into_iter().flatten() {
        let [name, value] =
            ["name", "value"].map(|key| variable[key].as_str().unwrap_or_default().to_owned());
        variables.insert(name, value);
    }
    variables
}

fn addresses(definition: &Definition) -> BTreeSet<Ipv4Addr> {
    requested_ports(definition).into_iter().filter_map(|(address, ..)| address).collect()
}

/// The address, the port in the files and the container's port of each published port.
fn requested_ports(definition: &Definition) -> BTreeSet<(Option<Ipv4Addr>, u16, u16)> {
    let ports = published::of_mappings(definition.port_mappings());
    ports.into_iter().map(|port| (port.address, port.requested, port.target)).collect()
}

/// The volumes and the host paths that a service writes.
pub fn data(definition: &Definition) -> BTreeSet<String> {
    definition.written_host_paths().map(str::to_owned).chain(definition.named_volumes()).collect()
}

/// The target and the source of each mount.
fn mounts(definition: &Definition) -> BTreeSet<String> {
    let volumes = definition.volumes().iter().map(|volume| {
        let texts = [&volume.container_path, &volume.host_path, &volume.image, &volume.mode];
        let named = [volume.external_name(), volume.external.get().and_then(External::subpath)]
            .map(Option::unwrap_or_default);
        texts.map(|text| text.as_str()).join(":") + &named.join(":")
    });
    let files = definition.secret_files().into_iter().map(|(path, file)| format!("{path}:{}", file.source));
    volumes.chain(files).collect()
}

//! Merges the fields of a change into an app's definition.

use serde_json::{Map, Value};

use crate::logic::spec::INSTANCES_LABEL;

type Fields = Map<String, Value>;

/// The definition after a change. `partial`: fields that are not given keep their values.
pub(super) fn changed(old: Fields, new: Fields, partial: bool) -> Fields {
    let new = without_known_ports(&old, new, partial);
    let new = without_known_files(&old, new, partial);
    if partial { merged(old, &new) } else { new }
}

/// Prepares a partial change of an app in its team's network, whose port definitions are stored as mappings. As with
/// definitions, the ports stay if only the container is replaced, and new definitions replace them.
pub(super) fn carry_team_ports(old: &mut Fields, new: &mut Fields) {
    let has_definitions = is_given(new.get("portDefinitions"))
        || (is_given(new.get("ports")) && new.get("ports") != old.get("ports"));
    let has_network = ["networks", "ipAddress"].iter().any(|key| is_given(new.get(*key)));
    let Some(Value::Object(stored)) = old.get_mut("container") else { return };
    if has_definitions {
        stored.remove("portMappings");
    } else if let Some(container) = new.get_mut("container").filter(|value| value.is_object() && !has_network)
    {
        let pointers = ["/portMappings", "/docker/portMappings", "/docker/network"];
        if !pointers.iter().any(|pointer| is_given(container.pointer(pointer))) {
            container["portMappings"] = stored.get("portMappings").cloned().unwrap_or_default();
        }
    }
}

pub(super) fn is_given(value: Option<&Value>) -> bool {
    value.is_some_and(|value| !value.is_null())
}

/// Drops `ports` from `new` if it is unchanged and other fields define the ports. Clients edit a response and send it back,
/// and its `ports` only repeat the old values of those fields.
fn without_known_ports(old: &Fields, mut new: Fields, partial: bool) -> Fields {
    let container = new.get("container");
    let mut mappings = ["/portMappings", "/docker/portMappings"].iter();
    let has_other_ports = is_given(new.get("portDefinitions"))
        || mappings.any(|path| is_given(container.and_then(|container| container.pointer(path))));
    if new.get("ports") == old.get("ports") && (partial || has_other_ports) {
        new.remove("ports");
    }
    new
}

/// Drops whichever of `uris` and `fetch` is unchanged: clients edit only the field that they know.
fn without_known_files(old: &Fields, mut new: Fields, partial: bool) -> Fields {
    let is_unchanged = |key: &str| new.get(key) == old.get(key);
    let (has_uris, has_fetch) = (is_given(new.get("uris")), is_given(new.get("fetch")));
    if has_uris && is_unchanged("uris") && (partial || has_fetch) {
        new.remove("uris");
    } else if has_uris && has_fetch && is_unchanged("fetch") {
        new.remove("fetch");
    }
    new
}

/// Merges new fields into an app's definition. Each replaces its old value as a whole, and older fields with the same
/// meaning.
fn merged(mut old: Fields, new: &Fields) -> Fields {
    for key in replaced_keys(new) {
        old.remove(key);
    }
    // A new `instances` overrides the stored label for all agents. If the change has labels too, the number may have been
    // copied from a response, and those labels decide.
    if given_field(new, "instances").is_some()
        && let Some(Value::Object(labels)) = old.get_mut("labels")
    {
        labels.remove(INSTANCES_LABEL);
    }
    for (key, value) in new.iter().filter(|(_, value)| !value.is_null()) {
        old.insert(key.clone(), value.clone());
    }
    old
}

fn given_field<'a>(fields: &'a Fields, key: &str) -> Option<&'a Value> {
    fields.get(key).filter(|value| !value.is_null())
}

/// The keys that an old definition loses: derived ones, and those that the `new` fields express in another way.
fn replaced_keys(new: &Fields) -> Vec<&'static str> {
    let mut replaced = vec!["ports", "uris", "version"];
    let synonyms =
        [("uris", "fetch"), ("cmd", "args"), ("ports", "portDefinitions"), ("ipAddress", "networks")];
    for (new_key, old_key) in synonyms {
        if given_field(new, new_key).is_some() {
            replaced.push(old_key);
        }
    }
    if given_field(new, "args").and_then(Value::as_array).is_some_and(|args| !args.is_empty()) {
        replaced.push("cmd");
    }

    let in_container =
        |path: &str| given_field(new, "container").and_then(|container| container.pointer(path));
    let docker_network = in_container("/docker/network").and_then(Value::as_str);
    let interfaces = in_container("/networkInterfaces").and_then(Value::as_array);
    let has_interfaces = interfaces.is_some_and(|interfaces| !interfaces.is_empty());
    if docker_network.is_some() || has_interfaces {
        replaced.push("networks");
    }

    let is_host = |mode: &str| mode.eq_ignore_ascii_case("host");
    let is_host_network = |network: &Value| network.get("mode").and_then(Value::as_str).is_some_and(is_host);
    let networks = given_field(new, "networks").and_then(Value::as_array);
    let leaves_host = docker_network.is_some_and(|mode| !is_host(mode))
        || given_field(new, "ipAddress").is_some()
        || has_interfaces
        || networks.is_some_and(|networks| !networks.iter().all(is_host_network));
    if leaves_host {
        replaced.push("portDefinitions");
    }
    replaced
}

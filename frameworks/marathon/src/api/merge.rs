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
    let new_field = |key: &str| new.get(key).filter(|value| !value.is_null());
    let in_container = |path: &str| new_field("container").and_then(|container| container.pointer(path));
    // Collects the keys to remove from the old definition, before the new fields are added at the end.
    let mut replaced = vec!["ports", "uris", "version"];
    for (key, old) in
        [("uris", "fetch"), ("cmd", "args"), ("ports", "portDefinitions"), ("ipAddress", "networks")]
    {
        replaced.extend(new_field(key).map(|_| old));
    }
    if new_field("args").and_then(Value::as_array).is_some_and(|args| !args.is_empty()) {
        replaced.push("cmd");
    }
    let is_host = |mode: &str| mode.eq_ignore_ascii_case("host");
    let network = in_container("/docker/network").and_then(Value::as_str);
    let interfaces = in_container("/networkInterfaces").and_then(Value::as_array);
    let has_interfaces = interfaces.is_some_and(|interfaces| !interfaces.is_empty());
    let mut networks = new_field("networks").and_then(Value::as_array).into_iter().flatten();
    let leaves_host = network.is_some_and(|network| !is_host(network))
        || new_field("ipAddress").is_some()
        || has_interfaces
        || networks
            .any(|network| network.get("mode").and_then(Value::as_str).is_none_or(|mode| !is_host(mode)));
    if network.is_some() || has_interfaces {
        replaced.push("networks");
    }
    if leaves_host {
        replaced.push("portDefinitions");
    }
    replaced.iter().for_each(|key| drop(old.remove(*key)));
    // A new `instances` overrides the stored label for all agents. If the change has labels too, the number may have been
    // copied from a response, and those labels decide.
    if new_field("instances").is_some()
        && let Some(Value::Object(labels)) = old.get_mut("labels")
    {
        labels.remove(INSTANCES_LABEL);
    }
    old.extend(
        new.iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key.clone(), value.clone())),
    );
    old
}

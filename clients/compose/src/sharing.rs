//! What loading does for `volumes_from` and `network_mode`: the names of containers, and the mounts that services inherit.
//!
//! Anonymous volumes and VOLUMEs depend on images, so the translation adds them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use crate::{Map, Node, Project, Value};

/// Marks an item of `volumes`, `configs` or `secrets` that a service has by `volumes_from`.
const INHERITED: &str = "inherited";
/// The keys of a service that have mounts.
const MOUNT_KEYS: [&str; 3] = ["volumes", "configs", "secrets"];
pub(crate) const CONTAINER_PREFIX: &str = "container:";

/// An item of `volumes_from`.
pub(crate) struct VolumesFrom<'a> {
    pub node: &'a Node,
    pub service: &'a str,
    pub mode: &'a str,
}

impl VolumesFrom<'_> {
    /// The items of a service, without those that name a container.
    pub fn all_of(service: &Node) -> impl DoubleEndedIterator<Item = VolumesFrom<'_>> {
        service.list("volumes_from").iter().filter_map(|node| {
            let text = node.as_str().filter(|text| !text.starts_with(CONTAINER_PREFIX))?;
            let (service, mode) = text.split_once(':').unwrap_or((text, "rw"));
            Some(VolumesFrom { node, service, mode })
        })
    }

    pub fn is_read_only(&self) -> bool {
        self.mode.split(',').any(|option| option == "ro")
    }
}

impl Project {
    /// Whether a service names this one in `volumes_from`.
    pub fn lends_volumes(&self, name: &str) -> bool {
        self.services.values().flat_map(VolumesFrom::all_of).any(|from| from.service == name)
    }
}

/// Replaces `container:NAME` by the service that has this `container_name`.
pub(crate) fn resolve_container_names(services: &mut Map) {
    let names: BTreeMap<String, String> = services
        .iter()
        .filter_map(|(name, service)| Some((service.text("container_name")?.to_owned(), name.clone())))
        .collect();
    let resolve = |node: &mut Node, prefix: &str| {
        let Some(text) = node.as_str().and_then(|text| text.strip_prefix(CONTAINER_PREFIX)) else { return };
        let (container, mode) = text.split_at(text.find(':').unwrap_or(text.len()));
        if let Some(service) = names.get(container) {
            node.value = Value::Text(format!("{prefix}{service}{mode}"));
        }
    };

    for service in services.values_mut() {
        if let Some(mode) = service.entry_mut("network_mode") {
            resolve(mode, "service:");
        }
        if let Some(Node { value: Value::List(items), .. }) = service.entry_mut("volumes_from") {
            items.iter_mut().for_each(|item| resolve(item, ""));
        }
    }
}

/// The services with `volumes_from`, each after those that it names. Any in a cycle are left out.
pub(crate) fn heirs_in_order(services: &Map) -> Vec<&str> {
    let heirs = services.iter().filter(|(_, service)| !service.list("volumes_from").is_empty());
    let mut pending: BTreeSet<&str> = heirs.map(|(name, _)| name.as_str()).collect();
    let mut ordered = Vec::new();
    loop {
        let is_ready =
            |name: &&str| VolumesFrom::all_of(&services[*name]).all(|from| !pending.contains(from.service));
        let ready: Vec<&str> = pending.iter().copied().filter(is_ready).collect();
        if ready.is_empty() {
            return ordered;
        }

        for name in ready {
            pending.remove(name);
            ordered.push(name);
        }
    }
}

/// Gives each service the mounts of its `volumes_from`. Docker: its own mounts win, then those of the last item.
pub(crate) fn inherit_mounts(project: &mut Project) {
    let heirs: Vec<String> = heirs_in_order(&project.services).into_iter().map(str::to_owned).collect();
    for name in heirs {
        let inherited = inherited_mounts(project, &project.services[&name]);
        let Some(service) = project.services.get_mut(&name) else { continue };
        for (key, mount) in inherited {
            let items = service.list(key).iter().cloned().chain([mount]).collect();
            service.set(key, Value::List(items));
        }
    }
}

/// Takes the inherited mounts out of a service in JSON.
pub(crate) fn remove_inherited(service: &mut Json) {
    let Some(keys) = service.as_object_mut() else { return };
    keys.retain(|key, value| match value {
        Json::Array(mounts) if MOUNT_KEYS.contains(&key.as_str()) && !mounts.is_empty() => {
            mounts.retain(|mount| mount[INHERITED] != true);
            !mounts.is_empty()
        }
        _ => true,
    });
}

/// The mount points that a service's own keys take.
pub(crate) fn mount_points(service: &Node) -> BTreeSet<String> {
    let mounts =
        MOUNT_KEYS.into_iter().flat_map(|key| service.list(key).iter().map(move |mount| target(key, mount)));
    let tmpfs = service.list("tmpfs").iter().filter_map(|item| item.as_str()?.split(':').next());
    mounts.chain(tmpfs.map(|path| path.trim_end_matches('/').to_owned())).collect()
}

fn target(key: &str, mount: &Node) -> String {
    let target = mount.text("target").filter(|target| !target.is_empty()).or(mount.text("source"));
    let target = target.unwrap_or_default().trim_end_matches('/');
    match key {
        _ if target.starts_with('/') => target.to_owned(),
        "secrets" => format!("/run/secrets/{target}"),
        _ => format!("/{target}"),
    }
}

fn inherited_mounts(project: &Project, heir: &Node) -> Vec<(&'static str, Node)> {
    let mut taken = mount_points(heir);
    let mut inherited = Vec::new();
    for from in VolumesFrom::all_of(heir).rev() {
        let Some(source) = project.services.get(from.service) else { continue };
        for key in MOUNT_KEYS {
            for mount in source.list(key).iter().filter(|mount| is_inheritable(project, key, mount)) {
                let is_anonymous = mount.text("source").is_none_or(str::is_empty);
                if !taken.insert(target(key, mount)) || is_anonymous {
                    continue;
                }

                let mut mount = mount.clone();
                mount.set(INHERITED, Value::Bool(true));
                if key == "volumes" && from.is_read_only() {
                    mount.set("read_only", Value::Bool(true));
                }
                // Docker: only a container's own volumes get its image's files.
                if mount.text("type") == Some("volume") {
                    mount.or_insert("volume", Value::Null).set("nocopy", Value::Bool(true));
                }
                inherited.push((key, mount));
            }
        }
    }
    inherited
}

/// Docker: a tmpfs belongs to one container, and of configs and secrets only those with a `file` are mounts.
fn is_inheritable(project: &Project, key: &str, mount: &Node) -> bool {
    let definitions = match key {
        "volumes" => return mount.text("type") != Some("tmpfs"),
        "secrets" => &project.secrets,
        _ => &project.configs,
    };
    let definition = mount.text("source").and_then(|source| definitions.get(source));
    definition.is_some_and(|definition| definition.get("file").is_some())
}

//! Shows the changed mounts of a service by their targets, and its container options by their names. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::definition::{Definition, External, SecretFile};
use compose::build::packed_repository;
use model::overview::FieldChange;
use model::project_files::{COPIED_LABEL, OWNERS_LABEL, SINGLE_FILE, SOURCE_PREFIX};
use model::secrets::copies::without_digest;
use serde_json::json;

use crate::logic::files::edited_files::{graft, outgrown_targets, without_content};

/// A mount or an option.
#[derive(PartialEq, Default)]
struct Entry {
    text: String,
    /// The path of a mounted file in the secret store, or the image with its content.
    source: String,
}

/// Replaces the changes of the lists in a definition, whose positions mean nothing to the author of a Compose file.
pub fn rewrite(changes: &mut Vec<FieldChange>, old: &Definition, new: &Definition) {
    replace(
        changes,
        &["container.volumes", "secrets.file", "secrets[", &format!("labels.{OWNERS_LABEL}")],
        &mounts(old),
        &mounts(new),
    );
    replace(
        changes,
        &["container.docker.parameters", "container.parameters"],
        &parameters(old),
        &parameters(new),
    );
}

/// The fields of [`rewrite`] in which two definitions differ only because mounted files of the project were edited.
pub fn edited_fields(old: &Definition, new: &Definition) -> BTreeSet<String> {
    let mut fields: BTreeSet<String> = mounts(old).into_keys().chain(mounts(new).into_keys()).collect();

    let resized = &outgrown_targets(old, new) | &outgrown_targets(new, old);
    let edited = without_content(&graft(old, new).0, &resized);
    let new = without_content(new, &resized);

    let [edited_mounts, new_mounts] = [&edited, &new].map(mounts);
    fields.retain(|field| edited_mounts.get(field) == new_mounts.get(field));
    if parameters(&edited).get("tmpfs") == parameters(&new).get("tmpfs") {
        fields.insert("tmpfs".to_owned());
    }
    if json!(edited.copied_directories()) == json!(new.copied_directories()) {
        fields.insert(format!("labels.{COPIED_LABEL}"));
    }
    fields
}

/// Replaces the raw changes of `fields`, which are prefixes, with one change for each entry that differs.
fn replace(
    changes: &mut Vec<FieldChange>,
    fields: &[&str],
    old: &BTreeMap<String, Entry>,
    new: &BTreeMap<String, Entry>,
) {
    // A prefix that ends with `[` matches the items of a list, and also the list itself.
    let is_raw = |change: &FieldChange| {
        fields
            .iter()
            .any(|field| change.field.starts_with(field) || field.strip_suffix('[') == Some(&change.field))
    };
    if old == new || !changes.iter().any(is_raw) {
        return;
    }

    changes.retain(|change| !is_raw(change));
    for field in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = match [old.get(field), new.get(field)] {
            [old, new] if old == new => continue,
            [Some(old), Some(new)] if old.text == new.text => [json!(old.source), json!(new.source)],
            both => both.map(|entry| json!(entry.map(|entry| &entry.text))),
        };
        changes.push(FieldChange { field: field.clone(), old, new });
    }
}

/// The entry of a mounted file: a stack's own file is shown by its name, and any other as a secret.
fn file(SecretFile { source, mode }: SecretFile) -> Entry {
    let name = without_digest(&source).and_then(|prefix| prefix.rsplit_once("/stack-"));
    let kind = name.map_or_else(|| format!("secret {source}"), |(_, name)| format!("file {name}"));
    Entry { text: format!("{kind} (mode {mode})"), source }
}

/// The volumes and files of a definition, by the field name under which the diff shows them, such as `mount /data`.
fn mounts(definition: &Definition) -> BTreeMap<String, Entry> {
    let mut mounts = BTreeMap::new();
    for volume in definition
        .volumes()
        .iter()
        .filter(|volume| !volume.secret.is_set() && !volume.external.get().is_some_and(External::is_file))
    {
        let access = if volume.mode.as_str() == "RO" { " (read-only)" } else { "" };
        let plain = |text| Entry { text, source: String::new() };
        let entry = match (volume.external_name(), volume.image.get()) {
            (Some(name), _) => match volume.external.get().and_then(External::subpath) {
                Some(subpath) => plain(format!("{subpath} in volume {name}{access}")),
                None => plain(format!("volume {name}{access}")),
            },
            (_, Some(image)) if packed_repository(image).is_some() => {
                Entry { text: "large project files".to_owned(), source: image.clone() }
            }
            (_, Some(image)) => plain(format!("image {image}")),
            _ => plain(format!("host path {}{access}", volume.host_path.as_str())),
        };

        let path = volume.container_path.as_str();
        let copied = path.strip_prefix(SOURCE_PREFIX).map(|target| format!("files of {target}"));
        mounts.insert(copied.unwrap_or_else(|| format!("mount {path}")), entry);
    }

    let owners = definition.file_owners();
    let copies = definition.copied_directories();
    for (path, secret) in definition.secret_files() {
        let mut entry = file(secret);
        if let Some(owner) = owners.get(&path) {
            entry.text += &format!(" of {}:{}", owner.uid, owner.gid);
        }
        let target = path.strip_suffix(SINGLE_FILE).map(|target| target.trim_end_matches('/'));
        entry.text += if target.is_some() { ", writable" } else { "" };

        let mut subpaths = copies.iter().filter(|(_, copy)| copy.only.is_some());
        let in_subpath = subpaths.find_map(|(target, copy)| {
            Some((target, copy.container_path(target, copy.path_of(target, Path::new(&path))?)))
        });
        let field = match in_subpath {
            // The volume has an entry at its mount point.
            Some((target, seen)) if seen == *target => format!("file {seen}"),
            Some((_, seen)) => format!("mount {seen}"),
            None => format!("mount {}", target.unwrap_or(&path)),
        };
        mounts.insert(field, entry);
    }
    mounts
}

/// The Docker parameters by key. The values of a repeated key are joined with commas.
fn parameters(definition: &Definition) -> BTreeMap<String, Entry> {
    let mut entries = BTreeMap::<String, Entry>::new();
    for parameter in definition.parameters() {
        let entry = entries.entry(parameter.key.as_str().to_owned()).or_default();
        entry.text += if entry.text.is_empty() { "" } else { ", " };
        entry.text += parameter.value.as_str();
    }
    entries
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// An app with these volumes, mount points of a tmpfs, and files of the project.
    fn app(volumes: &[&Value], tmpfs: &[&str], files: &[&str]) -> Definition {
        let tmpfs = tmpfs.iter().map(|target| json!({"key": "tmpfs", "value": format!("{target}:mode=555")}));
        let container = json!({"volumes": volumes, "docker": {"parameters": Vec::from_iter(tmpfs)}});
        let mut app = Definition::of_app(&json!({"container": container}));
        let file =
            SecretFile { source: "/shop/stack-a-0123456789abcdef".to_owned(), mode: "0444".to_owned() };
        app.set_secret_files(&files.iter().map(|path| ((*path).to_owned(), file.clone())).collect());
        app
    }

    fn is_only_edited(old: &Definition, new: &Definition) -> bool {
        let differing = |entries: fn(&Definition) -> BTreeMap<String, Entry>| {
            let [old, new] = [old, new].map(entries);
            let fields = old.keys().chain(new.keys()).filter(|field| old.get(*field) != new.get(*field));
            fields.cloned().collect::<BTreeSet<String>>()
        };
        (&differing(mounts) | &differing(parameters)).is_subset(&edited_fields(old, new))
    }

    #[test]
    fn a_mount_that_crosses_the_size_limit_is_only_edited() {
        let image = format!("{}/shop/web_files1:latest", model::cluster_images::HOST);
        let packed = json!({"containerPath": "/site", "image": image});
        let staged = json!({"containerPath": format!("{SOURCE_PREFIX}/site"), "image": image});
        let volume = json!({"containerPath": "/site", "external": {"name": "shop/bind.site"}});
        let read_only = app(&[&packed], &[], &[]);
        let writable = app(&[&staged, &volume], &[], &[]);

        for (small, large, is_edit) in [
            (app(&[], &["/site"], &["/site/a"]), &read_only, true),
            (app(&[], &[], &["/site"]), &read_only, true),
            (app(&[&volume], &[], &["/site/a"]), &writable, true),
            (app(&[], &[], &[]), &read_only, false),
            (app(&[], &["/site"], &["/site/a"]), &writable, false),
            (app(&[], &["/site", "/run"], &["/site/a"]), &read_only, false),
            (app(&[], &["/site"], &["/site/a", "/sites"]), &read_only, false),
        ] {
            assert_eq!(
                [is_only_edited(&small, large), is_only_edited(large, &small)],
                [is_edit; 2],
                "{small:?}"
            );
        }
    }

    #[test]
    fn only_changed_targets_are_listed() {
        let data = json!({"containerPath": "/data", "external": {"name": "/shop/data"}, "mode": "RW"});
        let file = json!({"containerPath": "/a", "secret": "file0", "fileMode": "0444"});
        let old = json!({"container": {"volumes": [data]}});
        let secrets = json!({"file0": {"source": "/shop/stack-a.conf-0123456789abcdef"}});
        let new = json!({"container": {"volumes": [file, data]}, "secrets": secrets});
        let change = |field: &str| FieldChange { field: field.to_owned(), old: json!(1), new: json!(2) };
        let mut changes = ["container.volumes", "mem", "secrets.file0"].map(change).to_vec();
        rewrite(&mut changes, &Definition::of_app(&old), &Definition::of_app(&new));
        let lines: Vec<String> = changes.iter().map(crate::logic::health::status::change).collect();
        assert_eq!(lines, ["mem: 1 -> 2", "mount /a: (none) -> file a.conf (mode 0444)"]);
    }
}

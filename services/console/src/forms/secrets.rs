//! Form fields for the secrets of apps and jobs. A form has only their paths, never their values.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::fields::{Field, Kind, Section};
use super::values::{Typed, Values, list, object, set, text};

/// How a task gets a secret. These are also the keys in a job's list.
const VARIABLE: &str = "variable";
const FILE: &str = "file";
const PULL_CONFIG: &str = "pullConfig";

pub const SECTION: Section = Section {
    legend: "Secrets",
    hint: "Paths of secrets, such as /shop/db-password. The command tepui secret set stores their values.",
    rows: &[&[
        Field::line("source", "Secret"),
        Field::new(
            "kind",
            "Provided as",
            Kind::Choice(&[(VARIABLE, "Variable"), (FILE, "File"), (PULL_CONFIG, "Registry credentials")]),
        ),
        Field::line("target", "Variable name or file path"),
    ]],
    list: Some(("secrets", "secret")),
};

/// A row of the section.
struct SecretUse {
    source: String,
    kind: &'static str,
    target: String,
}

fn show(uses: impl Iterator<Item = SecretUse>, values: &mut Values) {
    for (row, one) in uses.enumerate() {
        values.set(format!("secrets.{row}.source"), one.source);
        values.set(format!("secrets.{row}.kind"), one.kind);
        values.set(format!("secrets.{row}.target"), one.target);
    }
}

/// The rows that the user submitted; none if they and the variables, with which they may conflict, are unchanged.
fn changed(typed: &Typed<'_>) -> Result<Option<Vec<SecretUse>>, String> {
    let items = typed.items("secrets", ["source", "target"]);
    let has_new_kind = items.iter().any(|item| typed.changed(&format!("secrets.{}.kind", item.at)).is_some());
    let may_conflict = !items.is_empty() && typed.changed("env").is_some();
    if !has_new_kind && !may_conflict && !typed.is_changed("secrets", ["source", "target"]) {
        return Ok(None);
    }
    let mut targets = BTreeSet::new();
    let uses = items.iter().map(|item| {
        let chosen = typed.text(&format!("secrets.{}.kind", item.at));
        let kind = [FILE, PULL_CONFIG].into_iter().find(|kind| *kind == chosen).unwrap_or(VARIABLE);
        let source = item.texts[0];
        let target = if kind == PULL_CONFIG { "the image" } else { item.texts[1] };
        if source.is_empty() || target.is_empty() {
            return Err("each needs its path, and the name of a variable or the path of a file".to_owned());
        }
        if !targets.insert((kind, target)) {
            return Err(format!("there are two for {target}"));
        }
        Ok(SecretUse { source: source.to_owned(), kind, target: target.to_owned() })
    });
    uses.collect::<Result<_, _>>().map(Some)
}

/// The references `{"secret": NAME}` of an app, each with the name of its entry in `secrets`.
fn references(app: &Value) -> Vec<(String, SecretUse)> {
    let env =
        app["env"].as_object().into_iter().flatten().map(|(name, value)| (value, VARIABLE, name.clone()));
    let files = list(app, "/container/volumes").iter().map(|one| (one, FILE, text(one, "/containerPath")));
    let pull = (&app["container"]["docker"][PULL_CONFIG], PULL_CONFIG, String::new());
    let all = env.chain(files).chain([pull]).filter_map(|(reference, kind, target)| {
        let name = reference["secret"].as_str()?;
        Some((name.to_owned(), SecretUse { source: text(&app["secrets"][name], "/source"), kind, target }))
    });
    all.collect()
}

pub fn read_app(app: &Value, values: &mut Values) {
    show(references(app).into_iter().map(|(_, one)| one), values);
}

/// Rewrites an app's references. Entries of `secrets` keep their names, and files their other fields.
pub fn write_app(app: &mut Value, typed: &Typed<'_>) -> Result<(), String> {
    let Some(uses) = changed(typed)? else { return Ok(()) };
    let old = references(app);
    let is_kept = |kind: &str, target: &str| uses.iter().any(|one| one.kind == kind && one.target == target);
    if let Some(env) = app.get_mut("env").and_then(Value::as_object_mut) {
        env.retain(|_, value| value["secret"].is_null());
    }
    if let Some(volumes) = app.pointer_mut("/container/volumes").and_then(Value::as_array_mut) {
        volumes.retain(|one| one["secret"].is_null() || is_kept(FILE, &text(one, "/containerPath")));
    }
    if let Some(docker) = app.pointer_mut("/container/docker") {
        set(docker, PULL_CONFIG, None);
    }
    for (name, _) in &old {
        set(object(app, "secrets"), name, None);
    }
    for one in &uses {
        let same_source = old.iter().filter(|(_, known)| known.source == one.source);
        let known =
            same_source.min_by_key(|(_, known)| known.target != one.target).map(|(name, _)| name.clone());
        let is_free =
            |name: &String| app["secrets"][name].is_null() && old.iter().all(|(used, _)| used != name);
        let name =
            known.or_else(|| (0..usize::MAX).map(|n| format!("secret{n}")).find(is_free)).unwrap_or_default();
        object(app, "secrets")[&name] = json!({"source": one.source});
        add_reference(app, one, &name)?;
    }
    Ok(())
}

fn add_reference(app: &mut Value, one: &SecretUse, name: &str) -> Result<(), String> {
    let target = one.target.as_str();
    match one.kind {
        VARIABLE if !app["env"][target].is_null() => {
            return Err(format!("{target} is also among the variables; remove one of the two"));
        }
        VARIABLE => object(app, "env")[target] = json!({"secret": name}),
        FILE => {
            let mut volumes = list(app, "/container/volumes").to_vec();
            match volumes
                .iter_mut()
                .find(|file| file["secret"].is_string() && file["containerPath"] == target)
            {
                Some(file) => file["secret"] = name.into(),
                None => volumes.push(json!({"containerPath": target, "secret": name})),
            }
            object(app, "container")["volumes"] = volumes.into();
        }
        _ => {
            let docker = app.pointer_mut("/container/docker").ok_or("registry credentials need an image")?;
            set(docker, PULL_CONFIG, Some(json!({"secret": name})));
        }
    }
    Ok(())
}

pub fn read_job(job: &Value, values: &mut Values) {
    let uses = list(job, "/secrets").iter().map(|entry| {
        let kind = [VARIABLE, FILE].into_iter().find(|kind| entry[kind].is_string()).unwrap_or(PULL_CONFIG);
        SecretUse {
            source: text(entry, "/source"),
            kind,
            target: entry[kind].as_str().unwrap_or_default().to_owned(),
        }
    });
    show(uses, values);
}

pub fn write_job(job: &mut Value, typed: &Typed<'_>) -> Result<(), String> {
    let Some(uses) = changed(typed)? else { return Ok(()) };
    let entries = uses.into_iter().map(|one| {
        let target: Value = if one.kind == PULL_CONFIG { true.into() } else { one.target.into() };
        // A file keeps its mode.
        let known = list(job, "/secrets").iter().find(|entry| entry[one.kind] == target);
        let mut entry = known.cloned().unwrap_or_else(|| json!({ one.kind: target }));
        entry["source"] = one.source.into();
        entry
    });
    job["secrets"] = entries.collect();
    Ok(())
}

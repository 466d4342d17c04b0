//! Form fields for the secrets of apps and jobs. A form has only their paths, never their values.

use std::collections::BTreeSet;

use api::definition::{AppDefinition, JobDefinition, JobSecret, SecretName, SecretSource, Volume};
use model::secrets::{SecretTarget, SecretUse};

use super::fields::{Field, Kind, Section};
use super::values::{Typed, Values};

/// How a task gets a secret.
const VARIABLE: &str = "variable";
const FILE: &str = "file";
const PULL_CONFIG: &str = "pullConfig";

pub const SECTION: Section = Section {
    legend: "Secrets",
    hint: "Paths of secrets, such as /shop/db-password. Set their values on the Secrets page.",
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

/// Sets the values of one form row for each use of a secret.
fn show(uses: impl Iterator<Item = SecretUse>, values: &mut Values) {
    for (row, secret) in uses.enumerate() {
        let (kind, target) = match secret.target {
            SecretTarget::Variable(name) => (VARIABLE, name),
            SecretTarget::File(path) => (FILE, path),
            SecretTarget::PullConfig => (PULL_CONFIG, String::new()),
        };
        values.set(format!("secrets.{row}.source"), secret.source);
        values.set(format!("secrets.{row}.kind"), kind);
        values.set(format!("secrets.{row}.target"), target);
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
    let mut uses = Vec::new();
    for item in &items {
        let chosen = typed.text(&format!("secrets.{}.kind", item.at));
        let kind = [FILE, PULL_CONFIG].into_iter().find(|kind| *kind == chosen).unwrap_or(VARIABLE);
        let source = item.texts[0];
        // Registry credentials have no target; the placeholder passes the check below and names them in its error.
        let target = if kind == PULL_CONFIG { "the image" } else { item.texts[1] };

        if source.is_empty() || target.is_empty() {
            return Err("each needs its path, and the name of a variable or the path of a file".to_owned());
        }
        if !targets.insert((kind, target)) {
            return Err(format!("{target} is set twice"));
        }

        let target = match kind {
            FILE => SecretTarget::File(target.to_owned()),
            PULL_CONFIG => SecretTarget::PullConfig,
            _ => SecretTarget::Variable(target.to_owned()),
        };
        uses.push(SecretUse { source: source.to_owned(), target });
    }
    Ok(Some(uses))
}

/// The references `{"secret": NAME}` of an app, each with the name of its entry in `secrets`.
fn references(app: &AppDefinition) -> Vec<(String, SecretUse)> {
    let env = app.env.get().into_iter().flatten();
    let env =
        env.map(|(name, value)| (SecretName::from_json(value).secret, SecretTarget::Variable(name.clone())));
    let files = app.container.volumes().iter();
    let files = files.map(|volume| (volume.secret.clone(), SecretTarget::File(volume.container_path.text())));
    let pull = app.docker().and_then(|docker| docker.pull_config.get());
    let pull = pull.map(|config| (config.secret.clone(), SecretTarget::PullConfig));
    let entries = env.chain(files).chain(pull).filter_map(|(name, target)| {
        let name = name.get()?;
        let source = app.secrets.get().and_then(|entries| Some(entries.get(name)?.source.text()));
        Some((name.clone(), SecretUse { source: source.unwrap_or_default(), target }))
    });
    entries.collect()
}

pub fn read_app(app: &AppDefinition, values: &mut Values) {
    show(references(app).into_iter().map(|(_, secret)| secret), values);
}

/// Rewrites an app's references. Entries of `secrets` keep their names, and files their other fields.
pub fn write_app(app: &mut AppDefinition, typed: &Typed<'_>) -> Result<(), String> {
    let Some(uses) = changed(typed)? else { return Ok(()) };
    let old_references = references(app);

    // Remove the old references. A file that is still used keeps its volume entry.
    for (name, previous) in &old_references {
        app.secrets.edit().remove(name);
        match &previous.target {
            SecretTarget::Variable(variable) => drop(app.env.edit().remove(variable)),
            SecretTarget::File(_) if uses.iter().any(|secret| secret.target == previous.target) => {}
            SecretTarget::File(path) => {
                app.container.edit().volumes.edit().retain(|volume| !is_file(volume, path));
            }
            SecretTarget::PullConfig => app.container.edit().docker.edit().pull_config.clear(),
        }
    }

    // Add the new references. Each reuses the name of an old entry with the same source, preferably with the same target.
    for secret in &uses {
        let same_source = old_references.iter().filter(|(_, previous)| previous.source == secret.source);
        let previous = same_source
            .min_by_key(|(_, previous)| previous.target != secret.target)
            .map(|(name, _)| name.clone());
        let secrets = app.secrets.edit();
        let is_free = |name: &String| {
            !secrets.contains_key(name) && old_references.iter().all(|(used, _)| used != name)
        };
        let name = previous
            .or_else(|| (0..usize::MAX).map(|n| format!("secret{n}")).find(is_free))
            .unwrap_or_default();

        secrets.insert(name.clone(), SecretSource::new(&secret.source));
        add_reference(app, &secret.target, &name)?;
    }
    Ok(())
}

/// Whether the volume mounts a secret as a file at `path`.
fn is_file(volume: &Volume, path: &str) -> bool {
    volume.secret.is_set() && volume.container_path.text() == path
}

/// Makes `target` refer to the entry `name` of the app's `secrets`.
fn add_reference(app: &mut AppDefinition, target: &SecretTarget, name: &str) -> Result<(), String> {
    match target {
        SecretTarget::Variable(variable) => {
            let replaced = app.env.edit().insert(variable.clone(), SecretName::new(name).to_json());
            if replaced.is_some_and(|value| !value.is_null()) {
                return Err(format!("{variable} is also among the variables; remove one of the two"));
            }
        }
        SecretTarget::File(path) => {
            let volumes = app.container.edit().volumes.edit();
            match volumes.iter_mut().find(|volume| is_file(volume, path)) {
                Some(file) => file.secret = name.into(),
                None => volumes.push(Volume::secret_file(path, name)),
            }
        }
        SecretTarget::PullConfig => {
            let docker = app.docker_mut().ok_or("registry credentials need an image")?;
            docker.pull_config = SecretName::new(name).into();
        }
    }
    Ok(())
}

pub fn read_job(job: &JobDefinition, values: &mut Values) {
    let entries = job.secrets.items().iter();
    show(entries.map(|entry| SecretUse { source: entry.source.text(), target: entry.target() }), values);
}

pub fn write_job(job: &mut JobDefinition, typed: &Typed<'_>) -> Result<(), String> {
    let Some(uses) = changed(typed)? else { return Ok(()) };
    let entries = uses.iter().map(|secret| {
        // A file keeps its mode.
        let existing = job.secrets.items().iter().find(|entry| entry.target() == secret.target);
        let mut entry = existing.cloned().unwrap_or_default();
        entry.overwrite(&JobSecret::new(secret));
        entry
    });
    job.secrets = entries.collect();
    Ok(())
}

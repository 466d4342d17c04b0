//! `tepui app update`: changes an app by a file or flags, or returns it to an earlier version.

use anyhow::{Context as _, bail, ensure};
use api::PathId;
use api::definition::{AppDefinition, PodDefinition, is_pod};
use api::fields::{APP, POD};
use api::labels::{IN_PLACE_LABEL, INSTANCES_LABEL};
use clap::{ArgMatches, Command};
use client::{Accepted, App, Diff, Marathon, Versions, WithJson, app_path, escape, pod_path, view};
use command_line::connection::{self, Connection, MarathonFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, run_async, usage};
use command_line::print::{self, visible};
use http::Method;
use model::overview::VolumeState;
use model::services::STACK_LABEL;
use serde_json::{Value, json};
use stack::logic::health::status;

use super::definition::{self, Changes, DefinitionFlags};
use super::deployment::{Change, ChangeFlags, ChangeOptions};
use super::rollback::ToVersionFlag;
use super::{app_argument, app_or_service, group_file};
use crate::scheduler::definition::{file_argument, file_commit, read_file, refuse_unknown};

model::shared_flags! {
    /// Print what would change, and change nothing.
    pub DryRunFlag: bool,
    /// Deploy the images that the tags refer to now, instead of keeping the deployed digests.
    pub PullFlag: bool,
}

model::flags! {
    pub struct UpdateFlags {
        marathon: MarathonFlag,
        /// Reset fields that FILE omits to their defaults, instead of keeping their values.
        replace: bool,
        /// Roll back the current deployment, or else return to the previous definition.
        rollback: bool,
        to_version: ToVersionFlag,
        dry_run: DryRunFlag,
        pull: PullFlag,
        definition: DefinitionFlags,
        change: ChangeFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<UpdateFlags>();

pub(super) fn describe(command: Command) -> Command {
    let file = "Fields to change, in Marathon's JSON, or the definition of a pod or a group; `-` is \
                standard input. Flags override the fields.";
    definition::describe(command.arg(app_argument()).arg(file_argument(file)))
        .about("Change an app, and replace its instances in a rolling update, by its upgradeStrategy")
}

pub(super) enum Update {
    /// Fields of a file, overridden by flags.
    Fields { given: Box<AppDefinition>, changes: Changes, replace: bool },
    /// The new definition of a pod.
    Pod(Value),
    /// Return to this version, with fields overridden by flags.
    ToVersion { version: String, changes: Changes },
    /// Undo the last change.
    Rollback,
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let id = app_or_service(flags, matches)?;
    let definition = read_file(matches)?;
    if let Some(group) = definition.as_ref().filter(|definition| group_file::defines_group(definition)) {
        return group_file::update(flags, matches, &id, group);
    }
    let update = read(&id, definition, flags, matches)?;
    execute(flags, &id, update, flags.typed::<UpdateFlags>().pull.get()?, &file_commit(matches))
}

/// Fails for a missing app, which a PUT would create, and for one that a deploy has stopped for a migration.
pub(super) async fn fetch_changeable(marathon: &Marathon, id: &PathId) -> anyhow::Result<WithJson<App>> {
    let app = marathon.app(id).await?;
    if let Some(refusal) = client::stack_apps::refuse_start(&app) {
        anyhow::bail!(visible(&refusal));
    }
    Ok(app)
}

/// Prints the changes of an update, and applies them unless this is a dry run. `commit` is the git commit of FILE.
pub(super) fn execute(flags: &Flags, id: &PathId, update: Update, pull: bool, commit: &str) -> CommandResult {
    let update_flags: UpdateFlags = flags.typed();
    let marathon = Connection::new(flags).marathon()?;
    let options = ChangeOptions::read(flags)?;
    let is_dry_run = update_flags.dry_run.get()?;

    run_async(async {
        let current = fetch_changeable(&marathon, id).await?;
        let mut request = update.request(&marathon, id, &current, options).await?;
        if let ChangeRequest::Put(_, query) | ChangeRequest::PutPod(_, query) = &mut request {
            if pull {
                query.push_str("&pull=true");
            }
            if !commit.is_empty() {
                query.push_str(&format!("&commit={commit}"));
            }
        }

        let preview = request.preview(&marathon, id).await?;
        if is_dry_run {
            return print_preview(preview, options);
        }
        changes(&preview.unwrap_or_default().typed)
            .for_each(|change| print::note(format_args!("{id}: {change}")));

        let undoes_creation = matches!(request, ChangeRequest::Undo(_));
        let change = Change::of(request.send(&marathon, id).await?);
        if !change.finish(&marathon, options).await? {
            return Ok(());
        }

        if undoes_creation && marathon.find_app(id).await?.is_none() {
            let text = format!("{id}: deleted, because it was new");
            return Ok(print::result(options.json, &json!({ "apps": [] }), &text)?);
        }
        if undoes_creation && !marathon.details(id).await?.volumes.is_empty() {
            print::note(format_args!(
                "{id}: its persistent volumes are kept; `tepui app delete {id}` destroys them"
            ));
        }
        change.report(&marathon, options, std::slice::from_ref(id)).await
    })
}

fn changes(preview: &Diff) -> impl Iterator<Item = String> {
    preview.changes.iter().flatten().map(|change| visible(&status::change(change)))
}

fn print_preview(preview: Option<WithJson<Diff>>, options: ChangeOptions) -> anyhow::Result<()> {
    let preview = preview.context("this Marathon has no dry runs; nothing was changed")?;
    if options.json {
        return print::json(&preview.json).map_err(Into::into);
    }
    if preview.changes.as_ref().is_some_and(Vec::is_empty) {
        print::line("no field would change")?;
    }
    for change in changes(&preview) {
        print::line(&change)?;
    }
    if preview.replaces_instances {
        print::line("all instances would be replaced")?;
    }
    for warning in preview.warnings.iter().chain(&preview.obstacle) {
        print::line(&format!("warning: {}", visible(warning)))?;
    }
    Ok(())
}

/// Decides what kind of update the arguments ask for. `file` is the content of FILE, if one was given.
fn read(
    id: &PathId,
    file: Option<Value>,
    flags: &Flags,
    matches: &ArgMatches,
) -> Result<Update, CommandError> {
    let update_flags: UpdateFlags = flags.typed();
    let changes = Changes::read(flags, matches)?;
    let rollback = update_flags.rollback.get()?;
    let version = update_flags.to_version.text().map(str::trim);
    let changes_nothing = changes.is_empty() && !update_flags.pull.get()?;

    match (file, version) {
        (None, None) if rollback && changes_nothing => Ok(Update::Rollback),
        _ if rollback => Err(usage("--rollback can't be combined with FILE and other changes")),
        (Some(_), Some(_)) => Err(usage("give FILE or --to_version, not both")),
        (None, Some(version)) => Ok(Update::ToVersion { version: version.to_owned(), changes }),
        (None, None) if changes_nothing => Err(usage(
            "nothing to change: give FILE, flags such as --image or --cpus, --to_version or --rollback",
        )),
        (file, None) => {
            let file = file.unwrap_or_else(|| json!({}));
            let is_pod = is_pod(&file);
            refuse_unknown(&file, if is_pod { &POD } else { &APP })?;
            if !file.is_object() {
                return Err(usage("FILE must be a JSON object with fields of an app, such as {\"cpus\": 2}"));
            }

            let app = Box::new(AppDefinition::from_json(&file));
            let id_in_file = app.id.get().map(|id| PathId::new(id));
            if let Some(file_id) = id_in_file.filter(|id_in_file| id_in_file != id) {
                return Err(usage(format!("FILE defines the app {file_id}, not {id}")));
            }

            if !is_pod {
                return Ok(Update::Fields { given: app, changes, replace: update_flags.replace.get()? });
            }
            if !changes.is_empty() {
                return Err(usage("FILE defines a pod, to which flags such as --image don't apply"));
            }
            Ok(Update::Pod(
                PodDefinition { id: id.as_str().into(), ..PodDefinition::from_json(&file) }.to_json(),
            ))
        }
    }
}

enum ChangeRequest {
    /// PUT of an app's fields, with further query parameters.
    Put(Value, String),
    /// PUT of a pod's definition, likewise.
    PutPod(Value, String),
    /// DELETE of the deployment that is creating the app.
    Undo(String),
}

impl Update {
    /// Builds the request to Marathon that applies this update to the `current` app.
    async fn request(
        self,
        marathon: &Marathon,
        id: &PathId,
        current: &WithJson<App>,
        options: ChangeOptions,
    ) -> anyhow::Result<ChangeRequest> {
        let force = if options.query().is_empty() { "" } else { "&force=true" };
        let deployed = Box::new(AppDefinition::from_json(&current.json));

        let (app, replace) = match self {
            Update::Fields { given: mut app, changes, replace } => {
                let base = if replace { Box::default() } else { deployed };
                if let Some(implied) = changes.apply(&mut app, &base)? {
                    implied.defer_to_policy(marathon, &mut app, id.as_str()).await?;
                }
                (app, replace)
            }
            Update::Pod(pod) => return Ok(ChangeRequest::PutPod(pod, force.to_owned())),
            Update::ToVersion { version, .. } if version.is_empty() => {
                bail!("--to_version is empty; `tepui app history {id}` lists the versions")
            }
            Update::ToVersion { changes, .. } if current.pod.is_some() && !changes.is_empty() => {
                bail!("{id} is a pod, to which flags such as --image don't apply")
            }
            Update::ToVersion { version, .. } if current.pod.is_some() => {
                return Ok(ChangeRequest::Put(pod_in_version(current, &version), force.to_owned()));
            }
            Update::ToVersion { version, changes } => {
                let mut app = definition_of(marathon, id, &version).await?;
                check_place(id, &current.json, &app.to_json())?;
                app.instances = deployed.instances;
                let implied = changes.apply(&mut app, &AppDefinition::default())?;
                if let Some(implied) = implied {
                    implied.defer_to_policy(marathon, &mut app, id.as_str()).await?;
                }
                (app, true)
            }
            Update::Rollback => return rollback_request(marathon, id, current, &deployed, force).await,
        };

        let partial = if replace { "&partialUpdate=false" } else { "" };
        Ok(ChangeRequest::Put(app.to_json(), format!("{partial}{force}")))
    }
}

/// Refuses a version that mounts other data. Marathon gets a whole definition, and can't tell that it is a rollback.
fn check_place(id: &PathId, current: &Value, earlier: &Value) -> anyhow::Result<()> {
    let stack = current["labels"][STACK_LABEL].as_str().unwrap_or("STACK");
    ensure!(
        current["labels"][IN_PLACE_LABEL] == earlier["labels"][IN_PLACE_LABEL],
        "{id} runs --in_place, and a rollback never switches to a copy or another directory; deploy that version's \
         Compose file with `tepui compose -p {} up -d`",
        visible(stack)
    );
    Ok(())
}

/// The request for `--rollback`. `force` is the query parameter of `--force`, or empty.
async fn rollback_request(
    marathon: &Marathon,
    id: &PathId,
    current: &WithJson<App>,
    deployed: &AppDefinition,
    force: &str,
) -> anyhow::Result<ChangeRequest> {
    let versions = marathon.versions(id).await?;
    // An empty version means that Marathon names no version to return to.
    let version = versions.rollback_version.as_deref().unwrap_or_default();
    // Undoing the deployment would revert the stack's other services, too.
    if version.is_empty() && current.labels.contains_key(api::labels::STACK_FORMAT_LABEL) {
        bail!("{id} has no earlier definition to roll back to");
    }

    if let Some(deployment) = current.deployments.first() {
        if version.is_empty() {
            return Ok(ChangeRequest::Undo(deployment.id.clone()));
        }
        // Marathon restores the number of instances, too.
        return Ok(ChangeRequest::Put(json!({ "version": version }), "&force=true".to_owned()));
    }
    if current.pod.is_some() && !version.is_empty() {
        return Ok(ChangeRequest::Put(pod_in_version(current, version), force.to_owned()));
    }

    let mut app = match &versions.rollback_version {
        // The original Marathon leaves the choice to the client.
        None => definition_before(marathon, id, &current.version, &versions).await?,
        Some(_) if version.is_empty() => bail!("{id} has no earlier definition to roll back to"),
        Some(_) => definition_of(marathon, id, version).await?,
    };
    app.instances.clone_from(&deployed.instances);
    Ok(ChangeRequest::Put(app.to_json(), format!("&partialUpdate=false{force}")))
}

impl ChangeRequest {
    /// What the request would change. `None` if this Marathon has no dry runs.
    async fn preview(&self, marathon: &Marathon, id: &PathId) -> anyhow::Result<Option<WithJson<Diff>>> {
        match self {
            ChangeRequest::Put(app, query) => Ok(marathon.dry_run(&app_path(id), app, query).await?),
            ChangeRequest::PutPod(pod, query) => Ok(marathon.dry_run(&pod_path(id), pod, query).await?),
            ChangeRequest::Undo(_) => {
                let volumes = marathon.details(id).await?.volumes;
                let warning = if volumes.iter().any(|volume| volume.state != VolumeState::BeingCreated) {
                    format!("{id} would be suspended, because it is new and has persistent volumes")
                } else {
                    format!("{id} would be deleted, because it is new")
                };
                Ok(Some(view(&json!({ "warnings": [warning] }))))
            }
        }
    }

    async fn send(&self, marathon: &Marathon, id: &PathId) -> client::Result<Accepted> {
        match self {
            ChangeRequest::Put(app, query) => {
                let path = format!("{}?{}", app_path(id), query.trim_start_matches('&'));
                marathon.send(Method::PUT, &path, Some(app)).await
            }
            ChangeRequest::PutPod(pod, query) => {
                let path = format!("{}?{}", pod_path(id), query.trim_start_matches('&'));
                marathon.send(Method::PUT, &path, Some(pod)).await
            }
            ChangeRequest::Undo(deployment) => {
                marathon.send(Method::DELETE, &format!("/v2/deployments/{deployment}"), None).await
            }
        }
    }
}

/// The change that returns a pod to a version and keeps its number of instances.
fn pod_in_version(current: &WithJson<App>, version: &str) -> Value {
    let instances = current.labels.get(INSTANCES_LABEL).unwrap_or(&current.json["instances"]);
    json!({ "version": version, "instances": instances })
}

/// An app's definition in a version, with the digests that it ran and without its number of instances.
async fn definition_of(
    marathon: &Marathon,
    id: &PathId,
    version: &str,
) -> anyhow::Result<Box<AppDefinition>> {
    let path = format!("{}/versions/{}?embed=resolvedImages", app_path(id), escape(version));
    let definition = marathon.get::<Value>(&path).await;
    let definition = definition
        .with_context(|| format!("can't roll back to '{version}'; `tepui app show {id}` lists versions"))?;
    ensure!(definition.is_object(), "the version '{version}' of {id} is not a valid definition");
    let mut app = Box::new(AppDefinition::from_json(&definition));
    // With only an id and a version, Marathon would return to that version itself.
    app.version.clear();
    app.instances.clear();
    Ok(app)
}

/// The newest earlier definition that differs from the present one. Scaling and restarts make versions, too.
async fn definition_before(
    marathon: &Marathon,
    id: &PathId,
    current: &str,
    versions: &Versions,
) -> anyhow::Result<Box<AppDefinition>> {
    let current_definition = definition_of(marathon, id, current).await?;
    for version in versions.versions.iter().filter(|version| version.as_str() < current) {
        let earlier_definition = definition_of(marathon, id, version).await?;
        if earlier_definition != current_definition {
            return Ok(earlier_definition);
        }
    }
    bail!("{id} has no earlier definition to roll back to")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_version_must_have_the_same_place() {
        let app = |place: &str| json!({"labels": {IN_PLACE_LABEL: place}});
        let is_allowed = |earlier| check_place(&PathId::new("/db"), &app("/a on h"), &earlier).is_ok();
        assert_eq!([app("/a on h"), app("/b on h"), json!({})].map(is_allowed), [true, false, false]);
    }
}

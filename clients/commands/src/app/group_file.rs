//! `tepui app update GROUP FILE`: gives the file of a group again. Unlike `PUT /v2/groups`, it deletes no app.

use api::PathId;
use clap::ArgMatches;
use client::{IdOnly, group_path, view};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, run_async, usage};
use http::Method;
use serde_json::{Value, json};
use stack::logic::definitions::native::apps_of_group;

use super::definition::Changes;
use super::deployment::{Change, ChangeOptions};
use super::update::UpdateFlags;

pub(super) fn defines_group(definition: &Value) -> bool {
    ["apps", "groups"].iter().any(|list| definition.get(list).is_some_and(Value::is_array))
}

/// Updates the apps of an existing group, and creates those that are new in the file.
pub(super) fn update(flags: &Flags, matches: &ArgMatches, id: &PathId, group: &Value) -> CommandResult {
    let update_flags: UpdateFlags = flags.typed();
    let has_flags = update_flags.rollback.get()?
        || update_flags.dry_run.get()?
        || update_flags.to_version.text().is_some();
    if has_flags || !Changes::read(flags, matches)?.is_empty() {
        return Err(usage(
            "FILE defines a group of apps, to which flags such as --image don't apply; `tepui diff -f FILE --adopt` \
             shows its changes",
        ));
    }
    if let Some(file_id) = group["id"].as_str().map(PathId::new).filter(|named| named != id) {
        return Err(usage(format!("FILE defines the group {file_id}, not {id}")));
    }

    let mut group = group.clone();
    group["id"] = json!(id);
    // The group exists, so it has its role already.
    group["enforceRole"] = Value::Null;
    let apps = apps_of_group(&group).map_err(|problems| usage(problems.to_string()))?;
    let ids: Vec<PathId> = apps.iter().map(|app| PathId::new(&view::<IdOnly>(app).id)).collect();

    let marathon = Connection::new(flags).marathon()?;
    let options = ChangeOptions::read(flags)?;
    // The path below already has a query, so `?force=true` becomes `&force=true`.
    let force = options.query().replace('?', "&");
    let pull = if update_flags.pull.get()? { "&pull=true" } else { "" };
    let path = format!("/v2/apps?partialUpdate={}{force}{pull}", !update_flags.replace.get()?);
    let path = client::with_commit(&path, &crate::scheduler::definition::file_commit(matches));

    run_async(async {
        // Fails if the group doesn't exist.
        marathon.get::<Value>(&group_path(id)).await?;
        let accepted = marathon.send(Method::PUT, &path, Some(&json!(apps))).await?;
        Change::of(accepted).finish_apps(&marathon, options, &ids).await
    })
}

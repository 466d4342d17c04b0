//! Finds the paths of an audit entry that an earlier version wrote. They decide which teams see it.
//!
//! Such an entry has no key for them, so they are read from the summary, the target and the URL. Each of these texts is a
//! list separated by ", ", and a path is the end of an item. Texts that a client can choose freely, such as the names of
//! frameworks, tasks and failed sign-ins, are never read that way.

use super::SERVER;
use crate::overview::AuditEntry;

/// The paths that an entry is about, normalized and sorted. The root path `/` is left out.
pub(super) fn of(entry: &AuditEntry) -> Vec<String> {
    let mut raw_paths = listed(entry.summary.as_deref().unwrap_or_default());
    raw_paths.extend(of_target(entry));
    if raw_paths.is_empty() {
        raw_paths.extend(of_url(&entry.action));
    }
    let mut paths: Vec<String> = raw_paths.iter().map(|path| normalize(path)).collect();
    paths.retain(|path| !path.is_empty());
    paths.sort();
    paths.dedup();
    paths
}

/// Whether an entry records the deletion of a team.
pub(super) fn is_team_deletion(entry: &AuditEntry) -> bool {
    entry.server == "master"
        && entry.action.contains("/access/teams")
        && entry.target.as_deref().is_some_and(|target| target.starts_with("delete team "))
}

/// A path with single slashes before its segments; empty for `/`.
pub(super) fn normalize(path: &str) -> String {
    path.split('/').filter(|segment| !segment.is_empty()).flat_map(|segment| ["/", segment]).collect()
}

/// Whether `path` is `outer` or below it.
pub(super) fn covers(outer: &str, path: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Splits a list such as "a, b and 3 more" into the items that it names.
fn items(text: &str) -> impl Iterator<Item = &str> {
    let counted = text.strip_suffix(" more").and_then(|text| text.rsplit_once(" and "));
    counted.map_or(text, |(names, _)| names).split(", ")
}

/// Extracts the path at the end of each list item, or the app's path if the item ends with a volume id.
fn listed(text: &str) -> Vec<String> {
    let path = |item: &str| {
        let path_start = if item.starts_with('/') { Some(0) } else { item.find(" /").map(|blank| blank + 1) };
        let Some(path_start) = path_start else { return app_of_volume(item.rsplit(' ').next()?) };
        let path = &item[path_start..];
        // Port forwarding appends the port.
        if item.starts_with("forward to")
            && let Some((without_port, _)) = path.rsplit_once(':')
        {
            return Some(without_port.to_owned());
        }
        Some(path.to_owned())
    };
    items(text).filter_map(path).collect()
}

/// The app's path in the id of a Marathon persistent volume, `APP#NAME#UUID`, where `_` stands for `/`.
fn app_of_volume(id: &str) -> Option<String> {
    let (app, rest) = id.split_once('#')?;
    rest.contains('#').then(|| app.replace('_', "/"))
}

/// The paths in an entry's target, whose format depends on the action: roles, task ids, a team name or a list of paths.
fn of_target(entry: &AuditEntry) -> Vec<String> {
    let target = entry.target.as_deref().unwrap_or_default();
    let url = entry.action.split_once(' ').map(|(_, url)| url.strip_prefix("/master").unwrap_or(url));
    let has_roles = match url {
        Some(url) => covers("/quota", url) || url == "/weights",
        None => entry.action.ends_with("_QUOTA") || entry.action == "UPDATE_WEIGHTS",
    };
    if has_roles {
        return items(target).map(str::to_owned).collect();
    }

    if entry.action == "KILL" && entry.who.as_deref() == Some(SERVER) {
        // A task's id begins with the path of its app, with `_` for `/`.
        let app = |task: &str| Some(task.split_once(".instance-")?.0.replace('_', "/"));
        return items(target).filter_map(app).collect();
    }

    // Chronos' target is the name of a job, and its summary has the path.
    if url.is_none() || entry.server == "chronos" {
        return Vec::new();
    }
    match target.splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["create" | "update" | "delete", "team", name, ..] | ["backup", "quota", name] => {
            vec![name.to_owned()]
        }
        ["team" | "policy", name, ..] => vec![name.trim_end_matches(':').to_owned()],
        // These name a directory or a host.
        ["backup", "target", ..] | ["stopped", "host", ..] => Vec::new(),
        _ => listed(target),
    }
}

/// Extracts the path of a secret, app, pod or group from an action of the form `METHOD URL`. This is the fallback for
/// secrets, and for requests that were refused before they had a target.
fn of_url(action: &str) -> Option<String> {
    let url = wire::query::decode(action.split_once(' ')?.1, false)?;
    if let Some(secret) = url.strip_prefix("/master").unwrap_or(&url).strip_prefix("/secrets/") {
        return Some(secret.to_owned());
    }
    let (kind, rest) = url.strip_prefix("/v2/")?.split_once('/')?;
    let id = match kind {
        "apps" => {
            rest.strip_suffix("/restart").or(rest.strip_suffix("/tasks")).or(rest.split("/tasks/").next())
        }
        "pods" => rest.split("::").next(),
        "groups" => Some(rest),
        "queue" => rest.strip_suffix("/delay"),
        _ => None,
    };
    id.map(str::to_owned)
}

//! Writes and deletes the [entries](crate::logic::files::secrets) of the secret store that carry a stack's files.

use std::collections::BTreeSet;

use anyhow::bail;
use api::PathId;
use client::{Master, app_path, escape};
use compose::stack::{Kind, Stack};
use http::Method;
use http_client::HttpRequest;
use serde_json::Value;

use crate::Clients;
use crate::logic::files::secrets::{entries, name_entries};
use crate::logic::planner::facts::Facts;
use crate::logic::planner::snapshot::Snapshot;
use crate::read::secrets::{FEATURE, PATH, digests, list};

/// The apply after which entries are pruned.
pub struct Applied<'a> {
    pub stack: &'a Stack,
    /// Whether it has `--prune`.
    pub is_pruning: bool,
    /// Its facts if it has changed nothing, so that they still hold.
    pub facts: Option<&'a Facts>,
}

/// Writes the stack's entries that the store lacks, if `is_wanted` holds for their paths.
pub async fn store(master: &Master, stack: &Stack, is_wanted: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    if stack.secrets.is_empty() {
        return Ok(());
    }
    let digests = digests(master, stack).await?;

    // To make room for one entry, the master may evict another that only earlier versions have used so far.
    for _ in 0..=stack.secrets.len() {
        let stored = list(master).await?;
        let mut missing = name_entries(&mut stack.clone(), &digests, &stored);
        missing.retain(|secret| is_wanted(&secret.path));
        if missing.is_empty() {
            return Ok(());
        }
        for secret in missing {
            create(master, &secret.path, &stack.secrets[secret.entry].content).await?;
        }
    }
    bail!("the copies of the mounted files were deleted while they were written; run the command again")
}

async fn create(master: &Master, path: &str, content: &[u8]) -> anyhow::Result<()> {
    let path = format!("{PATH}{}?allow_empty=true", escape(path));
    let request = HttpRequest::post(path, "application/octet-stream", content.to_vec().into());
    master.send(&HttpRequest { method: Method::PUT, ..request }, FEATURE).await?;
    Ok(())
}

/// Deletes the stack's entries that no release, no job and no stored version of an app or pod uses. With `applied`, the
/// entries of all its objects stay, also of those that were not selected.
pub async fn prune(clients: &Clients, name: &str, applied: Option<Applied<'_>>) -> anyhow::Result<()> {
    // Stacks without mounted files also run on masters without a secret store.
    if applied.as_ref().is_some_and(|applied| !applied.is_pruning && applied.stack.secrets.is_empty()) {
        return Ok(());
    }

    let facts = applied.as_ref().and_then(|applied| applied.facts);
    let mut unused = match facts.and_then(|facts| facts.answers.secrets.as_ref()) {
        Some(stored) => entries(stored, name),
        None => entries(&list(&clients.master).await?, name),
    };
    for object in applied.iter().flat_map(|applied| &applied.stack.objects) {
        remove_mentioned(&object.definition.to_json(), &mut unused);
    }
    if !unused.is_empty() {
        for release in clients.master.release_uses(name).await? {
            unused.retain(|path| !release.names.contains(path));
        }
    }
    delete_unless_deployed(clients, name, unused, facts, applied.is_none_or(|applied| applied.is_pruning))
        .await
}

/// Deletes the entries of a stack that is deleted, and has no backups. Its releases keep none, since they may be passwords.
pub async fn prune_deleted(clients: &Clients, name: &str) -> anyhow::Result<()> {
    let unused = entries(&list(&clients.master).await?, name);
    delete_unless_deployed(clients, name, unused, None, true).await
}

/// Deletes the entries in `unused` that no job and no stored version of an app or pod uses.
async fn delete_unless_deployed(
    clients: &Clients,
    name: &str,
    mut unused: BTreeSet<String>,
    facts: Option<&Facts>,
    is_pruning: bool,
) -> anyhow::Result<()> {
    if unused.is_empty() {
        return Ok(());
    }

    let directory = PathId::new(name);
    let snapshot = match facts {
        Some(facts) => &facts.snapshot,
        None => &Snapshot::fetch(clients).await?,
    };
    // Chronos may be absent, or down with jobs that use these entries. So an apply without --prune keeps them.
    if snapshot.chronos_error.is_some() && !is_pruning {
        return Ok(());
    }

    snapshot
        .objects
        .values()
        .for_each(|deployed| remove_mentioned(&deployed.definition.to_json(), &mut unused));
    for key in snapshot.objects.keys().filter(|key| matches!(key.kind, Kind::App | Kind::Pod)) {
        let id = PathId::new(&key.id);
        if !unused.is_empty() && directory.contains(&id) {
            // A value of an earlier version is either in the current one, or in the changes since.
            let path = format!("{}/versions?embed=changes", app_path(&id));
            let versions: Value = clients.marathon.get(&path).await?;

            // After many failed updates, the version to which a deployment would roll back is no longer listed.
            let is_deploying = snapshot.deployments.iter().any(|deployment| {
                deployment.affected_apps.contains(&key.id) || deployment.affected_pods.contains(&key.id)
            });
            let has_earlier_versions = versions["versions"].get(1).is_some();
            if is_deploying && versions["rollbackVersion"].is_null() && has_earlier_versions {
                return Ok(());
            }
            remove_mentioned(&versions, &mut unused);
        }
    }

    for path in unused {
        let request = HttpRequest::get(format!("{PATH}{}", escape(&path)));
        clients.master.send(&HttpRequest { method: Method::DELETE, ..request }, FEATURE).await?;
    }
    Ok(())
}

/// Removes from `paths` each one that occurs as a string value anywhere in `json`.
fn remove_mentioned(json: &Value, paths: &mut BTreeSet<String>) {
    match json {
        Value::String(text) => drop(paths.remove(text)),
        Value::Array(items) => items.iter().for_each(|item| remove_mentioned(item, paths)),
        Value::Object(fields) => fields.values().for_each(|value| remove_mentioned(value, paths)),
        _ => {}
    }
}

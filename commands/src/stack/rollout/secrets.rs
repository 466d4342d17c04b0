//! The entries of the secret store that carry a stack's files. An entry's name ends with a digest of its content, so
//! it never changes, and an earlier version of an app still finds its own.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use api::PathId;
use client::{Master, Permissions, SecretList, app_path, escape, json_request, parse};
use compose::stack::{Kind, Stack};
use http::Method;
use model::secrets::copies::without_digest;
use ring::digest::{SHA256, digest};
use sdk::http::HttpRequest;
use serde_json::{Value, json};

use crate::stack::logic::snapshot::Snapshot;
use crate::stack::{Clients, Findings};

const PATH: &str = "/secrets";
const FEATURE: &str = "secrets";

/// An entry that doesn't exist yet.
#[derive(Debug)]
pub(crate) struct NewSecret {
    pub path: String,
    /// Index into the stack's secrets.
    pub entry: usize,
}

/// The apply after which entries are pruned.
pub(crate) struct Applied<'a> {
    pub stack: &'a Stack,
    /// Whether it has `--prune`.
    pub is_pruning: bool,
}

/// The paths of a stack's stored entries.
async fn list_entries(master: &Master, stack: &str) -> anyhow::Result<BTreeSet<String>> {
    let directory = PathId::new(stack);
    let paths = master.get::<SecretList>(PATH).await?.secrets.into_iter().map(|secret| secret.path);
    let is_entry = |path: &String| {
        without_digest(path).is_some() && PathId::new(path).parent().as_ref() == Some(&directory)
    };
    Ok(paths.filter(is_entry).collect())
}

/// Names the stack's entries by their digests, and checks its external secrets. Returns the entries to create.
pub(crate) async fn resolve(
    master: &Master,
    stack: &mut Stack,
    findings: &mut Findings,
) -> anyhow::Result<Vec<NewSecret>> {
    if stack.secrets.is_empty() && stack.external_secrets.is_empty() {
        return Ok(Vec::new());
    }

    // Entries that a deleted team has left are locked, and are set again.
    let stored = master.get::<SecretList>(PATH).await?.secrets.into_iter();
    let usable = stored.filter(|secret| secret.problem.is_none() || without_digest(&secret.path).is_none());
    let mut known_paths: BTreeSet<String> = usable.map(|secret| secret.path).collect();
    for missing in stack.external_secrets.iter().filter(|secret| !known_paths.contains(&secret.path)) {
        let why = Box::pin(describe_unlisted(master, &missing.path)).await;
        findings.errors.push(missing.location.problem(why));
    }

    let mut to_create = Vec::new();
    for (entry, digest) in digests(master, stack).await?.iter().enumerate() {
        let path = stack.name_secret(entry, digest);
        if known_paths.insert(path.clone()) {
            to_create.push(NewSecret { path, entry });
        }
    }
    Ok(to_create)
}

/// The error for a secret that the master doesn't list: it is missing, or hidden from the user.
async fn describe_unlisted(master: &Master, path: &str) -> String {
    let folder = PathId::new(path).parent().unwrap_or_else(PathId::root);
    let question = format!("/access/may?action=list_secrets&path={}", escape(folder.as_str()));
    if master.get::<Permissions>(&question).await.is_ok_and(|permissions| !permissions.allowed) {
        return format!("can't look up the secret {path}: you may not list the secrets in {folder}");
    }
    format!("there is no secret {path}; create it with `tepui secret set {path}`")
}

/// The SHA-256 of a file in hexadecimal.
pub(crate) fn hash(content: &[u8]) -> String {
    digest(&SHA256, content).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Asks the master for keyed digests. A plain hash in a name would expose a weak password.
pub(crate) async fn digests(master: &Master, stack: &Stack) -> anyhow::Result<Vec<String>> {
    if stack.secrets.is_empty() {
        return Ok(Vec::new());
    }
    let hashes: Vec<String> = stack.secrets.iter().map(|secret| hash(&secret.content)).collect();
    let request = json_request(PATH, &json!({"directory": format!("/{}", stack.name), "hashes": hashes}));
    let reply = master.send(&request, FEATURE).await.context("mounted files need the secret store")?;
    let mut answer: Value = parse(&reply.body)?;
    let digests: Vec<String> = serde_json::from_value(answer["digests"].take())?;
    ensure!(digests.len() == hashes.len(), "{PATH} at {}: unexpected response", reply.from);
    Ok(digests)
}

/// Writes the stack's entries that the store lacks, if `is_wanted` holds for their paths.
pub(crate) async fn store(
    master: &Master,
    stack: &Stack,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<()> {
    if stack.secrets.is_empty() {
        return Ok(());
    }
    // To make room for one entry, the master may evict another that only earlier versions have used so far.
    for _ in 0..=stack.secrets.len() {
        let mut missing = resolve(master, &mut stack.clone(), &mut Findings::default()).await?;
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
pub(crate) async fn prune(clients: &Clients, name: &str, applied: Option<Applied<'_>>) -> anyhow::Result<()> {
    // Stacks without mounted files also run on masters without a secret store.
    if applied.as_ref().is_some_and(|applied| !applied.is_pruning && applied.stack.secrets.is_empty()) {
        return Ok(());
    }
    let mut unused = list_entries(&clients.master, name).await?;
    for object in applied.iter().flat_map(|applied| &applied.stack.objects) {
        remove_mentioned(&object.definition.to_json(), &mut unused);
    }
    if !unused.is_empty() {
        for release in clients.master.release_uses(name).await? {
            unused.retain(|path| !release.names.contains(path));
        }
    }
    delete_unless_deployed(clients, name, unused, applied.is_none_or(|applied| applied.is_pruning)).await
}

/// Deletes the entries of a stack that is deleted as a whole. Its releases keep none, since they may be passwords.
pub(crate) async fn prune_deleted(clients: &Clients, name: &str) -> anyhow::Result<()> {
    delete_unless_deployed(clients, name, list_entries(&clients.master, name).await?, true).await
}

/// Deletes the entries in `unused` that no job and no stored version of an app or pod uses.
async fn delete_unless_deployed(
    clients: &Clients,
    name: &str,
    mut unused: BTreeSet<String>,
    is_pruning: bool,
) -> anyhow::Result<()> {
    if unused.is_empty() {
        return Ok(());
    }

    let directory = PathId::new(name);
    let snapshot = Snapshot::fetch(clients).await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_secrets_are_not_mistaken_for_stack_entries() {
        assert_eq!(without_digest("/shop/stack-a.conf-0123456789abcdef"), Some("/shop/stack-a.conf"));
        for other in ["/shop/stack-password", "/shop/key-0123456789abcdef", "/stack-a/b-0123456789abcdef"] {
            assert_eq!(without_digest(other), None, "{other}");
        }
    }
}

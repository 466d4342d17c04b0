//! Reads the secret store.

use anyhow::{Context as _, ensure};
use client::{Master, Permissions, SecretList, escape, json_request, parse};
use compose::stack::Stack;
use serde_json::{Value, json};

use crate::logic::files::secrets::hashes;

pub const PATH: &str = "/secrets";
pub const FEATURE: &str = "secrets";

pub async fn list(master: &Master) -> anyhow::Result<SecretList> {
    Ok(master.get(PATH).await?)
}

pub(super) async fn may_list(master: &Master, directory: &str) -> anyhow::Result<bool> {
    let path = format!("/access/may?action=list_secrets&path={}", escape(directory));
    Ok(master.get::<Permissions>(&path).await?.allowed)
}

/// The digests that name the entries of a stack.
pub async fn digests(master: &Master, stack: &Stack) -> anyhow::Result<Vec<String>> {
    keyed(master, &stack.name, &hashes(stack)).await
}

/// Asks the master for keyed digests. A plain hash in a name would expose a weak password.
pub(super) async fn keyed(master: &Master, stack: &str, hashes: &[String]) -> anyhow::Result<Vec<String>> {
    if hashes.is_empty() {
        return Ok(Vec::new());
    }

    let request = json_request(PATH, &json!({"directory": format!("/{stack}"), "hashes": hashes}));
    let reply = master.send(&request, FEATURE).await.context("mounted files need the secret store")?;
    let mut answer: Value = parse(&reply.body)?;
    let digests: Vec<String> = serde_json::from_value(answer["digests"].take())?;
    ensure!(digests.len() == hashes.len(), "{PATH} at {}: unexpected response", reply.from);
    Ok(digests)
}

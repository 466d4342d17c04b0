//! The entries of the secret store that carry a stack's files. An entry's name ends with a digest of its content, so
//! it never changes, and an earlier version of an app still finds its own.

use std::collections::BTreeSet;

use api::PathId;
use client::SecretList;
use compose::stack::{Reference, Stack};
use model::secrets::copies::without_digest;
use ring::digest::{SHA256, digest};

use crate::logic::planner::facts::{Facts, Question, Step};
use crate::logic::planner::findings::Findings;

/// An entry that doesn't exist yet.
#[derive(Debug)]
pub struct NewSecret {
    pub path: String,
    /// Index into the stack's secrets.
    pub entry: usize,
}

/// Names the stack's entries by their digests, and checks its external secrets. Returns the entries to create.
pub fn resolve(facts: &Facts, stack: &mut Stack, findings: &mut Findings) -> Step<Vec<NewSecret>> {
    if stack.secrets.is_empty() && stack.external_secrets.is_empty() {
        return Ok(Vec::new());
    }

    let stored = facts.answers.secrets.as_ref().ok_or(Question::Secrets)?;
    let paths = usable_paths(stored);
    for missing in stack.external_secrets.iter().filter(|secret| !paths.contains(&secret.path)) {
        check_unlisted(facts, missing, findings)?;
    }

    let digests = facts.answers.digests.get_or_ask(hashes(stack), Question::Digests)?;
    Ok(name_entries(stack, digests, stored))
}

/// Names the stack's entries by their digests. Returns those that aren't stored.
pub fn name_entries(stack: &mut Stack, digests: &[String], stored: &SecretList) -> Vec<NewSecret> {
    let mut paths = usable_paths(stored);
    let mut missing = Vec::new();
    for (entry, digest) in digests.iter().enumerate() {
        let path = stack.name_secret(entry, digest);
        if paths.insert(path.clone()) {
            missing.push(NewSecret { path, entry });
        }
    }
    missing
}

/// Leaves out the locked entries of a deleted team, so that they are set again.
fn usable_paths(stored: &SecretList) -> BTreeSet<String> {
    let usable = stored
        .secrets
        .iter()
        .filter(|secret| secret.problem.is_none() || without_digest(&secret.path).is_none());
    usable.map(|secret| secret.path.clone()).collect()
}

/// The paths of a stack's stored entries.
pub fn entries(stored: &SecretList, stack: &str) -> BTreeSet<String> {
    let directory = Some(PathId::new(stack));
    let paths = stored.secrets.iter().map(|secret| secret.path.clone());
    paths.filter(|path| without_digest(path).is_some() && PathId::new(path).parent() == directory).collect()
}

/// Reports a secret that the master doesn't list. A stage's token may use its team's secrets without seeing them.
fn check_unlisted(facts: &Facts, secret: &Reference, findings: &mut Findings) -> Step<()> {
    let Reference { path, location } = secret;
    let directory = PathId::new(path).parent().unwrap_or_else(PathId::root);
    let may_list =
        facts.answers.may_list_secrets.get_or_ask(directory.to_string(), Question::MayListSecrets)?;

    if *may_list {
        let message = format!("there is no secret {path}; create it with `tepui secret set {path}`");
        findings.errors.push(location.problem(message));
    } else {
        let message =
            format!("whether {path} exists is unknown: you may not list the secrets in {directory}");
        findings.notes.push(location.problem(message));
    }
    Ok(())
}

pub fn hashes(stack: &Stack) -> Vec<String> {
    stack.secrets.iter().map(|secret| hash(&secret.content)).collect()
}

/// The SHA-256 of a file in hexadecimal.
pub fn hash(content: &[u8]) -> String {
    hex::encode(digest(&SHA256, content))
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

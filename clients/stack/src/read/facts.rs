//! Collects the facts about a stack, and answers the further questions of a decision.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};

use anyhow::Context as _;
use client::{Master, Permissions, escape};
use compose::translate::{self, paths_to_locate, translate};

use super::{access, agents, dry_run, image_lookup, images, probes, project_files, secrets};
use crate::Clients;
use crate::logic::definitions::deployed;
use crate::logic::planner::facts::{Answers, Facts, Halt, Question, Step};
use crate::logic::planner::probes::Probes;
use crate::logic::planner::snapshot::Snapshot;
use crate::logic::planner::source::Source;
use crate::logic::volumes::records::Records;
use crate::progress::warn;

/// Reads, all at once, what every decision needs.
pub async fn facts(clients: &Clients, source: &Source, needs_agents: bool) -> anyhow::Result<Facts> {
    let master = &clients.master;
    let name = source.name();
    let hosts = async {
        if !needs_agents {
            return Ok((Records::default(), Vec::new()));
        }
        let records = Records::fetch_complete(master).await?;
        let agents = agents::fetch(master, &records).await?;
        anyhow::Ok((records, agents))
    };
    let permissions = async {
        if source.project().is_none() {
            return Ok(None);
        }
        fetch_permissions(master, &name).await.map(Some)
    };
    let (snapshot, hosts, stack_records, permissions) = tokio::join!(
        Box::pin(Snapshot::fetch(clients)),
        Box::pin(hosts),
        Box::pin(master.find_stacks(&name)),
        Box::pin(permissions),
    );

    let mut snapshot = snapshot?;
    let (records, agents) = hosts?;
    snapshot.volumes = records.all().map(|record| record.path.clone()).collect();

    // This warning is printed now, not with the findings, since the first refused request ends the command.
    let permissions = permissions?;
    if let Some(Permissions { roles: Some(roles), .. }) = &permissions
        && let Some(advice) = access::advise(&name, roles)
    {
        warn(advice);
    }

    let origin = match source {
        Source::Release(restored) => restored.origin.clone(),
        _ => clients.checkout()?.origin(source),
    };

    Ok(Facts {
        record: stack_records?.pop().unwrap_or_default(),
        origin,
        paths_to_locate: source.project().map(paths_to_locate).unwrap_or_default(),
        servers: clients.servers.clone(),
        is_joined: clients.is_joined,
        has_registry: clients.registry.is_some(),
        is_remote_client: !agents.iter().any(|state| is_this_machine(&state.agent.hostname)),
        answers: Answers { permissions, ..Answers::default() },
        probes: Probes::default(),
        has_agents: needs_agents,
        name,
        snapshot,
        records,
        agents,
    })
}

/// Repeats a decision until it has no more questions.
pub async fn decide<T>(
    clients: &Clients,
    source: &Source,
    facts: &mut Facts,
    decision: impl Fn(&Facts) -> Step<T>,
) -> anyhow::Result<T> {
    loop {
        let question = match decision(facts) {
            Ok(result) => return Ok(result),
            Err(Halt::Fail(error)) => return Err(error),
            Err(Halt::Ask(question)) => question,
        };
        Box::pin(answer(clients, source, facts, question)).await?;
    }
}

async fn answer(
    clients: &Clients,
    source: &Source,
    facts: &mut Facts,
    question: Question,
) -> anyhow::Result<()> {
    let master = &clients.master;
    let Facts { name, snapshot, agents, answers, .. } = facts;
    match question {
        Question::Permissions => answers.permissions = Some(fetch_permissions(master, name).await?),
        Question::StackRecords => {
            answers.stack_records = Some(master.find_stacks("").await?);
        }
        Question::Translation(options) => {
            let project = source.project().context("the files are not a Compose project")?;
            let deployed = deployed::copies(project, snapshot);
            let stack = translate(project, &translate::Options { deployed, ..*options.clone() });
            answers.translations.insert(*options, stack);
        }
        Question::Siblings => {
            answers.siblings = Some(match source {
                Source::Native(native) => clients.checkout()?.defined_beside(native),
                _ => BTreeMap::new(),
            });
        }
        Question::JobNames(stack) => snapshot.match_job_names(&stack),
        Question::StoredImages(requests) => {
            let stored = image_lookup::resolve_all(master, &requests).await;
            answers.stored_images.insert(requests, stored);
        }
        Question::Images(lookups) => {
            let found = images::look_up(master, &lookups).await;
            answers.images.insert(lookups, found);
        }
        Question::Secrets => answers.secrets = Some(secrets::list(master).await?),
        Question::MayListSecrets(directory) => {
            let is_allowed = secrets::may_list(master, &directory).await?;
            answers.may_list_secrets.insert(directory, is_allowed);
        }
        Question::Digests(hashes) => {
            let digests = secrets::keyed(master, name, &hashes).await?;
            answers.digests.insert(hashes, digests);
        }
        Question::SourceDigests(hashes) => {
            let digests = match secrets::keyed(master, name, &hashes).await {
                Err(error) if error.downcast_ref().is_some_and(is_without_key) => None,
                digests => Some(digests?),
            };
            answers.source_digests.insert(hashes, digests);
        }
        Question::DryRun(run) => {
            let replies = dry_run::answer(clients, &run).await?;
            answers.dry_runs.insert(*run, replies);
        }
        Question::Files(comparisons) => {
            let mut changes = Vec::new();
            for comparison in &comparisons {
                changes.push(project_files::compare(clients, agents, comparison).await);
            }
            answers.files.insert(comparisons, changes);
        }
        Question::Probe(probe) => Box::pin(probes::answer(clients, facts, *probe)).await?,
    }
    Ok(())
}

async fn fetch_permissions(master: &Master, stack: &str) -> anyhow::Result<Permissions> {
    Ok(master.get(&format!("/access/may?path=/{}", escape(stack))).await?)
}

/// Whether an agent's name is this machine's host name, or one of its addresses.
fn is_this_machine(hostname: &str) -> bool {
    match hostname.parse::<IpAddr>() {
        Ok(address) => UdpSocket::bind((address, 0)).is_ok(),
        Err(_) => {
            let short_name = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
            let name = short_name(hostname);
            name == "localhost" || name == short_name(&rustix::system::uname().nodename().to_string_lossy())
        }
    }
}

/// Whether the master has no key for digests, or the user may not use it.
fn is_without_key(error: &client::Error) -> bool {
    error.is_unavailable()
        || matches!(error, client::Error::Refused { status: http::StatusCode::CONFLICT, .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_is_known_by_name_and_by_address() {
        let name = rustix::system::uname().nodename().to_string_lossy().to_uppercase();
        assert!(is_this_machine(&format!("{name}.example")) && is_this_machine("127.0.0.1"));
        assert!(!is_this_machine(&format!("other-{name}")) && !is_this_machine("203.0.113.9"));
    }
}

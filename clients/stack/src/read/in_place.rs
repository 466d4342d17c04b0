//! Asks the agents what [`--in_place`](crate::logic::files::in_place) depends on.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::{fs, io};

use anyhow::Context as _;
use api::directory_id::{BOOT_ID, NETWORK_NAMESPACE, directory_id};
use client::Master;
use model::project_files::{CopiedFiles, Listing};

use super::agents::ask_each;
use super::project_files::request;
use crate::logic::planner::facts::Facts;

/// See [`Facts::local_agents`].
pub(super) async fn local_agents(master: &Master, facts: &Facts) -> anyhow::Result<BTreeSet<String>> {
    if !cfg!(target_os = "linux") {
        return Ok(BTreeSet::new());
    }

    let directory = &facts.origin.directory;
    let id =
        &identify(directory).with_context(|| format!("failed to identify {directory} for --in_place"))?;
    let answers = ask_each(master, &facts.agents, "directories", |_, client| async move {
        client.has_directory(&facts.name, directory, id).await
    });
    Ok(answers
        .await
        .into_iter()
        .filter(|(_, is_local)| *is_local)
        .map(|(agent, _)| agent.id.clone())
        .collect())
}

fn identify(directory: &str) -> io::Result<String> {
    let boot_id = fs::read_to_string(BOOT_ID)?;
    let network = fs::metadata(NETWORK_NAMESPACE)?.ino();
    let metadata = fs::metadata(directory)?;
    Ok(directory_id(&boot_id, network, metadata.dev(), metadata.ino()))
}

/// See [`Facts::copies_with_data`].
pub(super) async fn copies_with_data(
    master: &Master,
    facts: &Facts,
    paths: &BTreeSet<String>,
) -> anyhow::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for copy in facts.records.all().filter(|copy| paths.contains(&copy.path)) {
        let path = &copy.path;
        let unknown = format!("it is unknown whether the copy {path} on {} holds data", copy.host);
        let holder =
            facts.agents.iter().find(|state| state.agent.id == copy.agent_id && state.has_volume(path));
        let holder = holder.with_context(|| {
            format!("{unknown}; bring it back, or give it up with `tepui volume delete {path}`")
        })?;

        let copied: CopiedFiles =
            request(master, &holder.agent, "inspect", path, &Listing::default()).await.context(unknown)?;
        if copied.is_written || copied.files.values().any(|is_kept| *is_kept) {
            found.insert(path.clone());
        }
    }
    Ok(found)
}

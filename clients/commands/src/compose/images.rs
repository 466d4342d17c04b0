//! `tepui compose images`: lists the images that the instances of services run.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable, visible};
use compose::Options;
use model::image_pull::{ImageInfo, unpinned};
use serde::Serialize;
use serde_json::json;
use stack::Clients;
use stack::logic::planner::snapshot::Snapshot;

use super::project::Scope;
use super::{format_argument, is_json, ps, services_argument, switch, with_clients};

pub(super) use super::ps::FLAGS;

/// The image of an instance. The keys of its JSON are Docker Compose's.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    /// The digest; empty for an image that isn't pinned.
    #[serde(rename = "ID")]
    id: String,
    container_name: String,
    repository: String,
    tag: String,
    platform: String,
}

impl Row {
    fn new(container_name: String, image: &str, resolved: ImageInfo) -> Row {
        let name = unpinned(image);
        let digest = image[name.len()..].strip_prefix('@');
        // A colon before the last slash belongs to the registry's port.
        let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (repository, tag) = tagged.unwrap_or((name, if digest.is_some() { "" } else { "latest" }));
        Row {
            id: digest.map_or(resolved.digest, str::to_owned),
            container_name,
            repository: repository.to_owned(),
            tag: tag.to_owned(),
            platform: resolved.platform,
        }
    }

    fn hash(&self) -> &str {
        self.id.rsplit(':').next().unwrap_or_default()
    }
}

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List the images of the services' instances")
        .arg(switch("quiet", "Print only the digests").short('q'))
        .args([format_argument(), services_argument()])
}

async fn rows(clients: &Clients, scope: &Scope) -> anyhow::Result<Vec<Row>> {
    scope.check_origin(&clients.master).await?;
    let instances = Box::pin(ps::rows(clients, scope)).await?;
    let snapshot = Box::pin(Snapshot::fetch(clients)).await?;

    let mut rows = Vec::new();
    for instance in instances {
        let workload = snapshot.objects.iter().find(|(key, deployed)| {
            deployed.owner() == Some(scope.stack.as_str())
                && !deployed.definition.image().is_empty()
                && scope.name_of(&key.id) == instance.service
        });
        if let Some((key, deployed)) = workload {
            let resolved = snapshot.images.get(&key.id).cloned().unwrap_or_default();
            rows.push(Row::new(instance.name, deployed.definition.image(), resolved));
        }
    }
    Ok(rows)
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    let rows = with_clients(flags, async |clients| rows(clients, &scope).await)?;

    if matches.get_flag("quiet") {
        let hashes: BTreeSet<&str> = rows.iter().map(Row::hash).filter(|hash| !hash.is_empty()).collect();
        return finish(hashes.into_iter().try_for_each(|hash| print::line(&visible(hash))));
    }
    if is_json(matches) {
        return finish(print::json(&json!(rows)));
    }

    let mut table = TextTable::new(&["CONTAINER", "REPOSITORY", "TAG", "PLATFORM", "IMAGE ID"]);
    for row in rows {
        let id = format!("{:.12}", row.hash());
        let cells = [row.container_name, row.repository, row.tag, row.platform, id];
        table.row(cells.map(|cell| if cell.is_empty() { "<none>".to_owned() } else { cell }));
    }
    finish(table.print())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_split_into_repository_tag_and_digest() {
        for (image, expected) in [
            ("nginx", ["nginx", "latest", "1"]),
            ("host:5000/app", ["host:5000/app", "latest", "1"]),
            ("host:5000/app:v2@sha256:2", ["host:5000/app", "v2", "2"]),
            ("tepui.internal/shop/web@sha256:2", ["tepui.internal/shop/web", "", "2"]),
        ] {
            let resolved = ImageInfo { digest: "sha256:1".to_owned(), ..ImageInfo::default() };
            let row = Row::new(String::new(), image, resolved);
            assert_eq!([row.repository.as_str(), row.tag.as_str(), row.hash()], expected);
        }
    }
}

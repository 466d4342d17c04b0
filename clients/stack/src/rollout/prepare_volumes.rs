//! Gives volumes the content that their services are to find: renews them, fills them, and adds the project's new files.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use api::definition::Definition;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::text::visible;
use client::{AgentClient, Marathon, Master, json_request, parse, with_commit};
use futures_util::future::try_join_all;
use http::{Method, StatusCode};
use http_client::{HttpRequest, HttpResponse};
use model::image_pull::PullRequest;
use model::project_files::{DeliveredFile, Delivery, PulledImage};
use serde_json::{Value, json};
use wire::query::encode;

use super::{teardown, volumes, watch};
use crate::logic::files::additions::Addition;
use crate::logic::files::secrets;
use crate::logic::planner::plan::Plan;
use crate::logic::volumes::fills::{Fill, image_of};
use crate::read::image_lookup;
use crate::{Clients, progress};

/// An agent responds once it has copied the files.
const COPY_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Needs the plan's volumes and secrets.
pub async fn run(clients: &Clients, plan: &Plan) -> anyhow::Result<()> {
    let master = &clients.master;
    Box::pin(renew(clients, plan)).await?;

    let fills = plan.fills.iter().map(|due| async move {
        let filled = Box::pin(fill(master, plan, due)).await;
        filled.with_context(|| format!("failed to fill the volume {}", due.volume.path))
    });
    try_join_all(fills).await?;

    Box::pin(add_files(clients, plan)).await
}

/// Stops the users of the renewed volumes, and moves those to the trash.
async fn renew(clients: &Clients, plan: &Plan) -> anyhow::Result<()> {
    let Clients { marathon, master, .. } = clients;
    let renewal = &plan.renewal;
    if renewal.volumes.is_empty() {
        return Ok(());
    }

    // Nothing stops for an image that can't be pulled.
    for app in &plan.stack.objects {
        let mounted = app.definition.named_volumes();
        if let Some(volume) = renewal.volumes.iter().find(|volume| mounted.contains(&volume.path)) {
            pull(master, plan, &volume.agent_id, &image_of(&app.definition, app.definition.image())).await?;
        }
    }

    for app in &renewal.users {
        Box::pin(teardown::stop(marathon, app))
            .await
            .with_context(|| format!("failed to stop {}", app.key))?;
    }
    let ids = renewal.users.iter().map(|app| app.key.id.as_str()).collect();
    watch::stopped(marathon, &plan.stack.name, ids).await?;

    for volume in &renewal.volumes {
        volumes::move_to_trash(master, &volume.agent_id, &volume.path).await?;
        // The launch of a service with `volumes_from` doesn't create it.
        if plan
            .stack
            .placement_sets
            .iter()
            .flat_map(|set| &set.volumes)
            .any(|shared| shared.path == volume.path)
        {
            volumes::create(master, &volume.agent_id, &volume.path).await?;
        }
    }
    Ok(())
}

/// Pulls no image for a volume that has data.
async fn fill(master: &Master, plan: &Plan, Fill { volume, directories }: &Fill) -> anyhow::Result<()> {
    let agent = master.agent(&volume.agent_id).await?;
    let reply = post(&agent, "fill", &volume.path, &json!([])).await?;
    // An agent of 74e92c32f doesn't know the action. Until level 3.
    if reply.status == StatusCode::BAD_REQUEST {
        progress::warn(format_args!(
            "until {} is upgraded, {} gets an image's files only if it is empty when that service starts",
            volume.host, volume.path
        ));
        return Ok(());
    }
    let is_blank: bool = parse(&require_success(&agent, reply)?.body)?;
    if !is_blank {
        return Ok(());
    }

    let pulls = directories.iter().map(|directory| pull(master, plan, &volume.agent_id, &directory.image));
    try_join_all(pulls).await?;
    require_success(&agent, post(&agent, "fill", &volume.path, &json!(directories)).await?).map(drop)
}

/// Copies the new files first. After an interruption, the definitions still differ, so the next deploy restarts their apps.
async fn add_files(clients: &Clients, plan: &Plan) -> anyhow::Result<()> {
    let mut copied = Vec::new();
    for addition in &plan.additions {
        let Addition { directory, agent, .. } = addition;
        // Services that share a directory have the same files.
        let place = (&agent.id, &directory.volume, &directory.listing.directory);
        if !copied.contains(&place) {
            copied.push(place);
            let sent = Box::pin(copy(&clients.master, plan, addition)).await;
            sent.with_context(|| format!("failed to add files to the volume {}", directory.volume))?;
        }
    }

    let indexes: BTreeSet<usize> = plan.additions.iter().map(|addition| addition.directory.object).collect();
    let apps: Vec<&Definition> = indexes.iter().map(|index| &plan.stack.objects[*index].definition).collect();
    if !apps.is_empty() {
        let path = with_commit("/v2/apps?partialUpdate=false&keepInstances=true", &plan.origin.commit);
        // The dry run has reported the warnings.
        Marathon(clients.marathon.0.without_warnings()).send(Method::PUT, &path, Some(&json!(apps))).await?;
    }
    Ok(())
}

async fn copy(master: &Master, plan: &Plan, addition: &Addition) -> anyhow::Result<()> {
    let delivery = delivery(plan, addition)?;
    if let Some(image) = &delivery.image {
        pull(master, plan, &addition.agent.id, image).await?;
    }

    let agent = master.client_for(&addition.agent)?;
    require_success(&agent, post(&agent, "copy", &addition.directory.volume, &json!(delivery)).await?)
        .map(drop)
}

/// What a launch of the service would bring for the directory.
fn delivery(plan: &Plan, Addition { directory, .. }: &Addition) -> anyhow::Result<Delivery> {
    let definition = &plan.stack.objects[directory.object].definition;
    let about = &directory.listing.directory;
    let image = directory.large.as_ref().map(|large| image_of(definition, &large.image));
    let mut delivery = Delivery { directory: about.clone(), image, ..Delivery::default() };

    for (path, owner) in definition.file_owners() {
        if let Some(inner) = Path::new(&path).strip_prefix(&directory.target).ok().and_then(Path::to_str)
            && !about.is_covered(inner)
        {
            delivery.owners.insert(inner.to_owned(), owner);
        }
    }

    let hashes = secrets::hashes(&plan.stack);
    for (path, file) in definition.secret_files() {
        if let Some(inner) = about.path_of(&directory.target, Path::new(&path))
            && let Some(entry) =
                hashes.iter().position(|hash| directory.listing.files.get(inner) == Some(hash))
        {
            let content = BASE64_STANDARD.encode(&plan.stack.secrets[entry].content);
            let mode = u32::from_str_radix(&file.mode, 8)?;
            delivery.files.insert(inner.to_owned(), DeliveredFile { content, mode });
        }
    }
    Ok(delivery)
}

async fn pull(master: &Master, plan: &Plan, agent_id: &str, image: &PulledImage) -> anyhow::Result<()> {
    let request = PullRequest {
        image: image.name.clone(),
        path: image.path.clone(),
        secret: plan.settings.pull_secret.clone(),
        agents: vec![agent_id.to_owned()],
        ..PullRequest::default()
    };
    Box::pin(image_lookup::pull(master, &request)).await
}

async fn post(agent: &AgentClient, action: &str, volume: &str, body: &Value) -> anyhow::Result<HttpResponse> {
    let request = json_request(&format!("/api/volumes?action={action}&volume={}", encode(volume)), body);
    Ok(agent.send(&HttpRequest { timeout: COPY_TIMEOUT, ..request }).await?)
}

fn require_success(agent: &AgentClient, reply: HttpResponse) -> anyhow::Result<HttpResponse> {
    anyhow::ensure!(reply.status.is_success(), "agent {agent}: {}", visible(&reply.message()));
    Ok(reply)
}

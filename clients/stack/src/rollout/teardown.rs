//! Carries out a removal.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use api::PathId;
use api::definition::{AppDefinition, PodDefinition, Scalars};
use api::labels::{INSTANCES_LABEL, STOPPED_FOR_VOLUME_LABEL};
use client::stack_apps::STOPPED_LABEL;
use client::text::visible;
use client::{Accepted, Marathon, Master, app_path, escape, pod_path};
use compose::stack::Kind;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use model::overview::Networks;
use tokio::time::Instant;

use super::watch;
use crate::logic::health::outages::{Blocker, Outages};
use crate::logic::placement::PlacedVolume;
use crate::logic::planner::removal::{Removal, Stop};
use crate::logic::planner::snapshot::Key;
use crate::read::feed::Feed;
use crate::read::{named_volumes, outages};
use crate::rollout::volumes;
use crate::{Clients, MAX_PARALLEL, progress};

/// How long networks and volumes may stay in use after their last task was killed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Deletes jobs, apps and pods. As under Compose, a service stops before its dependencies, which it may need to shut down.
pub async fn delete_workloads(
    clients: &Clients,
    name: &str,
    keys: &[Key],
    dependencies: &[(String, String)],
) -> anyhow::Result<()> {
    let Clients { marathon, chronos, .. } = clients;
    for key in keys.iter().filter(|key| key.kind == Kind::Job) {
        let sent = chronos.send(Method::DELETE, &format!("/job/{}", escape(&key.id)), None).await;
        sent.with_context(|| format!("failed to delete {key}"))?;
    }

    let mut remaining: Vec<&Key> =
        keys.iter().filter(|key| matches!(key.kind, Kind::App | Kind::Pod)).collect();
    let mut apps =
        if remaining.len() > 1 { Feed::new(marathon, name).next().await?.apps } else { Vec::new() };
    for app in &mut apps {
        let listed = dependencies.iter().filter(|(dependent, _)| *dependent == app.id);
        app.dependencies.extend(listed.map(|(_, dependency)| dependency.clone()));
    }

    while !remaining.is_empty() {
        // Each round deletes the apps that no remaining one depends on, or all of them if they form a cycle.
        let running = apps.iter().filter(|app| remaining.iter().any(|key| key.id == app.id));
        let needed: BTreeSet<&String> = running.flat_map(|app| &app.dependencies).collect();
        let is_cycle = remaining.iter().all(|key| needed.contains(&key.id));
        let tier: Vec<&Key> = remaining.extract_if(.., |key| is_cycle || !needed.contains(&key.id)).collect();

        for keys in tier.chunks(MAX_PARALLEL) {
            let paths: Vec<String> =
                keys.iter().map(|key| format!("{}?force=true", app_path(&PathId::new(&key.id)))).collect();
            let sent = join_all(paths.iter().map(|path| marathon.send(Method::DELETE, path, None))).await;
            for (key, sent) in keys.iter().zip(sent) {
                sent.with_context(|| format!("failed to delete {key}"))?;
            }
        }
        watch::stopped(marathon, name, tier.iter().map(|key| key.id.as_str()).collect()).await?;
    }
    Ok(())
}

/// Carries out a removal: deletes or stops the workloads, then deletes the networks, and moves volumes to the trash.
pub async fn run(clients: &Clients, name: &str, removal: &Removal) -> anyhow::Result<()> {
    let Clients { marathon, master, .. } = clients;
    Box::pin(delete_workloads(clients, name, &removal.deleted, &removal.dependencies)).await?;
    for app in &removal.stopped {
        Box::pin(stop(marathon, app)).await.with_context(|| format!("failed to stop {}", app.key))?;
    }
    watch::stopped(marathon, name, removal.stopped.iter().map(|app| app.key.id.as_str()).collect()).await?;

    let (networks, mut workloads): (Vec<&Key>, Vec<&Key>) =
        removal.deleted.iter().partition(|key| key.kind == Kind::Network);
    workloads.extend(removal.stopped.iter().map(|app| &app.key));
    let ids: Vec<&str> = workloads.iter().map(|key| key.id.as_str()).collect();
    Box::pin(outages::note_deleted(marathon, master, &ids)).await;

    for key in networks {
        Box::pin(delete_network(master, key)).await.with_context(|| format!("failed to delete {key}"))?;
    }

    for placed in &removal.volumes {
        retry(async || remove_volume(master, placed).await).await?;
    }

    for remark in &removal.remarks {
        progress::note(format_args!("{name}: {}", visible(remark)));
    }
    for path in removal.left.iter().map(|path| visible(path)) {
        progress::note(format_args!("{name}: volume {path} stays; `tepui volume delete {path}` removes it"));
    }
    if removal.destroyed_count() > 0 || !removal.volumes.is_empty() {
        progress::note(format_args!(
            "{name}: `tepui volume restore` gets volumes back from the trash, by default for up to a day"
        ));
    }
    if removal.destroyed_count() == 0 && !removal.volumes.is_empty() {
        progress::note(format_args!(
            "{name}: anonymous volumes and an image's VOLUMEs go with their service; named volumes outlast it"
        ));
    }
    Ok(())
}

/// Moves a volume to the trash. One that a launch was only about to create has gone with its task.
async fn remove_volume(master: &Master, placed: &PlacedVolume) -> anyhow::Result<()> {
    let result = volumes::move_to_trash(master, &placed.agent_id, &placed.path).await;
    if result.is_err() && !named_volumes::is_recorded(master, &placed.path).await? {
        return Ok(());
    }
    result
}

/// Deletes a network, unless an agent that is down has addresses in it. The next `apply` then uses it again.
async fn delete_network(master: &Master, key: &Key) -> anyhow::Result<()> {
    match master.remove_network(&key.id).await {
        Ok(()) => return Ok(()),
        Err(client::Error::Refused { status: StatusCode::CONFLICT, .. }) => {}
        Err(_) => return retry(async || Ok(master.remove_network(&key.id).await?)).await,
    }

    let Networks { networks, .. } = master.networks().await?;
    let find = |outages: &Outages| {
        let network = networks.iter().filter(|network| network.name == key.id);
        network.filter_map(|network| Some((key.to_string(), outages.find_address_holder(network)?))).collect()
    };
    if let Some((_, Blocker { host, .. })) = Box::pin(outages::find_blocked(master, &find)).await?.pop_first()
    {
        progress::note(format_args!(
            "{key} stays, because {host} doesn't answer and has addresses in it; once that agent is back or removed, \
             `tepui network delete {}` deletes it",
            visible(&key.id)
        ));
        return Ok(());
    }

    progress::note(format_args!("{key}: waits until the agents have released its addresses"));
    retry(async || Ok(master.remove_network(&key.id).await?)).await
}

/// Scales an app or a pod to 0, and records its number of instances for the next `apply`.
pub async fn stop(marathon: &Marathon, app: &Stop) -> anyhow::Result<Accepted> {
    stop_for(marathon, app, &[]).await
}

/// Like [`stop`]. With `jobs`, it [marks](api::job_stop) the stop as one that a deploy must end.
pub(super) async fn stop_for(
    marathon: &Marathon,
    Stop { key, count }: &Stop,
    jobs: &[&str],
) -> anyhow::Result<Accepted> {
    let id = PathId::new(&key.id);
    let mark = |labels: &mut Scalars| {
        labels.insert(STOPPED_LABEL.to_owned(), count.to_string().into());
        labels.remove(INSTANCES_LABEL);
        labels.remove(STOPPED_FOR_VOLUME_LABEL);
        if !jobs.is_empty() {
            labels.insert(STOPPED_FOR_VOLUME_LABEL.to_owned(), api::job_stop::mark(jobs).into());
        }
    };
    let (path, body) = if key.kind == Kind::Pod {
        let mut pod: PodDefinition = marathon.get(&pod_path(&id)).await?;
        pod.scaling.edit().instances = 0.into();
        mark(pod.labels.edit());
        (pod_path(&id), pod.to_json())
    } else {
        let mut labels = marathon.app(&id).await?.typed.labels;
        mark(&mut labels);
        let change = AppDefinition { instances: 0.into(), labels: labels.into(), ..AppDefinition::default() };
        (app_path(&id), change.to_json())
    };
    // Warnings would be about a definition that is on its way out.
    let quiet = Marathon(marathon.0.without_warnings());
    // Marathon then notes the open ports, which the new version must open too.
    let query = if jobs.is_empty() { "" } else { "&awaitPorts=true" };
    Ok(quiet.send(Method::PUT, &format!("{path}?force=true{query}"), Some(&body)).await?)
}

/// Repeats a request after any error, for up to `RELEASE_TIMEOUT`.
async fn retry(request: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match request().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

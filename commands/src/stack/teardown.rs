//! Carries out a removal.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::PathId;
use api::definition::{AppDefinition, PodDefinition, Scalars};
use api::labels::INSTANCES_LABEL;
use client::{Accepted, Marathon, app_path, escape, pod_path};
use command_line::print::{self, visible};
use compose::stack::Kind;
use http::Method;
use tokio::time::Instant;

use super::Clients;
use super::removal::{Removal, Stop};
use super::snapshot::STOPPED_LABEL;
use crate::app::deployment::{Change, ChangeOptions};
use crate::volume;

/// How long networks and volumes may stay in use after their last task was killed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Asks before volumes are destroyed. They have been listed already.
pub(super) fn confirm(removal: &Removal, is_confirmed: bool) -> anyhow::Result<()> {
    let volumes = match removal.destroyed_count() {
        0 => return Ok(()),
        _ if is_confirmed => return Ok(()),
        1 => "1 volume".to_owned(),
        count => format!("{count} volumes"),
    };
    ensure!(
        io::stdin().is_terminal(),
        "{volumes} would be destroyed; give --yes to confirm. Nothing was changed"
    );
    print::note(format_args!("Destroy {volumes}? [y/N]"));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()), "cancelled; nothing was changed");
    Ok(())
}

pub(super) async fn run(clients: &Clients, name: &str, removal: &Removal) -> anyhow::Result<()> {
    let Clients { marathon, chronos, master, .. } = clients;
    let mut changes = Vec::new();
    for key in &removal.deleted {
        let sent = match key.kind {
            Kind::Job => {
                chronos.send(Method::DELETE, &format!("/job/{}", escape(&key.id)), None).await.map(drop)
            }
            Kind::App | Kind::Pod => {
                let path = format!("{}?force=true", app_path(&PathId::new(&key.id)));
                marathon.send(Method::DELETE, &path, None).await.map(|accepted| changes.push(accepted))
            }
            Kind::Network => Ok(()),
        };
        sent.with_context(|| format!("failed to delete {key}"))?;
    }
    for one in &removal.stopped {
        changes.push(stop(marathon, one).await.with_context(|| format!("failed to stop {}", one.key))?);
    }
    for accepted in changes {
        Change::of(accepted).finish(marathon, ChangeOptions::WAIT).await?;
    }
    for key in removal.deleted.iter().filter(|key| key.kind == Kind::Network) {
        if master.remove_network(&key.id).await.is_err() {
            print::note(format_args!("{key}: waits until the agents have released its addresses"));
            retry(async || Ok(master.remove_network(&key.id).await?))
                .await
                .with_context(|| format!("failed to delete {key}"))?;
        }
    }
    for one in &removal.volumes {
        retry(async || volume::named::delete(master, &one.agent_id, &one.path).await).await?;
    }
    for remark in &removal.remarks {
        print::note(format_args!("{name}: {}", visible(remark)));
    }
    if removal.destroyed_count() > 0 {
        print::note(format_args!("{name}: `tepui volume restore` gets volumes back from the trash"));
    }
    Ok(())
}

/// Scales an app or a pod to 0, and records its number of instances for the next `apply`.
pub(super) async fn stop(marathon: &Marathon, Stop { key, count }: &Stop) -> anyhow::Result<Accepted> {
    let id = PathId::new(&key.id);
    let mark = |labels: &mut Scalars| {
        labels.insert(
            STOPPED_LABEL.to_owned(),
            count.as_str().map_or_else(|| count.to_string(), str::to_owned).into(),
        );
        labels.remove(INSTANCES_LABEL);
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
    Ok(marathon.send(Method::PUT, &format!("{path}?force=true"), Some(&body)).await?)
}

async fn retry(request: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match request().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

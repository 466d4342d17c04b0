//! Stops the [old versions](crate::logic::order::writers) that must not run beside a job, and starts them again.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};
use api::PathId;
use client::stack_apps::{start_change, stopped_for};
use client::{Marathon, Master, app_path};
use compose::stack::Object;
use futures_util::future::{join_all, try_join_all};
use http::Method;
use model::image_pull::PullRequest;

use super::{jobs, teardown, watch};
use crate::logic::health::target::{Target, Wait};
use crate::logic::images::pull_secret;
use crate::logic::order::writers::Writer;
use crate::logic::release::images;
use crate::read::image_lookup;
use crate::{Clients, progress};

/// Pulls the images of these workloads on the agents. As for Marathon, one agent's success proves an image.
pub(super) async fn pull(
    master: &Master,
    workloads: &[&Object],
    agents: &BTreeSet<&String>,
) -> anyhow::Result<()> {
    let mut requests = BTreeMap::new();
    for Object { definition, .. } in workloads {
        for image in images(definition, &definition.to_json()) {
            let (secret, path) = (pull_secret::find(definition).cloned(), definition.path().to_string());
            requests.insert(image.clone(), PullRequest { image, secret, path, ..PullRequest::default() });
        }
    }

    try_join_all(requests.values().map(|request| pull_image(master, request, agents))).await.map(drop)
}

async fn pull_image(
    master: &Master,
    request: &PullRequest,
    agents: &BTreeSet<&String>,
) -> anyhow::Result<()> {
    let request_for = |agent: &&String| PullRequest { agents: vec![(*agent).clone()], ..request.clone() };
    let requests: Vec<PullRequest> = agents.iter().map(request_for).collect();
    let results = join_all(requests.iter().map(|request| image_lookup::pull(master, request))).await;
    if let Some(Err(error)) = results.first()
        && results.iter().all(Result::is_err)
    {
        bail!("failed to pull {}: {error:#}", request.image);
    }
    Ok(())
}

/// Stops apps, and waits until their instances have ended.
pub(super) async fn stop(marathon: &Marathon, stack: &str, writers: Vec<&Writer>) -> anyhow::Result<()> {
    for Writer { stop, jobs, .. } in &writers {
        let jobs: Vec<&str> = jobs.iter().map(String::as_str).collect();
        Box::pin(teardown::stop_for(marathon, stop, &jobs))
            .await
            .with_context(|| format!("failed to stop {}", stop.key))?;
        progress::note(format_args!(
            "{}: stops before {}, which uses its volume; if you interrupt this, it stays down until the next deploy or \
             rollback",
            stop.key.id,
            jobs.join(", ")
        ));
    }
    watch::stopped(marathon, stack, writers.iter().map(|writer| writer.stop.key.id.as_str()).collect()).await
}

/// Starts those of the apps that are still stopped for jobs, and waits until they run.
pub(super) async fn bring_back(clients: &Clients, stack: &str, writers: Vec<&Writer>) -> anyhow::Result<()> {
    for writer in writers {
        let id = &writer.stop.key.id;
        Box::pin(start(clients, stack, writer))
            .await
            .with_context(|| format!("{id}: failed to start its old version again"))?;
    }
    Ok(())
}

async fn start(clients: &Clients, stack: &str, writer: &Writer) -> anyhow::Result<()> {
    let id = &writer.stop.key.id;
    let marathon = Marathon(clients.marathon.0.without_warnings());
    let app = marathon.app(&PathId::new(id)).await?;
    let Some(change) = stopped_for(&app).and(start_change(&app)) else { return Ok(()) };

    // This command may have given a job up without a look at its earlier run.
    for (_, job) in writer.interrupted.iter().flatten().filter(|(job, _)| writer.jobs.contains(*job)) {
        Box::pin(jobs::wait_until_idle(clients, stack, job)).await?;
    }

    let path = format!("{}?force=true&awaitPorts=true", app_path(&PathId::new(id)));
    let accepted = marathon.send(Method::PUT, &path, Some(&change)).await?;
    let target = (id.clone(), Target::new(Some(accepted.version), false));
    Box::pin(watch::apps(&marathon, stack, [target].into(), Wait::Running)).await?;
    progress::note(format_args!("{id}: runs its old version again"));
    Ok(())
}

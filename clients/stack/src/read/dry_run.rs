//! Sends a dry run to Marathon and Chronos.

use api::definition::Definition;
use client::{Error, StackDiff};
use compose::stack::Stack;
use futures_util::future::join_all;
use http::StatusCode;
use model::overview::FieldChange;
use serde_json::{Value, json};

use crate::logic::planner::dry_run::{DiskFull, DryRun, Located, Replies};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::snapshot::Snapshot;
use crate::{Clients, MAX_PARALLEL};

/// The [changes](Replies::changes) of a stack whose definitions are final.
pub async fn compare(
    clients: &Clients,
    stack: &Stack,
    snapshot: &Snapshot,
    findings: &mut Findings,
) -> anyhow::Result<Vec<Vec<FieldChange>>> {
    let replies = Box::pin(send(clients, &DryRun::new(stack, snapshot, &[]))).await?;
    Ok(replies.changes(Located { stack, nodes: &[] }, snapshot, findings))
}

/// A full disk is an answer, since fewer definitions may fit.
pub(super) async fn answer(clients: &Clients, run: &DryRun) -> anyhow::Result<Result<Replies, DiskFull>> {
    match Box::pin(send(clients, run)).await {
        Ok(replies) => Ok(Ok(replies)),
        Err(error) => match error.downcast_ref::<Error>() {
            Some(Error::Refused { status: StatusCode::INSUFFICIENT_STORAGE, .. }) => {
                Ok(Err(DiskFull(format!("{error:#}"))))
            }
            _ => Err(error),
        },
    }
}

async fn send(clients: &Clients, run: &DryRun) -> anyhow::Result<Replies> {
    let mut replies = Replies { workloads: Ok(StackDiff::default()), jobs: Vec::new() };

    let count = run.apps.len() + run.pods.len();
    if count > 0 {
        let mut body = json!({"secrets": run.secrets});
        for (key, definitions) in [("apps", &run.apps), ("pods", &run.pods), ("networks", &run.networks)] {
            body[key] = definitions.iter().map(Definition::to_json).collect();
        }
        replies.workloads = clients.marathon.dry_run_all(&body, run.force).await?;
        if let Ok(diff) = &replies.workloads {
            anyhow::ensure!(
                diff.apps.len() + diff.pods.len() == count,
                "Marathon's dry run lacks some definitions"
            );
        }
    }

    if !run.jobs.is_empty() {
        clients.chronos.require_dry_runs().await?;
    }
    for jobs in run.jobs.chunks(MAX_PARALLEL) {
        let bodies: Vec<Value> = jobs.iter().map(Definition::to_json).collect();
        for reply in join_all(bodies.iter().map(|body| clients.chronos.dry_run(body))).await {
            replies.jobs.push(reply?);
        }
    }
    Ok(replies)
}

//! Submits a move, restore or import to the master, and shows its progress. An interrupt cancels it; without this
//! client it goes on.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::text::visible;
use futures_util::StreamExt as _;
use model::volumes::operations::{Failure, Operation, OperationStatus, Phase, Plan};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::session::{Meter, Session};
use crate::progress;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time an undo is waiting for an agent.
const UNDO_TIMEOUT: Duration = Duration::from_secs(15);
/// After this time an install is waiting for its agent. A move has been undone by then.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(90);

/// The command has got a signal, with this outcome.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Interrupted(String);

/// Submits the operation, follows it, and runs `then` after the switch. A signal before the end tries to cancel it.
pub async fn run(
    session: &Session,
    plan: &Plan,
    then: impl AsyncFnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut signals = (session.interrupts)()?;
    let work = async {
        // The same request again, as for an operation that is running already, changes nothing.
        session.post(json!({"operation": plan})).await?;
        let operation = watch(session, plan).await?;
        let Some(failure) = &operation.failure else { return then().await };
        bail!("{}", describe_failure(&operation, failure))
    };
    tokio::select! {
        ended = Box::pin(work) => return ended,
        _ = signals.next() => {}
    }

    progress::note(format_args!("cancelling the {}", plan.noun()));
    let outcome = tokio::select! {
        cancelled = Box::pin(cancel(session, plan)) => match cancelled {
            Ok(()) => format!("the {} was cancelled, and nothing was changed", plan.noun()),
            Err(error) => format!("{error:#}"),
        },
        _ = signals.next() => format!("the {} may go on; `tepui volume list` shows it", plan.noun()),
    };
    Err(Interrupted(outcome).into())
}

/// The error message of a failed operation, with what it has left.
fn describe_failure(operation: &Operation, failure: &Failure) -> String {
    let outcome = if failure.phase < Phase::Install {
        "nothing was changed".to_owned()
    } else {
        operation.describe_remains()
    };
    format!(
        "the {} has failed, and {}: {}",
        operation.plan.noun(),
        visible(&outcome),
        visible(&failure.cause)
    )
}

/// Cancels the operation, and waits for the undo. Fails if it is too late for that.
pub async fn cancel(session: &Session, plan: &Plan) -> anyhow::Result<()> {
    session.post(json!({"cancel": plan.id})).await?;
    let operation = watch(session, plan).await?;
    match &operation.failure {
        // It had failed by itself, so the request had no effect.
        Some(failure) if failure.phase >= Phase::Install => {
            bail!("{}", describe_failure(&operation, failure))
        }
        _ => Ok(()),
    }
}

/// Returns the record once the operation has switched, or has failed and left all that it will.
async fn watch(session: &Session, plan: &Plan) -> anyhow::Result<Operation> {
    let volume = &plan.parts[0].volume;
    let meter = Meter::new(volume);
    let mut announced = 0;
    let mut failed_since = None;
    let mut installing_since = None;
    loop {
        let body = session.read(format!("/volumes?operation={}", plan.id)).await;
        let body =
            body.with_context(|| format!("the servers finish or undo the {} by themselves", plan.noun()))?;
        let OperationStatus { operation, bytes, total } =
            serde_json::from_slice(&body).context("/volumes: unexpected response")?;

        for app in operation.stopped.iter().skip(announced) {
            progress::note(visible(&format!("{app}: stopping")));
        }
        announced = operation.stopped.len();
        if !operation.is_running() {
            return Ok(operation);
        }

        match &operation.failure {
            Some(failure) if failed_since.get_or_insert_with(Instant::now).elapsed() > UNDO_TIMEOUT => {
                ensure!(operation.is_undone(), "{}", describe_failure(&operation, failure));
                bail!(
                    "the {} is undone once the agent of {volume} responds: {}",
                    plan.noun(),
                    visible(&failure.cause)
                )
            }
            None if operation.phase == Phase::Install
                && installing_since.get_or_insert_with(Instant::now).elapsed() > INSTALL_TIMEOUT =>
            {
                bail!(
                    "the result of the {} is unknown until {} answers; the servers then finish it, or `tepui status` \
                     lists its failure",
                    plan.noun(),
                    visible(&operation.host)
                )
            }
            _ => meter.show(bytes, total),
        }
        sleep(POLL_INTERVAL).await;
    }
}

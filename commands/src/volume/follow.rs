//! Submits a move, restore or import to the master, and shows its progress. Ctrl-C cancels it; without this command it
//! goes on.

use std::time::Duration;

use anyhow::{Context as _, bail};
use command_line::print::{self, visible};
use command_line::signals::Signals;
use model::volumes::operations::{Operation, OperationStatus, Phase, Plan};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::session::{Meter, Session};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time an undo is waiting for an agent.
const UNDO_TIMEOUT: Duration = Duration::from_secs(15);

/// The command has got a signal, with this outcome.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Interrupted(String);

/// Submits the operation, follows it, and runs `then` after the switch. A signal before the end tries to cancel it.
pub(super) async fn run(
    session: &Session<'_>,
    plan: &Plan,
    then: impl AsyncFnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let work = async {
        // The same request again, as for an operation that is running already, changes nothing.
        session.post(json!({"operation": plan})).await?;
        let operation = watch(session, plan).await?;
        let Some(failure) = &operation.failure else { return then().await };
        let outcome = if failure.phase < Phase::Install { "nothing was changed" } else { "was undone" };
        bail!("the {} has failed, and {outcome}: {}", plan.noun(), visible(&failure.cause))
    };
    tokio::select! {
        ended = Box::pin(work) => return ended,
        _ = signals.next() => {}
    }
    print::note(format_args!("cancelling the {}", plan.noun()));
    let outcome = tokio::select! {
        cancelled = Box::pin(cancel(session, plan)) => match cancelled {
            Ok(()) => format!("the {} was cancelled, and nothing was changed", plan.noun()),
            Err(error) => format!("{error:#}"),
        },
        _ = signals.next() => format!("the {} may go on; `tepui volume list` shows it", plan.noun()),
    };
    Err(Interrupted(outcome).into())
}

/// Cancels the operation, and waits for the undo. Fails if it is too late for that.
pub(super) async fn cancel(session: &Session<'_>, plan: &Plan) -> anyhow::Result<()> {
    session.post(json!({"cancel": plan.id})).await?;
    watch(session, plan).await.map(drop)
}

/// Returns the record once the operation has switched, or is undone.
async fn watch(session: &Session<'_>, plan: &Plan) -> anyhow::Result<Operation> {
    let volume = &plan.parts[0].volume;
    let mut meter = Meter::new(volume);
    let mut announced = 0;
    let mut failed_since = None;
    loop {
        let body = session.read(format!("/volumes?operation={}", plan.id)).await;
        let body =
            body.with_context(|| format!("the servers finish or undo the {} by themselves", plan.noun()))?;
        let OperationStatus { operation, bytes, total } =
            serde_json::from_slice(&body).context("/volumes: unexpected response")?;
        for app in operation.stopped.iter().skip(announced) {
            print::note(visible(&format!("{app}: stopping")));
        }
        announced = operation.stopped.len();
        if !operation.is_running() {
            return Ok(operation);
        }
        match &operation.failure {
            Some(failure) if failed_since.get_or_insert_with(Instant::now).elapsed() > UNDO_TIMEOUT => {
                bail!(
                    "the {} is undone once the agent of {volume} responds: {}",
                    plan.noun(),
                    visible(&failure.cause)
                )
            }
            _ => meter.show(bytes, total),
        }
        sleep(POLL_INTERVAL).await;
    }
}

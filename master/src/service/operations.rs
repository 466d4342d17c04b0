//! Carries out the steps of moves, restores and imports, which `logic::volumes::operations` orders. The data of a move
//! passes through this master, since agents accept no connections from each other for it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use background::{AbortHandle, JoinSet};
use bytes::Bytes;
use http::StatusCode;
use locking::lock;
use model::AgentId;
use model::volumes::transfers::{Progress, Step, Transfer};
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use wire::query::encode;

use super::TunnelError;
use super::transfers::{Result, TransferError, Transfers, refused};
use crate::logic::{AgentJob, BackupChange, Extent, OperationOrder, StepResult, Work};

/// How often a new leader looks for the operations of the last one.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// How often the next step is looked for. The volume's users may be waiting.
const ORDER_INTERVAL: Duration = Duration::from_millis(20);
/// How often a running step is checked for a cancellation, and the pause before a retry.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// An agent waits up to 10 s for its job to take or give a chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(120);

/// What the API shares with the running operations.
#[derive(Clone, Debug, Default)]
pub struct OperationBoard {
    /// Notified when one has begun.
    pub begun: Arc<Notify>,
    /// The bytes that the current step of each has copied, and those that it expects.
    progress: Arc<Mutex<BTreeMap<String, (u64, u64)>>>,
}

impl OperationBoard {
    /// The bytes that an operation's current step has copied, and those that it expects; zeros if they are unknown.
    pub fn progress(&self, id: &str) -> (u64, u64) {
        lock(&self.progress).get(id).copied().unwrap_or_default()
    }
}

/// An agent's `/trash`.
#[derive(Deserialize)]
struct Trash {
    volumes: Vec<TrashEntry>,
}

#[derive(Deserialize)]
struct TrashEntry {
    id: String,
    #[serde(default)]
    is_restored: bool,
}

/// Spawns a driver for each running operation while this master leads. Never returns.
pub(super) async fn run(transfers: Transfers, board: OperationBoard) -> Infallible {
    let mut drivers: JoinSet<()> = JoinSet::new();
    let mut driven: BTreeMap<String, AbortHandle> = BTreeMap::new();
    loop {
        let _ = timeout(SEARCH_INTERVAL, board.begun.notified()).await;
        while drivers.try_join_next().is_some() {}
        // A driver that has panicked is replaced, too.
        driven.retain(|_, driver| !driver.is_finished());
        if transfers.handle.epoch().is_none() {
            continue;
        }
        let Ok(view) = transfers.handle.view().await else { continue };
        for operation in view.volumes.operations().filter(|operation| operation.is_running()) {
            let id = &operation.plan.id;
            driven.entry(id.clone()).or_insert_with(|| {
                let driver = Driver { transfers: transfers.clone(), board: board.clone(), id: id.clone() };
                drivers.spawn(driver.drive())
            });
        }
    }
}

#[derive(Clone)]
struct Driver {
    transfers: Transfers,
    board: OperationBoard,
    id: String,
}

/// All requests about a job of an operation follow the same run.
fn transfer(job: &AgentJob, step: Step) -> Transfer {
    let AgentJob { agent_id, volume, name } = job.clone();
    Transfer { agent_id, volume, job: name, request: 1, step, max_pause: None }
}

/// `None` while the job runs.
fn result_of(progress: &Progress) -> Option<StepResult> {
    Some(match progress.outcome.clone()? {
        Ok(outcome) => StepResult::Done { run: progress.run.clone(), outcome },
        Err(why) if progress.is_untouched => StepResult::Untouched(why),
        Err(why) => StepResult::Failed(why),
    })
}

fn done() -> StepResult {
    StepResult::Done { run: String::new(), outcome: String::new() }
}

impl Driver {
    /// Returns once the operation needs no further steps from this master.
    async fn drive(self) {
        while let Some(order) = self.current_order().await {
            let Some(order) = order else {
                sleep(ORDER_INTERVAL).await;
                continue;
            };
            let withdrawn = async {
                while self.current_order().await.flatten().as_ref() == Some(&order) {
                    sleep(CHECK_INTERVAL).await;
                }
            };
            let result = tokio::select! {
                result = self.carry_out_isolated(order.work.clone()) => result,
                () = withdrawn => continue,
            };
            self.show(0, 0);
            if self.transfers.record(BackupChange::StepEnded(order, result)).await.is_err() {
                sleep(CHECK_INTERVAL).await;
            }
        }
        lock(&self.board.progress).remove(&self.id);
    }

    /// `None` if the operation no longer runs or this master doesn't lead; `Some(None)` between two steps.
    async fn current_order(&self) -> Option<Option<OperationOrder>> {
        self.transfers.handle.epoch()?;
        let view = self.transfers.handle.view().await.ok()?;
        view.volumes.operation(&self.id).filter(|operation| operation.is_running())?;
        Some(view.volumes.orders.get(&self.id).map(|order| OperationOrder::clone(order)))
    }

    /// Publishes the progress of the current step for the API.
    fn show(&self, bytes: u64, total: u64) {
        lock(&self.board.progress).insert(self.id.clone(), (bytes, total));
    }

    /// Carries out a step in its own task, which stops when this future is dropped. A panic fails the step, since a
    /// repetition would probably panic again while the volume's users wait.
    async fn carry_out_isolated(&self, work: Work) -> StepResult {
        let driver = self.clone();
        let mut task: JoinSet<StepResult> = JoinSet::new();
        task.spawn(async move { Box::pin(driver.carry_out(&work)).await });
        match task.join_next().await {
            Some(Ok(result)) => result,
            _ => StepResult::Failed("the step has panicked; see the log of the leading server".to_owned()),
        }
    }

    /// Retries while an agent is away. The logic decides when that has lasted too long.
    async fn carry_out(&self, work: &Work) -> StepResult {
        loop {
            match self.attempt(work).await {
                Ok(result) => return result,
                Err(
                    error @ (TransferError::Refused(_)
                    | TransferError::Unavailable(TunnelError::Incompatible)),
                ) => {
                    return StepResult::Failed(error.summary());
                }
                Err(TransferError::Unavailable(_)) => sleep(CHECK_INTERVAL).await,
            }
        }
    }

    /// Tries a step once, and waits for its result.
    async fn attempt(&self, work: &Work) -> Result<StepResult> {
        match work {
            Work::Run(job, step) => self.complete(job, step).await,
            Work::Pipe { from, to, extent } => self.pipe(from, to, *extent).await,
            Work::Assign { agent_id, entry, volume } => {
                let [id, role, name] = [entry, &volume.role, &volume.name].map(|text| encode(text));
                let path = format!("/api/trash?action=restore&id={id}&role={role}&volume={name}");
                self.post(agent_id, &path, Bytes::new()).await.map(|_| done())
            }
            Work::AwaitFill { agent_id, entry } => {
                while !self.is_restored(agent_id, entry).await? {
                    sleep(CHECK_INTERVAL / 3).await;
                }
                Ok(done())
            }
            Work::Retire(replacement) => {
                self.transfers.mark_successor(replacement).await;
                self.transfers.retire(Some(&replacement.path)).await;
                Ok(done())
            }
        }
    }

    async fn poll(&self, job: &AgentJob, step: &Step) -> Result<Progress> {
        Box::pin(self.transfers.poll(transfer(job, step.clone()))).await
    }

    /// Follows a job to its end. The agent delays its answers meanwhile.
    async fn complete(&self, job: &AgentJob, step: &Step) -> Result<StepResult> {
        loop {
            let progress = self.poll(job, step).await?;
            if let Some(result) = result_of(&progress) {
                return Ok(result);
            }
            if progress.is_new && matches!(step, Step::Import | Step::Receive) {
                return Err(refused("the destination's agent has restarted"));
            }
            self.show(progress.bytes, progress.total);
        }
    }

    /// Posts to an agent and returns the body; `None` if the request must be repeated.
    async fn post(&self, agent: &str, path: &str, body: Bytes) -> Result<Option<Bytes>> {
        let Transfers { handle, tunnels } = &self.transfers;
        let sent = Box::pin(tunnels.post(handle, AgentId::from(agent), path, body));
        match timeout(CHUNK_TIMEOUT, sent).await.map_err(|_| TunnelError::Late)?? {
            (StatusCode::OK, body) => Ok(Some(body)),
            (StatusCode::ACCEPTED, _) => Ok(None),
            (StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS, _) => {
                Err(TunnelError::Away.into())
            }
            (_, body) => Err(refused(String::from_utf8_lossy(&body).trim())),
        }
    }

    /// Whether an entry of the agent's trash has been restored into its volume.
    async fn is_restored(&self, agent: &str, entry: &str) -> Result<bool> {
        let Transfers { handle, tunnels } = &self.transfers;
        let page = Box::pin(tunnels.get(handle, AgentId::from(agent), "/trash")).await?;
        let trash: Trash = serde_json::from_slice(&page).map_err(refused)?;
        Ok(trash.volumes.iter().any(|volume| volume.id == entry && volume.is_restored))
    }

    /// Reads or writes, as `action` says, a chunk of a job's stream at an offset. `None` if the request must be repeated.
    async fn chunk(
        &self,
        action: &str,
        job: &AgentJob,
        run: &str,
        offset: u64,
        data: Bytes,
    ) -> Result<Option<Bytes>> {
        let [role, volume] = [&job.volume.role, &job.volume.name].map(|text| encode(text));
        let path =
            format!("/api/volumes?action={action}&role={role}&volume={volume}&run={run}&offset={offset}");
        self.post(&job.agent_id, &path, data).await
    }

    /// Copies chunks from one job to another, starting at the receiver's offset. If either job has started over, the sender
    /// refuses that offset.
    async fn pipe(&self, from: &AgentJob, to: &AgentJob, extent: Extent) -> Result<StepResult> {
        let receiver = self.poll(to, &Step::Receive).await?;
        if let Some(result) = result_of(&receiver) {
            return Ok(result);
        }
        let sender = self.poll(from, &Step::Send).await?;

        let mut total = sender.total;
        let mut offset = receiver.bytes;
        loop {
            let Some(data) = self.chunk("read", from, &sender.run, offset, Bytes::new()).await? else {
                // No data is ready. The copy ahead is over once the receiver reports that, or has finished.
                if extent == Extent::Ahead {
                    let receiver = self.poll(to, &Step::Receive).await?;
                    if receiver.is_ahead || receiver.outcome.is_some() {
                        return Ok(result_of(&receiver).unwrap_or_else(done));
                    }
                }
                continue;
            };

            while self.chunk("write", to, &receiver.run, offset, data.clone()).await?.is_none() {}
            // An empty chunk marks the end of the stream.
            if data.is_empty() {
                return self.complete(to, &Step::Receive).await;
            }

            // The sender has measured the volume by now.
            if total == 0 {
                total = self.poll(from, &Step::Send).await?.total.max(1);
            }
            offset += data.len() as u64;
            self.show(offset, total);
        }
    }
}

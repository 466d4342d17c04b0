//! Follows the jobs that copy volumes. Every request can be repeated, so a command outlasts a failover.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use client::text::visible;
use client::{Marathon, Master, Masters, escape};
use futures_util::stream::LocalBoxStream;
use http_client::HttpRequest;
use hyper::body::Bytes;
use model::overview::VolumeState;
use model::stacks::StackRecord;
use model::volumes::backups::BackupOverview;
use model::volumes::transfers::{CHUNK_BYTES, Progress, STACK_JOB, Step, Transfer, VolumeRef};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use wire::media;
use wire::query::encode;

use super::listing::fetch_all;
use super::{Host, Volume};
use crate::logic::volumes::records::Records;
use crate::progress;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);
/// A leader that has lost its power never answers.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the leader or the agent may be away.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
pub const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// Starts to listen for the user's requests to cancel an operation, such as Ctrl-C.
pub type Interrupts = fn() -> anyhow::Result<LocalBoxStream<'static, ()>>;

pub struct Session {
    pub marathon: Marathon,
    pub backups: BackupOverview,
    pub masters: Masters,
    leader: RefCell<Master>,
    pub(super) interrupts: Interrupts,
}

pub fn random() -> anyhow::Result<u64> {
    getrandom::u64().map_err(|error| anyhow!("failed to get random bytes: {error}"))
}

/// Builds the request for one step of an agent's job on a volume. `job` names the job; the request gets a random id.
pub fn transfer(agent: &str, volume: &VolumeRef, job: &str, step: Step) -> anyhow::Result<Transfer> {
    Ok(Transfer {
        agent_id: agent.to_owned(),
        volume: volume.clone(),
        job: job.to_owned(),
        request: random()?,
        step,
        max_pause: None,
    })
}

/// Reports how much of a volume has been copied, until it is dropped.
pub struct Meter(String);

impl Meter {
    pub fn new(volume: &VolumeRef) -> Meter {
        Meter(volume.to_string())
    }

    pub fn show(&self, bytes: u64, total: u64) {
        let amount = match (bytes, total) {
            (0, 0) => "waiting".to_owned(),
            (_, 0) => model::size::rounded_bytes(bytes),
            _ => format!(
                "{} of about {}",
                model::size::rounded_bytes(bytes),
                model::size::rounded_bytes(total.max(bytes))
            ),
        };
        progress::report(progress::Progress::Copying { volume: self.0.clone(), amount });
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        progress::report(progress::Progress::CopyEnded);
    }
}

impl Session {
    pub async fn connect(
        marathon: Marathon,
        masters: Masters,
        interrupts: Interrupts,
    ) -> anyhow::Result<Session> {
        let master = masters.leader().await?;
        let backups = Records::fetch_complete(&master).await?.list.backups.unwrap_or_default();
        Ok(Session { interrupts, marathon, backups, masters, leader: RefCell::new(master) })
    }

    pub fn master(&self) -> Master {
        self.leader.borrow().clone()
    }

    /// All volumes outside of the trash, without Mesos' directories.
    pub async fn volumes(&self) -> anyhow::Result<Vec<Volume>> {
        let mut volumes = Box::pin(fetch_all(&self.master(), &self.marathon)).await?;
        volumes.retain(|volume| volume.state != VolumeState::Trashed && !volume.is_directory());
        Ok(volumes)
    }

    pub async fn hosts_up(&self) -> anyhow::Result<Vec<Host>> {
        let master = self.master();
        let down = Records::fetch(&master).await?.list.down;
        let up = master.agents().await?.into_iter().filter(|agent| !down.contains(&agent.id));
        Ok(up.map(|agent| Host { id: agent.id, name: agent.hostname }).collect())
    }

    /// The id of an agent that can read the backup target: that of the volume if it is up, or else any connected one.
    pub async fn reader(&self, current: Option<&Volume>) -> anyhow::Result<String> {
        let up = self.hosts_up().await?.into_iter().map(|host| host.id);
        up.max_by_key(|id| current.is_some_and(|volume| volume.agent_id == *id))
            .context("no agent is connected")
    }

    /// The agent of a volume if that is up, or else the only one that is.
    pub async fn default_destination(&self, current: Option<&Volume>) -> anyhow::Result<Option<Host>> {
        let up = self.hosts_up().await?;
        let is_default =
            |host: &&Host| up.len() == 1 || current.is_some_and(|volume| volume.agent_id == host.id);
        Ok(up.iter().find(is_default).cloned())
    }

    /// Backs up a volume and those that belong to its moment. Returns the job's result, and that in words.
    pub async fn back_up(
        &self,
        volume: &Volume,
        max_pause: Option<Duration>,
    ) -> anyhow::Result<(Progress, String)> {
        Box::pin(self.run_backup(volume, "backup", max_pause)).await
    }

    /// Like [`Session::back_up`], for all volumes of a stack that need backups. Fails if one of them has none.
    pub async fn back_up_stack(
        &self,
        stack: &StackRecord,
        max_pause: Option<Duration>,
    ) -> anyhow::Result<(Progress, String)> {
        let mut volumes = self.volumes().await?;
        volumes
            .retain(|volume| stack.has_volume(&volume.volume) && !self.backups.is_unneeded(&volume.volume));
        let first = volumes.iter().max_by_key(|volume| (volume.require_present().is_ok(), volume.is_bound()));
        let first =
            first.with_context(|| format!("the stack {} has no volume that needs backups", stack.name))?;

        let (done, text) = Box::pin(self.run_backup(first, STACK_JOB, max_pause)).await?;
        let missing = volumes
            .iter()
            .map(|volume| volume.volume.as_str())
            .filter(|path| !done.saved.contains_key(*path));
        let missing = Vec::from_iter(missing).join(", ");
        ensure!(
            missing.is_empty(),
            "{text}\ntepui: the moment is incomplete: it lacks {}",
            visible(&missing)
        );
        Ok((done, text))
    }

    async fn run_backup(
        &self,
        volume: &Volume,
        name: &str,
        max_pause: Option<Duration>,
    ) -> anyhow::Result<(Progress, String)> {
        volume.require_present()?;
        let job = transfer(&volume.agent_id, &volume.reference(), name, Step::Backup)?;
        let done = self.complete(&Transfer { max_pause, ..job }).await?;
        done.warnings.iter().for_each(|warning| progress::warn(visible(warning)));

        let saved: Vec<String> =
            done.saved.iter().map(|(volume, id)| format!("{volume} as {id:.8}")).collect();
        let text = format!(
            "backed up {}: {}, paused for {:.1} s",
            saved.join(", "),
            model::size::rounded_bytes(done.total),
            done.pause_secs
        );
        Ok((done, visible(&text)))
    }

    pub async fn read(&self, path: String) -> anyhow::Result<Bytes> {
        self.exchange(&HttpRequest { timeout: READ_TIMEOUT, ..HttpRequest::get(path) }).await
    }

    async fn send(&self, path: String, content_type: &'static str, body: Bytes) -> anyhow::Result<Bytes> {
        let request = HttpRequest {
            timeout: REQUEST_TIMEOUT,
            limit: 4 * CHUNK_BYTES,
            ..HttpRequest::post(path, content_type, body)
        };
        self.exchange(&request).await
    }

    /// Sends a request to the leader, and retries it: without limit after 202 and 429, and for [`OUTAGE_TIMEOUT`] after
    /// temporary errors.
    async fn exchange(&self, request: &HttpRequest) -> anyhow::Result<Bytes> {
        let mut outage = None;
        loop {
            let master = self.master();
            let error = match Box::pin(master.request(request)).await {
                Ok(reply) => match reply.status.as_u16() {
                    200 => return Ok(reply.body),
                    202 | 429 => None,
                    307 | 408 | 502..=504 => Some(anyhow!("{}", visible(&reply.message()))),
                    400 | 403 | 409 => bail!("{}", visible(&reply.message())),
                    _ => bail!("{}: {} {}", reply.from, reply.status, visible(&reply.message())),
                },
                Err(error) => Some(error.into()),
            };
            sleep(RETRY_INTERVAL).await;
            let Some(error) = error else { continue };
            if outage.get_or_insert_with(Instant::now).elapsed() > OUTAGE_TIMEOUT {
                return Err(error);
            }
            if let Ok(leader) = Box::pin(self.masters.leader()).await {
                self.leader.replace(leader);
            }
        }
    }

    pub async fn post(&self, change: Value) -> anyhow::Result<Bytes> {
        self.send("/volumes".to_owned(), media::JSON, change.to_string().into()).await
    }

    /// Starts or resumes a job. Fails if the job has failed.
    pub async fn poll(&self, transfer: &Transfer) -> anyhow::Result<Progress> {
        let body = self.post(json!({"transfer": transfer})).await?;
        let progress: Progress = serde_json::from_slice(&body).context("/volumes: unexpected response")?;
        if let Some(Err(why)) = &progress.outcome {
            bail!("{}: {}", transfer.volume, visible(why));
        }
        Ok(progress)
    }

    /// Follows a job to its end. The agent delays its answers meanwhile.
    pub async fn complete(&self, transfer: &Transfer) -> anyhow::Result<Progress> {
        let meter = Meter::new(&transfer.volume);
        loop {
            let progress = self.poll(transfer).await?;
            if progress.outcome.is_some() {
                return Ok(progress);
            }
            let has_stream = matches!(transfer.step, Step::Import | Step::Export);
            ensure!(!(has_stream && progress.is_new), "the agent has restarted; repeat the command");
            meter.show(progress.bytes, progress.total);
        }
    }

    /// Takes a step that needs no resuming, and returns its result.
    pub async fn step(&self, agent: &str, volume: &VolumeRef, step: Step) -> anyhow::Result<String> {
        let progress = self.complete(&transfer(agent, volume, &random()?.to_string(), step)?).await?;
        Ok(progress.outcome.and_then(Result::ok).unwrap_or_default())
    }

    /// Frees what a job holds. If that fails, the job expires.
    pub async fn cancel(&self, transfer: &Transfer) {
        if let Err(error) = self.poll(&Transfer { step: Step::Cancel, ..transfer.clone() }).await {
            tracing::debug!("{error:#}");
        }
    }

    /// Reads a chunk of an export, or writes `data` as one of an import. An empty chunk marks the end.
    pub async fn chunk(&self, job: &Transfer, run: &str, offset: u64, data: Bytes) -> anyhow::Result<Bytes> {
        let action = if job.step == Step::Export { "read" } else { "write" };
        let [role, volume, run] = [job.volume.role.as_str(), job.volume.name.as_str(), run].map(encode);
        let query = format!("action={action}&role={role}&volume={volume}&run={run}&offset={offset}");
        let path = format!("/agent/{}/api/volumes?{query}", escape(&job.agent_id));
        self.send(path, "application/octet-stream", data).await.with_context(|| job.volume.to_string())
    }
}

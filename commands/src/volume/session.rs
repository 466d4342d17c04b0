//! Follows the jobs that copy volumes. Every request can be repeated, so a command outlasts a failover.

use std::cell::RefCell;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use client::{Marathon, Master, Masters, escape};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandError, block_on, failed};
use command_line::print::{self, visible};
use hyper::body::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use model::volumes::backups::BackupOverview;
use model::volumes::transfers::{CHUNK_BYTES, Progress, Step, Transfer, VolumeRef};
use sdk::http::HttpRequest;
use serde_json::{Value, json};
use stack::logic::volumes::records::Records;
use tokio::time::{Instant, sleep};
use wire::media;
use wire::query::encode;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);
/// A leader that has lost its power never answers.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the leader or the agent may be away.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// Interval between lines of progress without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

const OLDER_MASTER: &str = "the leading master is older than this command; upgrade it";

pub(super) struct Session<'a> {
    pub flags: &'a Flags,
    pub marathon: Marathon,
    pub backups: BackupOverview,
    /// Whether the leader carries out moves and restores.
    has_operations: bool,
    pub masters: Masters,
    leader: RefCell<Master>,
}

pub(super) fn with_session<T>(
    flags: &Flags,
    work: impl AsyncFnOnce(&Session<'_>) -> anyhow::Result<T>,
) -> Result<T, CommandError> {
    let marathon = Connection::new(flags).marathon()?;
    let masters = Connection::new(flags).masters()?;
    block_on(async {
        let session = Session::connect(flags, marathon, masters).await.map_err(failed)?;
        Box::pin(work(&session)).await.map_err(failed)
    })
}

pub(super) fn random() -> anyhow::Result<u64> {
    getrandom::u64().map_err(|error| anyhow!("failed to get random bytes: {error}"))
}

/// Builds the request for one step of an agent's job on a volume. `job` names the job; the request gets a random id.
pub(super) fn transfer(agent: &str, volume: &VolumeRef, job: &str, step: Step) -> anyhow::Result<Transfer> {
    Ok(Transfer {
        agent_id: agent.to_owned(),
        volume: volume.clone(),
        job: job.to_owned(),
        request: random()?,
        step,
        max_pause: None,
    })
}

pub(crate) fn confirm(consequence: &str, is_confirmed: bool) -> anyhow::Result<()> {
    if !is_confirmed {
        print::note(visible(consequence));
        ensure!(io::stdin().is_terminal(), "give --yes to confirm. Nothing was changed");
        print::note("Continue? [y/N]");
        let answer = io::stdin().lines().next().transpose()?.unwrap_or_default();
        ensure!(
            ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()),
            "cancelled; nothing was changed"
        );
    }
    Ok(())
}

/// A progress bar on a terminal, and otherwise an occasional line.
pub(super) struct Meter {
    bar: ProgressBar,
    printed: Instant,
}

impl Meter {
    pub fn new(volume: &VolumeRef) -> Meter {
        let style = ProgressStyle::with_template("{prefix}: {msg} ({elapsed})");
        let bar =
            ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        Meter { bar: bar.with_prefix(volume.to_string()), printed: Instant::now() }
    }

    pub fn show(&mut self, bytes: u64, total: u64) {
        let text = match (bytes, total) {
            (0, 0) => "waiting".to_owned(),
            (_, 0) => print::bytes(bytes),
            _ => format!("{} of about {}", print::bytes(bytes), print::bytes(total.max(bytes))),
        };
        if self.bar.is_hidden() && self.printed.elapsed() >= LINE_INTERVAL {
            self.printed = Instant::now();
            print::note(format_args!("{}: {text}", self.bar.prefix()));
        }
        self.bar.set_message(text);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl<'a> Session<'a> {
    pub async fn open(flags: &'a Flags) -> anyhow::Result<Session<'a>> {
        let convert = |error| match error {
            CommandError::Usage(bad) => anyhow!("{bad}"),
            CommandError::Failed(error) => error,
        };
        let marathon = Connection::new(flags).marathon().map_err(convert)?;
        let masters = Connection::new(flags).masters().map_err(convert)?;
        Box::pin(Session::connect(flags, marathon, masters)).await
    }

    async fn connect(flags: &'a Flags, marathon: Marathon, masters: Masters) -> anyhow::Result<Session<'a>> {
        let master = masters.leader().await?;
        let list = Records::fetch_complete(&master).await?.list;
        let has_operations = list.operations.is_some();
        let backups = list.backups.context(OLDER_MASTER)?;
        Ok(Session { flags, marathon, backups, has_operations, masters, leader: RefCell::new(master) })
    }

    pub fn master(&self) -> Master {
        self.leader.borrow().clone()
    }

    /// Fails if the leading master is too old to carry out moves and restores.
    pub fn require_current_master(&self) -> anyhow::Result<()> {
        self.has_operations.then_some(()).context(OLDER_MASTER)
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
        let mut meter = Meter::new(&transfer.volume);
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

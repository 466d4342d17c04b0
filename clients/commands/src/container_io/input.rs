//! Sends standard input to a container, as records of Mesos' API.

use std::io::{self, Read as _};
use std::time::Duration;

use anyhow::{Context as _, bail};
use command_line::terminal;
use http::StatusCode;
use http::header::ACCEPT;
use hyper::body::Bytes;
use sdk::http::HttpRequest;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, interval_at};
use wire::media::{self, ContentType, MESSAGE_CONTENT_TYPE};
use wire::v1::agent::call::{AttachContainerInput, attach_container_input};
use wire::v1::agent::process_io::{self, Control, Data, control, data};
use wire::v1::agent::{Call, ProcessIo, call};
use wire::v1::{ContainerId, DurationInfo, TtyInfo};

use super::detach::DetachKeys;
use super::{ContainerClient, MAX_MESSAGE, TemporaryRefusal};

/// Size limit of one read.
pub const BUFFER_SIZE: usize = 256 << 10;
/// Heartbeat interval, for proxies that close idle connections.
const HEARTBEAT: Duration = Duration::from_secs(30);
/// Ends the input of a terminal.
const CTRL_D: &[u8] = &[4];

/// A part of standard input. The channel closes at its end.
#[derive(Debug)]
pub enum StdinPart {
    Bytes(Bytes),
    Detach,
    Failed(io::Error),
}

/// How sending input to a container ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputOutcome {
    /// All input was sent, or the container reads no more.
    Done,
    Detached,
}

/// Reads standard input on a thread of its own, which is never joined. With `detaches`, it looks for Ctrl-P Ctrl-Q.
pub fn read_stdin(detaches: bool) -> mpsc::Receiver<StdinPart> {
    let (sender, receiver) = mpsc::channel(2);
    std::thread::spawn(move || {
        let (mut buffer, mut keys) = (vec![0; BUFFER_SIZE], detaches.then(DetachKeys::default));
        loop {
            let read = match io::stdin().read(&mut buffer) {
                Ok(0) => return,
                Ok(length) => &buffer[..length],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return drop(sender.blocking_send(StdinPart::Failed(error))),
            };

            let (bytes, is_detached) = match &mut keys {
                Some(keys) => keys.pass(read),
                None => (read.to_vec(), false),
            };
            let is_connected =
                bytes.is_empty() || sender.blocking_send(StdinPart::Bytes(bytes.into())).is_ok();
            if is_detached {
                return drop(sender.blocking_send(StdinPart::Detach));
            }
            if !is_connected {
                return;
            }
        }
    });
    receiver
}

impl ContainerClient {
    /// Sends input to a container, and closes the container's standard input at the end. A terminal also gets the size
    /// of ours.
    pub async fn send_input(
        &self,
        id: &ContainerId,
        stdin_parts: &mut mpsc::Receiver<StdinPart>,
        is_terminal: bool,
    ) -> anyhow::Result<InputOutcome> {
        let (records, body) = mpsc::channel(2);
        let request = HttpRequest::post("/api/v1", media::RECORDIO, Bytes::new())
            .header(MESSAGE_CONTENT_TYPE, media::PROTOBUF)
            .header(ACCEPT, media::PROTOBUF);

        let answer = async {
            let response = self.agent.upload(&request, body).await;
            let response = response.context("the connection for the standard input is lost")?;
            let response = response.into_whole(MAX_MESSAGE).await?;
            match response.status {
                // The container reads no more, or has just exited.
                StatusCode::OK | StatusCode::INTERNAL_SERVER_ERROR | StatusCode::NOT_FOUND => Ok(()),
                // 502 and 504 come from a master that has lost the agent.
                StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::BAD_GATEWAY
                | StatusCode::GATEWAY_TIMEOUT
                | StatusCode::CONFLICT => {
                    Err(TemporaryRefusal(self.agent.to_string(), response.message()).into())
                }
                _ => bail!("agent {}: {}", self.agent, response.message()),
            }
        };

        tokio::pin!(answer);
        let written = tokio::select! {
            answered = &mut answer => return answered.map(|()| InputOutcome::Done),
            written = write(Records(records), id, stdin_parts, is_terminal) => written?,
        };
        if written == InputOutcome::Done {
            answer.await?;
        }
        Ok(written)
    }
}

/// Sends records of the request's body.
struct Records(mpsc::Sender<Bytes>);

impl Records {
    /// Sends a record. Returns false if the connection is closed.
    async fn send(&self, input: AttachContainerInput) -> bool {
        let call = Call {
            r#type: Some(call::Type::AttachContainerInput.into()),
            attach_container_input: Some(input),
            ..Call::default()
        };
        self.0.send(media::encode_record(ContentType::Protobuf, &call)).await.is_ok()
    }

    /// Sends a `ProcessIO` message. Returns false if the connection is closed.
    async fn message(&self, message: ProcessIo) -> bool {
        let kind = Some(attach_container_input::Type::ProcessIo.into());
        self.send(AttachContainerInput { r#type: kind, container_id: None, process_io: Some(message) }).await
    }

    /// Sends standard input; empty `bytes` mean EOF. Returns false if the connection is closed.
    async fn data(&self, bytes: Bytes) -> bool {
        let data = Data { r#type: Some(data::Type::Stdin.into()), data: Some(bytes) };
        let kind = Some(process_io::Type::Data.into());
        self.message(ProcessIo { r#type: kind, data: Some(data), control: None }).await
    }

    /// Sends a control message. Returns false if the connection is closed.
    async fn control(&self, kind: control::Type, control: Control) -> bool {
        let control = Control { r#type: Some(kind.into()), ..control };
        let kind = Some(process_io::Type::Control.into());
        self.message(ProcessIo { r#type: kind, data: None, control: Some(control) }).await
    }

    /// Sends the size of our terminal, if there is one.
    /// Returns false if the connection is closed.
    async fn size(&self) -> bool {
        let Some(size) = terminal::size() else { return true };
        let tty_info = Some(TtyInfo { window_size: Some(size) });
        self.control(control::Type::TtyInfo, Control { tty_info, ..Control::default() }).await
    }

    /// Sends a heartbeat that announces its interval. Returns false if the connection is closed.
    async fn heartbeat(&self) -> bool {
        let nanoseconds = i64::try_from(HEARTBEAT.as_nanos()).unwrap_or(i64::MAX);
        let heartbeat = Some(control::Heartbeat { interval: Some(DurationInfo { nanoseconds }) });
        self.control(control::Type::Heartbeat, Control { heartbeat, ..Control::default() }).await
    }
}

/// Sends the container's id, and then input, terminal sizes and heartbeats until the input or the connection ends.
async fn write(
    records: Records,
    id: &ContainerId,
    stdin_parts: &mut mpsc::Receiver<StdinPart>,
    is_terminal: bool,
) -> anyhow::Result<InputOutcome> {
    let mut resized = signal(SignalKind::window_change())?;
    let mut ticks = interval_at(Instant::now() + HEARTBEAT, HEARTBEAT);

    let kind = Some(attach_container_input::Type::ContainerId.into());
    let first = AttachContainerInput { r#type: kind, container_id: Some(id.clone()), process_io: None };
    let (mut is_connected, mut is_stdin_open) = (records.send(first).await, true);
    if is_terminal {
        is_connected = is_connected && records.size().await;
    }

    while is_connected {
        is_connected = tokio::select! {
            next = stdin_parts.recv(), if is_stdin_open => match next {
                Some(StdinPart::Bytes(bytes)) => records.data(bytes).await,
                Some(StdinPart::Detach) => return Ok(InputOutcome::Detached),
                Some(StdinPart::Failed(error)) => return Err(error).context("cannot read the standard input"),
                None if is_terminal => {
                    is_stdin_open = false;
                    records.data(Bytes::from_static(CTRL_D)).await
                }
                None => {
                    records.data(Bytes::new()).await;
                    return Ok(InputOutcome::Done);
                }
            },
            _ = resized.recv(), if is_terminal => records.size().await,
            _ = ticks.tick() => records.heartbeat().await,
        };
    }
    Ok(InputOutcome::Done)
}

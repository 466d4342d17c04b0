//! `/ui/terminal/{agent}/{container}/{id}`: a shell in the container of a task, whose screen the page's script
//! displays.
//!
//! A WebSocket carries frames of the screen in one direction and keys in the other. Where a proxy doesn't support
//! WebSockets, PUT starts the shell and streams its frames, one per line, and POST sends keys. The agent identifies the
//! shell by its id, and ends it with this connection.

use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use client::delegated::{RequestError, Server};
use futures_util::stream::unfold;
use futures_util::{SinkExt as _, StreamExt as _};
use http::StatusCode;
use http::header::{ACCEPT, HeaderName, HeaderValue};
use sdk::http::HttpRequest;
use sdk::streaming::StreamingResponse;
use serde::Deserialize;
use serde_json::{Value, json};
use serving::server::ConnectionHandle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};
use tokio_tungstenite::tungstenite::Message;
use wire::media::{self, ContentType, MESSAGE_CONTENT_TYPE};
use wire::query::encode;
use wire::recordio::{self, Decoder};
use wire::v1::agent::ProcessIo;

use crate::frame::{headers, plain_error};
use crate::screen::{Screen, Size};
use crate::session::PageRequest;
use crate::websocket::{WebSocket, WebSocketRequest};

/// Largest record from an agent in bytes. Those of Mesos have 4 KB.
const MAX_RECORD: usize = 1 << 20;
/// Minimum delay between frames, and maximum output read per frame, so that endless output can't starve other
/// users.
const FRAME_PAUSE: Duration = Duration::from_millis(25);
const MAX_FRAME_OUTPUT: usize = 128 << 10;
/// Limits on the input queued for the agent: messages, and bytes, since text may be pasted.
const MAX_WAITING_KEYS: usize = 1000;
const MAX_WAITING_TEXT: usize = 4 << 20;

/// Path parameters: agent, container of the task, and id of the shell.
type ShellPath = Path<(String, String, String)>;

/// A shell, with the connection to its agent.
struct Shell {
    master: Server,
    agent: String,
    /// Ids of the shell and of its parent container, as JSON.
    id: Value,
}

/// Keys for a shell, with the current size of its terminal.
struct Keys {
    size: Size,
    text: String,
}

/// Keys in the queue, with their share of [`MAX_WAITING_TEXT`].
type WaitingKeys = (Keys, OwnedSemaphorePermit);

impl Shell {
    fn new(request: &PageRequest, Path((agent, container, id)): ShellPath) -> Shell {
        let id = json!({"value": id, "parent": {"value": container}});
        Shell { master: request.master(), agent, id }
    }

    fn path(&self) -> String {
        format!("/agent/{}/api/v1", encode(&self.agent))
    }

    async fn start(&self, size: Size) -> Result<StreamingResponse, RequestError> {
        let call = json!({
            "type": "LAUNCH_NESTED_CONTAINER_SESSION",
            "launch_nested_container_session": {
                "container_id": self.id,
                "command": {
                    "shell": false,
                    "value": "sh",
                    "arguments": ["sh"],
                    "environment": {"variables": [{"name": "TERM", "value": "xterm"}]},
                },
                "container": {"type": "MESOS", "tty_info": {"window_size": window_size(size)}},
            },
        });
        let request = HttpRequest::post(self.path(), media::JSON, call.to_string().into());
        self.master.open(request.header(ACCEPT, media::PROTOBUF)).await
    }

    /// Sends keys and the size of the terminal.
    async fn write(&self, keys: &Keys) -> Result<(), RequestError> {
        let request = HttpRequest::post(self.path(), media::RECORDIO, input(&self.id, keys).into());
        self.master.send(request.header(MESSAGE_CONTENT_TYPE, media::JSON)).await.map(drop)
    }

    /// Sends keys one request after another. Keys that arrive during a request are sent together in the next one.
    async fn write_all(self: Arc<Shell>, mut waiting: mpsc::Receiver<WaitingKeys>) {
        while let Some((mut keys, mut permit)) = waiting.recv().await {
            while let Ok((later_keys, later_permit)) = waiting.try_recv() {
                keys = Keys { size: later_keys.size, text: keys.text + &later_keys.text };
                permit.merge(later_permit);
            }
            if let Err(why) = self.write(&keys).await {
                tracing::debug!(agent_id = self.agent, "failed to send terminal input: {}", why.text());
            }
        }
    }
}

/// The terminal of a shell: its screen is updated by the shell's output.
struct Terminal {
    screen: Screen,
    size: Size,
    keys: mpsc::Sender<WaitingKeys>,
    /// Remaining capacity of the input queue in bytes.
    room: Arc<Semaphore>,
    output: StreamingResponse,
    records: Decoder,
    browser: ConnectionHandle,
    /// Bytes since the last frame, and the earliest time of the next one.
    read: usize,
    next_frame: Instant,
    has_changed: bool,
    has_ended: bool,
}

impl Terminal {
    async fn start(shell: Shell, size: Size, browser: ConnectionHandle) -> Result<Terminal, RequestError> {
        let output = shell.start(size).await?;
        let (keys, waiting) = mpsc::channel(MAX_WAITING_KEYS);
        background::spawn(Arc::new(shell).write_all(waiting));
        Ok(Terminal {
            screen: Screen::new(size),
            size,
            keys,
            room: Arc::new(Semaphore::new(MAX_WAITING_TEXT)),
            output,
            records: Decoder::new(MAX_RECORD),
            browser,
            read: 0,
            next_frame: Instant::now(),
            has_changed: true,
            has_ended: false,
        })
    }

    /// Queues keys for sending; returns false if too many are waiting.
    fn send(&self, text: String) -> bool {
        let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
        let Ok(permit) = self.room.clone().try_acquire_many_owned(length) else { return false };
        self.keys.try_send((Keys { size: self.size, text }, permit)).is_ok()
    }

    fn resize(&mut self, columns: u16) {
        let size = Size { columns, ..self.size }.limited();
        if size != self.size {
            self.size = size;
            self.screen.resize(size);
            self.has_changed = true;
        }
    }

    /// Updates the screen with the received output.
    fn draw(&mut self) -> Result<(), BoxError> {
        while let Some(record) = self.records.next()? {
            let message: ProcessIo = media::decode_body(ContentType::Protobuf, &record)?;
            let answer = message.data.and_then(|data| data.data).map(|data| self.screen.write(&data));
            if let Some(answer) = answer.filter(|answer| !answer.is_empty()) {
                self.send(answer);
            }
            // Heartbeats of the agent cause a frame, too, since proxies close idle connections.
            self.has_changed = true;
        }
        Ok(())
    }

    /// The next frame as JSON; none at the end. Cancelling this future loses no output.
    async fn next(&mut self) -> Result<Option<String>, BoxError> {
        loop {
            self.draw()?;
            if self.has_ended && !self.has_changed {
                return Ok(None);
            }
            let is_reading = !self.has_ended && self.read < MAX_FRAME_OUTPUT;
            tokio::select! {
                () = sleep_until(self.next_frame), if self.has_changed => {
                    (self.has_changed, self.read) = (false, 0);
                    self.next_frame = Instant::now() + FRAME_PAUSE;
                    return Ok(Some(serde_json::to_string(&self.screen.frame())?));
                }
                piece = self.output.next(), if is_reading => match piece? {
                    Some(piece) => {
                        self.read += piece.len();
                        self.records.push(&piece);
                    }
                    None => self.has_ended = true,
                },
                () = self.browser.server_ends() => return Ok(None),
            }
        }
    }
}

/// A message from the page's script.
#[derive(Deserialize)]
struct Typed {
    keys: String,
    columns: u16,
}

/// Starts a shell, and opens a WebSocket for its frames and keys.
pub async fn connect(request: PageRequest, shell_path: ShellPath, upgrade: WebSocketRequest) -> Response {
    let shell = Shell::new(&request, shell_path);
    let size = size(&request);
    upgrade.accept(async move |mut socket| {
        let end = match Terminal::start(shell, size, request.connection).await {
            Ok(mut terminal) => {
                exchange(&mut socket, &mut terminal).await.map(|()| "The shell has exited.".to_owned())
            }
            Err(why) => Ok(format!("There is no shell. {}", why.text())),
        };
        match end {
            // This fails if the page was closed.
            Ok(end) => drop(socket.send(Message::text(json!({ "end": end }).to_string())).await),
            Err(error) => tracing::debug!(%error, "a terminal has lost its connection"),
        }
        let _ = socket.close(None).await;
    })
}

/// Passes frames to the browser and keys to the shell, until the shell exits or the socket closes.
async fn exchange(socket: &mut WebSocket, terminal: &mut Terminal) -> Result<(), BoxError> {
    loop {
        tokio::select! {
            frame = terminal.next() => match frame? {
                Some(frame) => socket.send(Message::text(frame)).await?,
                None => return Ok(()),
            },
            message = socket.next() => match message.transpose()? {
                Some(Message::Text(text)) => {
                    let typed: Typed = serde_json::from_str(&text)?;
                    terminal.resize(typed.columns);
                    if !terminal.send(typed.keys) {
                        let lost = json!({"problem": "Your input was dropped: the agent is not accepting it."});
                        socket.send(Message::text(lost.to_string())).await?;
                    }
                }
                Some(_) => {}
                None => return Ok(()),
            },
        }
    }
}

/// Starts a shell, and streams the frames of its screen.
pub async fn start(request: PageRequest, shell_path: ShellPath) -> Response {
    let terminal =
        Terminal::start(Shell::new(&request, shell_path), size(&request), request.connection.clone()).await;
    let terminal = match terminal {
        Ok(terminal) => terminal,
        Err(why) => return plain_error(&why),
    };
    let frames = unfold(terminal, |mut terminal| async move {
        let frame = terminal.next().await.transpose()?;
        Some((frame.map(|frame| frame + "\n"), terminal))
    });
    let mut response = (headers("application/x-ndjson"), Body::from_stream(frames)).into_response();
    // Otherwise nginx would buffer some kilobytes of frames.
    let unbuffered = HeaderName::from_static("x-accel-buffering");
    response.headers_mut().insert(unbuffered, HeaderValue::from_static("no"));
    response
}

/// Receives keys by POST.
pub async fn write(request: PageRequest, shell_path: ShellPath, text: String) -> Response {
    match Shell::new(&request, shell_path).write(&Keys { size: size(&request), text }).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(why) => plain_error(&why),
    }
}

/// The terminal size from the script, or the default one.
fn size(request: &PageRequest) -> Size {
    let number =
        |name, default: u16| request.parameter(name).and_then(|text| text.parse().ok()).unwrap_or(default);
    Size { rows: number("rows", 24), columns: number("columns", 80) }.limited()
}

fn window_size(size: Size) -> Value {
    json!({"rows": size.rows, "columns": size.columns})
}

/// Encodes keys and size as complete records of a streaming call. An empty text would end the input of a process
/// without a terminal.
fn input(id: &Value, keys: &Keys) -> Vec<u8> {
    let message = |message: Value| json!({"type": "PROCESS_IO", "process_io": message});
    let size = window_size(keys.size);
    let resize =
        json!({"type": "CONTROL", "control": {"type": "TTY_INFO", "tty_info": {"window_size": size}}});
    let mut records = vec![json!({"type": "CONTAINER_ID", "container_id": id}), message(resize)];
    if !keys.text.is_empty() {
        let data = json!({"type": "STDIN", "data": STANDARD.encode(&keys.text)});
        records.push(message(json!({"type": "DATA", "data": data})));
    }
    let record = |record: Value| {
        let call = json!({"type": "ATTACH_CONTAINER_INPUT", "attach_container_input": record});
        recordio::encode(call.to_string().as_bytes())
    };
    records.into_iter().map(record).collect::<Vec<Bytes>>().concat()
}

#[cfg(test)]
mod tests {
    use wire::v1::agent::Call;

    use super::*;

    /// Decodes the records like an agent.
    fn read(records: &[u8]) -> Vec<Call> {
        let mut decoder = Decoder::new(MAX_RECORD);
        decoder.push(records);
        let next = || decoder.next().unwrap();
        let read = |record: Bytes| media::decode_body(ContentType::Json, &record).unwrap();
        std::iter::from_fn(next).map(read).collect()
    }

    #[test]
    fn terminal_input_becomes_a_valid_agent_call() {
        let id = json!({"value": "shell", "parent": {"value": "c1"}});
        let keys = |text: &str| Keys { size: Size { rows: 24, columns: 100 }, text: text.to_owned() };
        let calls = read(&input(&id, &keys("é\r")));
        let parts: Vec<_> = calls.into_iter().map(|call| call.attach_container_input.unwrap()).collect();
        let id_of_call = parts[0].container_id.clone().unwrap();
        assert_eq!((id_of_call.value.as_str(), id_of_call.parent.unwrap().value.as_str()), ("shell", "c1"));
        let messages: Vec<ProcessIo> = parts.into_iter().filter_map(|part| part.process_io).collect();
        let resized = messages[0].control.unwrap().tty_info.unwrap().window_size.unwrap();
        assert_eq!((resized.rows, resized.columns), (24, 100));
        assert_eq!(messages[1].data.clone().unwrap().data.unwrap(), "é\r".as_bytes());
        assert_eq!(read(&input(&id, &keys(""))).len(), 2);
    }
}

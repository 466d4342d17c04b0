//! Simulated agents that need hardly any processor time: several share a connection, and all their messages are encoded
//! as HTTP/2 beforehand.
//!
//! The flow-control windows of a stream (64 KB) and of the master's connection are larger than everything that the
//! agents send and receive, so flow control is ignored here.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, Notify, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use wire::link::{FromAgent, FromMaster, from_agent, from_master};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Types of HTTP/2 frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// Flag END_STREAM; on SETTINGS and PING: ACK.
const END_STREAM: u8 = 1;
/// Flag END_HEADERS.
const END_HEADERS: u8 = 4;
/// The stream of the request that checks whether a connection works.
const CHECK_STREAM: u32 = 1;
/// The stream of a connection's first agent.
const FIRST_STREAM: u32 = 3;
/// Maximum number of bytes in a frame, and on their way.
const MAX_FRAME_BYTES: usize = 16 << 10;
const WINDOW: usize = 65_535;
/// Number of connections that are opened at a time.
const MAX_CONNECTING: usize = 64;
/// Number of connections whose agents may wait for an answer at a time. More would not be faster, but some agents would
/// exceed the time that the master gives them for their first message.
const MAX_REGISTERING: usize = 256;
/// Timeout without any progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Connections of simulated agents, each agent with its own stream. They are closed when this is dropped.
pub struct AgentConnections {
    connections: usize,
    agents: usize,
    /// Whether the agents may send their first message.
    may_register: watch::Sender<bool>,
    /// One result for each open connection, then one for each agent that the master has registered.
    progress: mpsc::Receiver<Result<()>>,
    _tasks: JoinSet<()>,
}

/// The messages of a connection's agents, encoded beforehand.
pub struct EncodedMessages {
    bytes: Vec<u8>,
    agents: usize,
    /// Number of the first agent.
    first: usize,
}

/// Builds the response of an agent, by its number, to a request for its history.
pub type HistoryOf = fn(usize) -> from_agent::Body;

/// Data that all connections share.
#[derive(Clone)]
struct Shared {
    port: u16,
    history: HistoryOf,
    connecting: Arc<Semaphore>,
    registering: Arc<Semaphore>,
    may_register: watch::Receiver<bool>,
    progress: mpsc::Sender<Result<()>>,
}

impl EncodedMessages {
    /// Encodes the first messages of agents that share a connection. `first` is the number of the first agent.
    pub fn encode(first: usize, messages: Vec<from_agent::Body>) -> Result<EncodedMessages> {
        let (mut bytes, agents) = (Vec::new(), messages.len());
        let head = [field(":method", "POST"), field(":path", "/tepui.link.v1.AgentLink/Attach")].concat();
        let head =
            [head, common_fields(), field("content-type", "application/grpc"), field("te", "trailers")];
        let head = head.concat();
        for (body, stream) in messages.into_iter().zip((FIRST_STREAM..).step_by(2)) {
            bytes.extend(frame(HEADERS, END_HEADERS, stream, &head));
            bytes.extend(data_frames(stream, body)?);
        }
        ensure!(bytes.len() <= WINDOW, "the messages of a connection's agents are larger than its window");
        Ok(EncodedMessages { bytes, agents, first })
    }

    /// Size of the encoded messages.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }
}

impl AgentConnections {
    /// Opens a connection for each of these. The agents send nothing yet.
    pub async fn connect(
        port: u16,
        messages: Vec<EncodedMessages>,
        history: HistoryOf,
    ) -> Result<AgentConnections> {
        let (connections, agents) = (messages.len(), messages.iter().map(|messages| messages.agents).sum());
        let (progress_sender, progress) = mpsc::channel(agents);
        let (may_register, may_register_receiver) = watch::channel(false);
        let [connecting, registering] =
            [MAX_CONNECTING, MAX_REGISTERING].map(|room| Arc::new(Semaphore::new(room)));
        let shared = Shared {
            port,
            history,
            connecting,
            registering,
            may_register: may_register_receiver,
            progress: progress_sender,
        };

        let mut tasks = JoinSet::new();
        for messages in messages {
            let shared = shared.clone();
            tasks.spawn(async move {
                let Err(ended) = run_connection(messages, &shared).await;
                // At the end of the benchmark there is no receiver any more.
                let _ = shared.progress.send(Err(ended)).await;
            });
        }

        let mut connections = AgentConnections { connections, agents, may_register, progress, _tasks: tasks };
        connections.wait_for_agents(connections.connections).await.context("connecting agents")?;
        Ok(connections)
    }

    /// Lets all agents send their first message, and waits until the master has registered all of them.
    pub async fn register(&mut self) -> Result<()> {
        self.may_register.send_replace(true);
        self.wait_for_agents(self.agents).await.context("waiting for the master to take all agents")
    }

    async fn wait_for_agents(&mut self, count: usize) -> Result<()> {
        for registered in 0..count {
            let progress = tokio::time::timeout(PROGRESS_TIMEOUT, self.progress.recv()).await;
            let progress = progress.with_context(|| {
                format!("no progress for {PROGRESS_TIMEOUT:?} after {registered} of {count}")
            })?;
            progress.context("no connection is left")??;
        }
        Ok(())
    }
}

/// Runs one connection until it breaks.
async fn run_connection(messages: EncodedMessages, shared: &Shared) -> Result<Infallible> {
    let permit = shared.connecting.acquire().await?;
    let socket = TcpStream::connect(("127.0.0.1", shared.port)).await?;
    socket.set_nodelay(true)?;
    let (read, mut write) = socket.into_split();
    write.write_all(&opening()).await?;
    let write = Mutex::new(write);
    let mut end = ClientEnd { read: BufReader::with_capacity(2048, read), write: &write };
    while end.next().await?.ends_stream(CHECK_STREAM).is_none() {}
    drop(permit);
    shared.progress.send(Ok(())).await?;
    let all_registered = Notify::new();
    let register = async {
        shared.may_register.clone().wait_for(|may| *may).await?;
        let _permit = shared.registering.acquire().await?;
        write.lock().await.write_all(&messages.bytes).await?;
        all_registered.notified().await;
        anyhow::Ok(())
    };
    let ((), ended) = tokio::try_join!(register, receive_messages(end, &messages, &all_registered, shared))?;
    Ok(ended)
}

/// Receives the master's messages to the agents of a connection, and sends a notification when all agents are
/// registered.
async fn receive_messages(
    mut end: ClientEnd<'_>,
    messages: &EncodedMessages,
    all_registered: &Notify,
    shared: &Shared,
) -> Result<Infallible> {
    let mut registered = 0;
    loop {
        let frame = end.next().await?;
        if let Some(stream) = frame.ends_stream(frame.stream).filter(|stream| *stream != 0) {
            bail!("the master ended the link on stream {stream}");
        }

        let mut rest = if frame.kind == DATA { &frame.payload[..] } else { &[] };
        while !rest.is_empty() {
            match next_message(&mut rest)?.body {
                Some(from_master::Body::Registered(_)) => {
                    shared.progress.send(Ok(())).await?;
                    registered += 1;
                    if registered == messages.agents {
                        all_registered.notify_one();
                    }
                }
                Some(from_master::Body::TellHistory(_)) => {
                    let number = messages.first + usize::try_from((frame.stream - FIRST_STREAM) / 2)?;
                    end.send(&data_frames(frame.stream, (shared.history)(number))?).await?;
                }
                Some(from_master::Body::Refused(refused)) => {
                    bail!("an agent is refused: {}", refused.message)
                }
                _ => {}
            }
        }
    }
}

/// Decodes the next message of a frame. The master's messages are short, so they are never split.
fn next_message(payload: &mut &[u8]) -> Result<FromMaster> {
    let (head, rest) = payload.split_at_checked(5).context("a message of gRPC without a head")?;
    let length = usize::try_from(u32::from_be_bytes([head[1], head[2], head[3], head[4]]))?;
    let (message, rest) = rest.split_at_checked(length).context("a message is not whole")?;
    *payload = rest;
    Ok(FromMaster::decode(message)?)
}

/// Encodes a message of an agent.
fn data_frames(stream: u32, body: from_agent::Body) -> Result<Vec<u8>> {
    let message = FromAgent { body: Some(body) }.encode_to_vec();
    let message = [&[0], &u32::try_from(message.len())?.to_be_bytes()[..], &message].concat();
    ensure!(message.len() <= WINDOW, "an agent's message is larger than the window of its stream");
    Ok(message.chunks(MAX_FRAME_BYTES).flat_map(|part| frame(DATA, 0, stream, part)).collect())
}

/// The client's end of a connection.
struct ClientEnd<'a> {
    read: BufReader<OwnedReadHalf>,
    write: &'a Mutex<OwnedWriteHalf>,
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl Frame {
    /// The stream's id, if this frame ended it.
    fn ends_stream(&self, stream: u32) -> Option<u32> {
        let ends = match self.kind {
            DATA | HEADERS => self.flags & END_STREAM == END_STREAM,
            RESET => true,
            _ => false,
        };
        (ends && self.stream == stream).then_some(stream)
    }
}

impl ClientEnd<'_> {
    /// Reads the next frame. Settings and pings are answered on the way.
    async fn next(&mut self) -> Result<Frame> {
        let mut head = [0; 9];
        self.read.read_exact(&mut head).await.context("the master closed the connection")?;
        let [a, b, c, kind, flags, rest @ ..] = head;
        let mut payload = vec![0; usize::try_from(u32::from_be_bytes([0, a, b, c]))?];
        self.read.read_exact(&mut payload).await?;
        let stream = u32::from_be_bytes(rest) & 0x7fff_ffff;
        match (kind, flags & END_STREAM) {
            (SETTINGS, 0) => self.send(&frame(SETTINGS, END_STREAM, 0, &[])).await?,
            (PING, 0) => self.send(&frame(PING, END_STREAM, 0, &payload)).await?,
            (GOAWAY, _) => bail!("the master ends the connection: {}", String::from_utf8_lossy(&payload)),
            _ => {}
        }
        Ok(Frame { kind, flags, stream, payload })
    }

    async fn send(&self, bytes: &[u8]) -> Result<()> {
        Ok(self.write.lock().await.write_all(bytes).await?)
    }
}

/// The first bytes of a connection: the preface, and a request whose response shows that the connection works.
fn opening() -> Vec<u8> {
    let head = [field(":method", "GET"), field(":path", "/health"), common_fields()].concat();
    [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frame(HEADERS, END_HEADERS | END_STREAM, CHECK_STREAM, &head)]
        .concat()
}

fn common_fields() -> Vec<u8> {
    [field(":scheme", "http"), field(":authority", "127.0.0.1")].concat()
}

/// Encodes a frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes a header field for HPACK as a literal, without compression. Names and values are shorter than 127 bytes.
fn field(name: &str, value: &str) -> Vec<u8> {
    let length = |text: &str| u8::try_from(text.len()).unwrap_or(u8::MAX);
    [&[0, length(name)], name.as_bytes(), &[length(value)], value.as_bytes()].concat()
}

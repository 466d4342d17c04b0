//! An app that follows a script, in HTTP/1.1 or HTTP/2. It writes frames itself, because no library sends GOAWAY for a
//! stream that it has seen.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Mutex;

use locking::lock;

use super::*;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INTERNAL_ERROR: u32 = 2;
const REFUSED_STREAM: u32 = 7;
/// Number of additional headers of [`Step::ManyHeaders`], which have 100 bytes each.
pub(super) const MANY: usize = 500;

/// What the app does with a request. It first reads and processes the whole request, unless the step says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Answer,
    ManyHeaders,
    /// Answers, and announces the end of the connection without closing it.
    AnswerAndLeave,
    /// Begins a response that never ends.
    Hold,
    /// Answers 202 before it reads the body.
    Accept,
    /// Answers 413, and never reads the body.
    Reject,
    Close,
    /// Resets the stream, or with HTTP/1.1 closes the connection.
    Reset,
    Garbage,
    Silent,
    /// Only HTTP/2: answers 202 with a length before it reads the body, and ends the stream afterwards.
    AcceptOpen,
    /// Only HTTP/2: reads the request, and refuses the stream without processing it.
    Refuse,
    /// Only HTTP/2: reads the request, and sends GOAWAY with an earlier stream.
    GoAway,
    /// Only HTTP/2: sends GOAWAY with an earlier stream, before it reads the body.
    GoAwayEarly,
    /// Only HTTP/2: sends GOAWAY that includes the stream, and closes the connection.
    GoAwayAndClose,
    /// Only HTTP/2: answers, sends GOAWAY, and ignores all later streams.
    AnswerLast,
    /// Only HTTP/2: lowers the limit to one stream, and holds the response.
    HoldAndShrink,
}

pub(super) struct Backend {
    /// One step for each request. The last is repeated.
    script: Mutex<VecDeque<Step>>,
    max_streams: u32,
    bodies: Mutex<Vec<Vec<u8>>>,
    connections: AtomicUsize,
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

struct OpenStream {
    step: Step,
    body: Vec<u8>,
}

impl Backend {
    pub(super) fn new(script: &[Step], max_streams: u32) -> Arc<Backend> {
        Arc::new(Backend {
            script: Mutex::new(script.iter().copied().collect()),
            max_streams,
            bodies: Mutex::default(),
            connections: AtomicUsize::new(0),
        })
    }

    pub(super) async fn start(self: &Arc<Self>, is_http2: bool) -> SocketAddr {
        let backend = self.clone();
        start_raw_server(move |_, stream| {
            backend.connections.fetch_add(1, Ordering::Relaxed);
            stream.set_nodelay(true).unwrap();
            let backend = backend.clone();
            tokio::spawn(async move {
                if is_http2 { backend.serve_http2(stream).await } else { backend.serve_http1(stream).await }
            });
            std::future::ready(())
        })
        .await
    }

    /// The bodies of the requests that it has processed.
    pub(super) fn processed(&self) -> Vec<Vec<u8>> {
        lock(&self.bodies).clone()
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    fn next_step(&self) -> Step {
        let mut script = lock(&self.script);
        if script.len() > 1 { script.pop_front().unwrap() } else { script[0] }
    }

    fn process(&self, body: Vec<u8>) {
        lock(&self.bodies).push(body);
    }

    async fn serve_http1(&self, mut socket: TcpStream) -> io::Result<()> {
        loop {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(socket.read_u8().await?);
            }
            let head = String::from_utf8(head).unwrap().to_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            let step = self.next_step();
            if step == Step::Reject {
                socket.write_all(b"HTTP/1.1 413 X\r\nContent-Length: 0\r\n\r\n").await?;
                return std::future::pending().await;
            }
            if step == Step::Accept {
                socket.write_all(b"HTTP/1.1 202 X\r\nContent-Length: 2\r\n\r\nok").await?;
            }
            socket.read_exact(&mut body).await?;
            self.process(body);
            let ok = |headers: &str| format!("HTTP/1.1 200 OK\r\n{headers}Content-Length: 2\r\n\r\nok");
            let response = match step {
                Step::Answer => ok(""),
                Step::ManyHeaders => ok(&format!("X-Many: {}\r\n", "a".repeat(100)).repeat(MANY)),
                Step::AnswerAndLeave => ok("Connection: close\r\n"),
                Step::Hold => "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok".to_owned(),
                Step::Garbage => "garbage\r\n\r\n".to_owned(),
                Step::Accept => continue,
                Step::Silent => return std::future::pending().await,
                Step::Close | Step::Reset => return Ok(()),
                _ => unreachable!("HTTP/1.1 has no {step:?}"),
            };
            socket.write_all(response.as_bytes()).await?;
            if step == Step::AnswerAndLeave {
                return std::future::pending().await;
            }
        }
    }

    async fn serve_http2(&self, mut socket: TcpStream) -> io::Result<()> {
        socket.read_exact(&mut [0; 24]).await?;
        limit_streams(&mut socket, self.max_streams).await?;
        let mut streams = HashMap::new();
        loop {
            let Frame { kind, flags, stream, payload } = read_frame(&mut socket).await?;
            match kind {
                SETTINGS if flags & ACK == 0 => write_frame(&mut socket, SETTINGS, ACK, 0, &[]).await?,
                // Trailers come on a known stream.
                HEADERS if !streams.contains_key(&stream) => {
                    let step = self.next_step();
                    streams.insert(stream, OpenStream { step, body: Vec::new() });
                    match step {
                        Step::Accept => respond(&mut socket, stream, "202", END_STREAM).await?,
                        Step::AcceptOpen => {
                            // HPACK for the status 202, and a `Content-Length` of 2.
                            let block = b"\x08\x03202\x0f\x0d\x012";
                            write_frame(&mut socket, HEADERS, END_HEADERS, stream, block).await?;
                            write_frame(&mut socket, DATA, 0, stream, b"ok").await?;
                        }
                        Step::Reject => respond(&mut socket, stream, "413", END_STREAM).await?,
                        Step::GoAwayEarly => return leave(socket, stream.saturating_sub(2)).await,
                        _ => {}
                    }
                }
                DATA if !payload.is_empty() && streams[&stream].step != Step::Reject => {
                    let increment = (payload.len() as u32).to_be_bytes();
                    write_frame(&mut socket, WINDOW_UPDATE, 0, 0, &increment).await?;
                    write_frame(&mut socket, WINDOW_UPDATE, 0, stream, &increment).await?;
                    streams.get_mut(&stream).unwrap().body.extend_from_slice(&payload);
                }
                _ => {}
            }
            if !matches!(kind, DATA | HEADERS) || flags & END_STREAM == 0 {
                continue;
            }
            let OpenStream { step, body } = streams.remove(&stream).unwrap();
            if !matches!(step, Step::Refuse | Step::GoAway | Step::Reject) {
                self.process(body);
            }
            match step {
                Step::GoAway => return leave(socket, stream.saturating_sub(2)).await,
                Step::GoAwayAndClose => return go_away(&mut socket, stream).await,
                Step::AnswerLast => {
                    respond(&mut socket, stream, "200", END_STREAM).await?;
                    return leave(socket, stream).await;
                }
                Step::Close => return Ok(()),
                _ => end_stream(&mut socket, stream, step).await?,
            }
        }
    }
}

/// Does the steps that keep the connection open.
async fn end_stream(socket: &mut TcpStream, stream: u32, step: Step) -> io::Result<()> {
    match step {
        Step::Answer => respond(socket, stream, "200", END_STREAM).await,
        Step::AnswerAndLeave => {
            go_away(socket, stream).await?;
            respond(socket, stream, "200", END_STREAM).await
        }
        Step::ManyHeaders => {
            // The first header enters HPACK's table, and the others refer to it.
            let block = [&b"\x88\x40\x06x-many\x64"[..], &[b'a'; 100][..], &[0xbe; MANY - 1][..]].concat();
            write_frame(socket, HEADERS, END_HEADERS | END_STREAM, stream, &block).await
        }
        Step::AcceptOpen => write_frame(socket, DATA, END_STREAM, stream, &[]).await,
        Step::Hold => respond(socket, stream, "200", 0).await,
        Step::HoldAndShrink => {
            limit_streams(socket, 1).await?;
            respond(socket, stream, "200", 0).await
        }
        Step::Reset => write_frame(socket, RST_STREAM, 0, stream, &INTERNAL_ERROR.to_be_bytes()).await,
        Step::Refuse => write_frame(socket, RST_STREAM, 0, stream, &REFUSED_STREAM.to_be_bytes()).await,
        // HPACK has no index 0.
        Step::Garbage => write_frame(socket, HEADERS, END_HEADERS, stream, &[0x80]).await,
        _ => Ok(()),
    }
}

/// Sends a status, and the body "ok" with these flags.
async fn respond(socket: &mut TcpStream, stream: u32, status: &str, flags: u8) -> io::Result<()> {
    let block = [&[0x08, 3][..], status.as_bytes()].concat();
    write_frame(socket, HEADERS, END_HEADERS, stream, &block).await?;
    write_frame(socket, DATA, flags, stream, b"ok").await
}

async fn limit_streams(socket: &mut TcpStream, limit: u32) -> io::Result<()> {
    let setting = [&[0, 3][..], &limit.to_be_bytes()[..]].concat();
    write_frame(socket, SETTINGS, 0, 0, &setting).await
}

async fn go_away(socket: &mut TcpStream, last_stream: u32) -> io::Result<()> {
    write_frame(socket, GOAWAY, 0, 0, &[last_stream.to_be_bytes(), [0; 4]].concat()).await
}

/// Sends GOAWAY, and ignores all further frames.
async fn leave(mut socket: TcpStream, last_stream: u32) -> io::Result<()> {
    go_away(&mut socket, last_stream).await?;
    socket.read_to_end(&mut Vec::new()).await.map(drop)
}

async fn read_frame(socket: &mut TcpStream) -> io::Result<Frame> {
    let [high, middle, low, kind] = socket.read_u32().await?.to_be_bytes();
    let flags = socket.read_u8().await?;
    let stream = socket.read_u32().await?;
    let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
    socket.read_exact(&mut payload).await?;
    Ok(Frame { kind, flags, stream, payload })
}

async fn write_frame(
    socket: &mut TcpStream,
    kind: u8,
    flags: u8,
    stream: u32,
    payload: &[u8],
) -> io::Result<()> {
    let length = (payload.len() as u32).to_be_bytes();
    let frame = [&length[1..], &[kind, flags][..], &stream.to_be_bytes()[..], payload].concat();
    socket.write_all(&frame).await
}

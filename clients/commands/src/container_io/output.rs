//! Reads a container's output, sent as Mesos' ProcessIO messages.

use std::time::Duration;

use anyhow::Context as _;
use hyper::body::Bytes;
use sdk::streaming::StreamingResponse;
use wire::media::{self, ContentType};
use wire::recordio::Decoder;
use wire::v1::agent::ProcessIo;
use wire::v1::agent::process_io::data;

/// Size limit of a record. Mesos sends 4 KB.
const MAX_RECORD: usize = 1 << 20;
/// The connection counts as broken after this many missing heartbeats.
const MAX_MISSED_HEARTBEATS: u32 = 3;

/// A part of output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// Whether it is standard error.
    pub is_error: bool,
    pub data: Bytes,
}

/// Reads the output of a container. Dropping it closes the connection.
#[derive(Debug)]
pub struct OutputReader {
    /// The agent's address for messages. The response may come through the master.
    agent: String,
    response: StreamingResponse,
    records: Decoder,
    /// Time limit for the next message, once the agent has announced its heartbeat interval.
    message_timeout: Option<Duration>,
    offsets: Option<[u64; 2]>,
}

impl OutputReader {
    pub(super) fn new(agent: String, response: StreamingResponse) -> OutputReader {
        let offsets =
            response.headers.get(media::OUTPUT_OFFSETS).and_then(|text| offsets(text.to_str().ok()?));
        OutputReader { agent, response, records: Decoder::new(MAX_RECORD), message_timeout: None, offsets }
    }

    /// Offsets in the task's files `stdout` and `stderr` at which the output continues. Agents of Mesos don't report
    /// them.
    pub fn offsets(&self) -> Option<[u64; 2]> {
        self.offsets
    }

    /// The next part of the output; none at the end.
    pub async fn next(&mut self) -> anyhow::Result<Option<Output>> {
        loop {
            while let Some(record) = self.records.next()? {
                let message: ProcessIo = media::decode_body(ContentType::Protobuf, &record)?;
                if let Some(output) = self.take(message) {
                    return Ok(Some(output));
                }
            }
            let message_timeout = self.message_timeout.unwrap_or(Duration::MAX);
            let piece = tokio::time::timeout(message_timeout, self.response.next()).await;
            let piece = piece.with_context(|| format!("agent {} stopped responding", self.agent))?;
            // A server that aborts a stream can't give its reason, and the transport's error explains nothing.
            let piece = piece.inspect_err(|error| tracing::debug!(?error, "the output stream broke")).ok();
            // At the end of the stream, an incomplete record is an error.
            let Some(piece) = piece.ok_or(super::ConnectionLost)? else {
                let records = std::mem::replace(&mut self.records, Decoder::new(MAX_RECORD));
                return records.finish().map(|()| None).with_context(|| format!("agent {}", self.agent));
            };
            self.records.push(&piece);
        }
    }

    /// Updates the heartbeat timeout and the offsets from a message, and returns its output, if it has any.
    fn take(&mut self, message: ProcessIo) -> Option<Output> {
        let interval = message.control.and_then(|control| control.heartbeat?.interval);
        if let Some(interval) = interval.and_then(|interval| u64::try_from(interval.nanoseconds).ok()) {
            self.message_timeout = Duration::from_nanos(interval).checked_mul(MAX_MISSED_HEARTBEATS);
        }
        let data = message.data?;
        let is_error = data.r#type() == data::Type::Stderr;
        let data = data.data.unwrap_or_default();
        // Index 0 is standard output, index 1 standard error.
        if let Some(offsets) = &mut self.offsets {
            offsets[usize::from(is_error)] += data.len() as u64;
        }
        Some(Output { is_error, data })
    }
}

/// Parses the offsets header: those of `stdout` and `stderr`, separated by a space.
fn offsets(text: &str) -> Option<[u64; 2]> {
    let (stdout, stderr) = text.split_once(' ')?;
    Some([stdout.parse().ok()?, stderr.parse().ok()?])
}

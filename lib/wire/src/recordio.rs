//! RecordIO codec: a stream of `<decimal length>\n<record>`, without I/O.
//!
//! Streams of the v1 API have this format. Chunk boundaries of the transport have no meaning.

use bytes::{Buf as _, Bytes, BytesMut};

/// Digits of the largest 64-bit length.
const MAX_DIGITS: usize = 20;

/// Encodes `record` with its length prefix.
pub fn encode(record: &[u8]) -> Bytes {
    [itoa::Buffer::new().format(record.len()).as_bytes(), b"\n", record].concat().into()
}

/// Error of decoding a RecordIO stream. The rest of the stream can't be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The length is not a decimal number.
    #[error("Failed to decode a record: its length has the byte {0:#04x}")]
    NotDecimal(
        /// The first byte that is not a digit.
        u8,
    ),
    /// The length line is empty.
    #[error("Failed to decode a record: its length is empty")]
    Empty,
    /// The length has more digits than any 64-bit number.
    #[error("Failed to decode a record: its length has more than {MAX_DIGITS} digits")]
    Overlong,
    /// The record is longer than the decoder's limit.
    #[error("Failed to decode a record: it is longer than {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// The stream ended in the middle of a record.
    #[error("Failed to decode a record: the stream ended within it")]
    Truncated,
}

/// Splits a stream into records as its chunks arrive.
///
/// It buffers what was pushed and not yet taken out. Take out all records after each [`Decoder::push`], so that it never
/// holds more than one record and one chunk.
#[derive(Debug)]
pub struct Decoder {
    limit: usize,
    buffer: BytesMut,
    /// Length of the record that is being received.
    expected: Option<usize>,
    failed: Option<RecordError>,
}

impl Decoder {
    /// A decoder that refuses records longer than `max_record` bytes.
    pub fn new(max_record: usize) -> Self {
        Decoder { limit: max_record, buffer: BytesMut::new(), expected: None, failed: None }
    }

    /// Adds the next chunk of the stream.
    pub fn push(&mut self, chunk: &[u8]) {
        if self.failed.is_none() {
            self.buffer.extend_from_slice(chunk);
        }
    }

    /// The next complete record; none if more data is needed.
    ///
    /// # Errors
    /// See [`RecordError`]; each later call returns the same error.
    #[expect(clippy::should_implement_trait, reason = "no iterator: None means that more is needed")]
    pub fn next(&mut self) -> Result<Option<Bytes>, RecordError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        self.step().inspect_err(|error| {
            self.failed = Some(*error);
            self.buffer = BytesMut::new();
        })
    }

    /// Checks that the stream ended after a whole record. Call it at the end of the stream.
    ///
    /// # Errors
    /// [`RecordError::Truncated`] when the stream ended within a record, or the error of an earlier call.
    pub fn finish(self) -> Result<(), RecordError> {
        match self.failed {
            Some(error) => Err(error),
            None if self.expected.is_some() || !self.buffer.is_empty() => Err(RecordError::Truncated),
            None => Ok(()),
        }
    }

    fn step(&mut self) -> Result<Option<Bytes>, RecordError> {
        if self.expected.is_none() {
            self.expected = self.length()?;
        }
        match self.expected {
            Some(length) if self.buffer.len() >= length => {
                self.expected = None;
                Ok(Some(self.buffer.split_to(length).freeze()))
            }
            _ => Ok(None),
        }
    }

    /// Consumes the length line of the next record; `None` while that line is incomplete.
    fn length(&mut self) -> Result<Option<usize>, RecordError> {
        let digits = self.buffer.iter().take_while(|byte| byte.is_ascii_digit()).take(MAX_DIGITS + 1).count();
        if digits > MAX_DIGITS {
            return Err(RecordError::Overlong);
        }
        match self.buffer.get(digits) {
            None => return Ok(None),
            Some(b'\n') if digits == 0 => return Err(RecordError::Empty),
            Some(b'\n') => {}
            Some(other) => return Err(RecordError::NotDecimal(*other)),
        }
        let text = String::from_utf8_lossy(&self.buffer[..digits]).into_owned();
        self.buffer.advance(digits + 1);
        // A length beyond `usize` exceeds the limit in any case.
        let length = text.parse().unwrap_or(usize::MAX);
        if length > self.limit {
            return Err(RecordError::TooLarge { limit: self.limit });
        }
        Ok(Some(length))
    }
}

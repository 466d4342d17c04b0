//! Streams that arrive in pieces (RecordIO, the keeper's protocol), and files that the runtime keeps on disk.

use runtime::protocol::{Command, Report};
use runtime::{ContainerOutcome, ContainerSpec, protocol};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::recordio::{self, RecordError};

use super::choice;

const MAX_RECORD: usize = 1 << 10;

/// The records don't depend on how the stream is split, and encoding them gives the same stream.
pub(crate) fn recordio(data: &[u8]) {
    let Some((size, stream)) = choice(data) else { return };
    let (whole, end) = records(stream, stream.len().max(1));
    assert_eq!(records(stream, size.max(1)), (whole.clone(), end), "in pieces of {size}");
    assert!(whole.iter().all(|record| record.len() <= MAX_RECORD));
    let written: Vec<u8> = whole.iter().flat_map(|record| recordio::encode(record)).collect();
    assert_eq!(records(&written, 7), (whole, Ok(())));
}

/// All records, and the result at the end of the stream.
fn records(stream: &[u8], piece: usize) -> (Vec<Vec<u8>>, Result<(), RecordError>) {
    let mut decoder = recordio::Decoder::new(MAX_RECORD);
    let mut found = Vec::new();
    for piece in stream.chunks(piece) {
        decoder.push(piece);
        loop {
            match decoder.next() {
                Ok(Some(record)) => found.push(record.to_vec()),
                Ok(None) => break,
                Err(error) => return (found, Err(error)),
            }
        }
    }
    (found, decoder.finish())
}

/// Messages between agent and keeper, in both directions.
pub(crate) fn keeper(data: &[u8]) {
    let Some((first, stream)) = choice(data) else { return };
    let piece = first / 2 + 1;
    if first % 2 == 0 {
        assert_frames_round_trip::<Command>(stream, piece);
    } else {
        assert_frames_round_trip::<Report>(stream, piece);
    }
}

fn assert_frames_round_trip<M: DeserializeOwned + Serialize + PartialEq + std::fmt::Debug>(
    stream: &[u8],
    piece: usize,
) {
    let whole = frames::<M>(stream, stream.len().max(1));
    assert_eq!(frames::<M>(stream, piece), whole, "in pieces of {piece}");
    for message in &whole {
        // A message may grow when it is encoded, since default values are written.
        let Ok(frame) = protocol::encode(message) else { continue };
        assert_eq!(frames::<M>(&frame, 5).first(), Some(message));
    }
}

fn frames<M: DeserializeOwned>(stream: &[u8], piece: usize) -> Vec<M> {
    let mut decoder = protocol::Decoder::default();
    let mut found = Vec::new();
    for piece in stream.chunks(piece) {
        decoder.feed(piece);
        loop {
            match decoder.next() {
                Ok(Some(message)) => found.push(message),
                Ok(None) => break,
                Err(_) => return found,
            }
        }
    }
    found
}

/// The description of a container that the keeper receives.
pub(crate) fn spec(data: &[u8]) {
    assert_json_round_trip::<ContainerSpec>(data);
}

/// The record of a container's exit that a restarted agent reads.
pub(crate) fn outcome(data: &[u8]) {
    assert_json_round_trip::<ContainerOutcome>(data);
}

fn assert_json_round_trip<T: DeserializeOwned + Serialize>(text: &[u8]) {
    let Ok(value) = serde_json::from_slice::<T>(text) else { return };
    let printed = serde_json::to_vec(&value).expect("it can be written");
    let again: T = serde_json::from_slice(&printed).expect("what is written can be read");
    assert_eq!(serde_json::to_vec(&again).expect("it can be written"), printed);
}

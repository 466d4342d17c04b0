//! Encoding of checkpoints: protobuf messages with a length prefix, as in Mesos.
//!
//! A file that is replaced as a whole holds one record. `task.updates` is appended to: after a crash its last record
//! may be incomplete, and is cut off then.

use bytes::Bytes;
use prost::Message;
use wire::v1;

/// Longest record that is read, in bytes.
pub(super) const MAX_RECORD: usize = 64 << 20;

/// One entry of `task.updates`. Append-only: fields are added, never changed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct UpdateRecord {
    /// A status update to deliver.
    #[prost(message, optional, tag = "1")]
    pub(super) update: Option<v1::TaskStatus>,
    /// The uuid of an update that was acknowledged.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) acknowledged: Option<Bytes>,
    /// A launch of the task, to which the following entries belong. Command tasks have none.
    #[prost(message, optional, tag = "3")]
    pub(super) launch: Option<LaunchRecord>,
}

/// One launch of a task by an executor that can have several.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LaunchRecord {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    /// The launches of its group, its own included.
    #[prost(message, repeated, tag = "2")]
    pub(super) group: Vec<GroupMember>,
    /// Uuids of earlier updates that were removed from the file.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) earlier: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct GroupMember {
    #[prost(string, tag = "1")]
    pub(super) task: String,
    #[prost(string, tag = "2")]
    pub(super) launch: String,
}

/// Distinguishes a Mesos agent's info from one of tepui: only Mesos sets this field.
#[derive(Clone, PartialEq, Message)]
pub(super) struct MesosAgent {
    /// `SlaveInfo.checkpoint`, which the v1 API doesn't have.
    #[prost(bool, optional, tag = "7")]
    pub(super) checkpoint: Option<bool>,
}

/// The record of one message: its length in four bytes, little-endian, and the message.
pub(super) fn frame(message: &impl Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    // Larger messages never arrive: the link to the master refuses them.
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let mut frame = length.to_le_bytes().to_vec();
    frame.extend_from_slice(&body);
    frame
}

/// Content of a file of records.
#[derive(Debug, PartialEq)]
pub(super) struct Records<M> {
    /// The messages, in order.
    pub(super) messages: Vec<M>,
    /// Length of all complete records in bytes. A crash may have left an incomplete one after them.
    pub(super) complete_length: usize,
}

/// Reads records up to the first incomplete one.
///
/// # Errors
/// A damaged record is followed by others, which no crash explains.
pub(super) fn read<M: Message + Default>(bytes: &[u8]) -> Result<Records<M>, String> {
    let mut messages = Vec::new();
    let mut complete_length = 0;
    while let Some(length_prefix) = bytes[complete_length..].first_chunk::<4>() {
        let length = usize::try_from(u32::from_le_bytes(*length_prefix)).unwrap_or(usize::MAX);
        // Reserved space that was never written reads as zeros, and none of our records is empty.
        if length == 0 || length > MAX_RECORD {
            break;
        }
        let Some(body) = bytes[complete_length + 4..].get(..length) else { break };
        match M::decode(body) {
            Ok(message) => messages.push(message),
            // A crash may have damaged the last record.
            Err(_) if complete_length + 4 + length == bytes.len() => break,
            Err(why) => return Err(format!("the record at byte {complete_length} can't be read: {why}")),
        }
        complete_length += 4 + length;
    }
    Ok(Records { messages, complete_length })
}

/// Reads a file of exactly one record.
pub(super) fn read_one<M: Message + Default>(bytes: &[u8]) -> Result<M, String> {
    let mut read = read::<M>(bytes)?;
    let is_whole_file = read.messages.len() == 1 && read.complete_length == bytes.len();
    match read.messages.pop() {
        Some(message) if is_whole_file => Ok(message),
        _ => Err("it contains no complete record".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(n: u8) -> UpdateRecord {
        UpdateRecord { acknowledged: Some(Bytes::from(vec![n; 16])), ..UpdateRecord::default() }
    }

    #[test]
    fn truncated_file_yields_its_complete_records() {
        let all: Vec<UpdateRecord> = (1..=3).map(record).collect();
        let bytes: Vec<u8> = all.iter().flat_map(frame).collect();
        let size = frame(&all[0]).len();
        for cut in 0..=bytes.len() {
            let read = read::<UpdateRecord>(&bytes[..cut]).unwrap();
            assert_eq!(read.messages.len(), cut / size, "{cut}");
            assert_eq!(read.complete_length, cut / size * size);
            assert_eq!(read.messages[..], all[..cut / size]);
        }
    }

    #[test]
    fn partial_record_from_a_crash_is_truncated() {
        let mut bytes = frame(&record(1));
        let complete_length = bytes.len();
        for rubbish in [&[0; 64][..], &[255; 9], &[3, 0, 0, 0, 255, 255, 255]] {
            bytes.truncate(complete_length);
            bytes.extend_from_slice(rubbish);
            let read = read::<UpdateRecord>(&bytes).unwrap();
            assert_eq!((read.messages.len(), read.complete_length), (1, complete_length), "{rubbish:?}");
        }
    }

    #[test]
    fn corruption_in_the_middle_of_a_file_is_an_error() {
        let mut bytes = vec![3, 0, 0, 0, 255, 255, 255];
        bytes.extend(frame(&record(1)));
        assert!(read::<UpdateRecord>(&bytes).unwrap_err().contains("byte 0"));
        assert!(read_one::<UpdateRecord>(&bytes).is_err());
        assert!(read_one::<UpdateRecord>(&[]).is_err());
        assert_eq!(read_one::<UpdateRecord>(&frame(&record(2))), Ok(record(2)));
    }
}

//! Reads ZooKeeper's transaction logs: a header followed by checksummed records. The file is longer than its
//! records, because ZooKeeper preallocates 64 MB at a time.

use std::io::{self, Read};

/// Length of the header: magic number, version and database id.
const HEADER: u64 = 16;
const MAGIC: &[u8; 4] = b"ZKLG";
/// Maximum record size. ZooKeeper's default request limit is 1 MB.
const MAX_RECORD: usize = 64 << 20;
/// Terminates a completely written record.
const END_OF_RECORD: u8 = b'B';
/// Position of the transaction id in a record, after the session id and request number.
const ZXID: std::ops::Range<usize> = 12..20;

/// The part of a log that contains whole records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Records {
    /// Length in bytes, with the header.
    pub length: u64,
    /// The last transaction.
    pub last: Option<u64>,
}

/// Reads a log up to its last complete record.
///
/// # Errors
/// Fails if the file is not a transaction log or a record is corrupt. A record that is still being written
/// can briefly look corrupt.
pub(super) fn measure(log: &mut impl Read) -> io::Result<Records> {
    let mut header = [0; HEADER as usize];
    log.read_exact(&mut header)?;
    if !header.starts_with(MAGIC) {
        return Err(io::Error::other("it is not a transaction log"));
    }
    let mut records = Records { length: HEADER, last: None };
    while let Some((zxid, length)) = record(log)? {
        records.length += length;
        records.last = Some(zxid);
    }
    Ok(records)
}

/// Reads one record: the transaction's id and the record's length. None at the end of the log.
fn record(log: &mut impl Read) -> io::Result<Option<(u64, u64)>> {
    // A record is an Adler-32 checksum (8 bytes), the length (4), the content, and an end marker.
    let mut head = [0; 12];
    if !fill(log, &mut head)? {
        return Ok(None);
    }

    let (checksum, length) = head.split_at(8);
    let checksum = checksum.try_into().map_or(0, u64::from_be_bytes);
    let length = length.try_into().map_or(0, u32::from_be_bytes) as usize;
    // The preallocated space after the last record is all zeros.
    if length == 0 {
        return Ok(None);
    }
    if length > MAX_RECORD {
        return Err(io::Error::other("a record is damaged"));
    }

    let mut content = vec![0; length + 1];
    if !fill(log, &mut content)? || content.pop() != Some(END_OF_RECORD) {
        return Ok(None);
    }

    let zxid = content.get(ZXID).and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes);
    match zxid {
        Some(zxid) if u64::from(adler2::adler32_slice(&content)) == checksum => {
            Ok(Some((zxid, (head.len() + length + 1) as u64)))
        }
        _ => Err(io::Error::other("a record is damaged")),
    }
}

/// Fills the buffer. Returns false at end of file.
fn fill(log: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match log.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A log with a record for each of these transactions.
    pub(in super::super) fn log(transactions: &[u64]) -> Vec<u8> {
        let mut log = [MAGIC.as_slice(), &[0, 0, 0, 2], &[0; 8]].concat();
        for zxid in transactions {
            let content = [vec![7; 12], zxid.to_be_bytes().to_vec(), vec![1; 30]].concat();
            log.extend(u64::from(adler2::adler32_slice(&content)).to_be_bytes());
            log.extend(u32::try_from(content.len()).unwrap().to_be_bytes());
            log.extend(content);
            log.push(END_OF_RECORD);
        }
        log
    }

    #[test]
    fn incomplete_log_records_are_ignored() {
        let whole = log(&[5, 6]);
        let expected = Records { length: whole.len() as u64, last: Some(6) };
        assert_eq!(measure(&mut whole.as_slice()).unwrap(), expected);
        // Allocated space, a record that is cut off, and one that was not written to its end.
        let next = &log(&[7])[16..];
        let mut unfinished = next.to_vec();
        *unfinished.last_mut().unwrap() = 0;
        for rest in [&[0; 100][..], &next[..20], &next[..5], &unfinished] {
            let log = [whole.as_slice(), rest].concat();
            assert_eq!(measure(&mut log.as_slice()).unwrap(), expected);
        }
        let mut damaged = whole;
        damaged[40] ^= 1;
        assert!(measure(&mut damaged.as_slice()).unwrap_err().to_string().contains("damaged"));
        assert!(
            measure(&mut &b"snapshot or something else"[..])
                .unwrap_err()
                .to_string()
                .contains("not a transaction log")
        );
        assert!(measure(&mut &b"ZK"[..]).is_err());
    }
}

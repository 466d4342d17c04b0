//! Iterates over the fields of protobuf bytes without decoding messages.

use crate::proto::DecodeError;

/// The value of one field; types that no caller needs are skipped.
pub enum Wire<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    Other,
}

/// Reads the number and value of the next field, and advances `bytes`. `depth` is the remaining limit on nested groups.
pub fn field<'a>(bytes: &mut &'a [u8], depth: u32) -> Result<(u32, Wire<'a>), DecodeError> {
    let key = u32::try_from(varint(bytes)?).map_err(|_| MALFORMED)?;
    let number = key >> 3;
    if number == 0 {
        return Err(MALFORMED);
    }
    // Protobuf's wire types are 0: varint, 1: 64 bits, 2: length-delimited, 3: start of a group, 5: 32 bits.
    let value = match key & 7 {
        0 => Wire::Varint(varint(bytes)?),
        1 => take(bytes, 8).map(|_| Wire::Other)?,
        2 => {
            let length = usize::try_from(varint(bytes)?).map_err(|_| MALFORMED)?;
            Wire::Bytes(take(bytes, length)?)
        }
        3 => skip_group(bytes, number, depth).map(|()| Wire::Other)?,
        5 => take(bytes, 4).map(|_| Wire::Other)?,
        _ => return Err(MALFORMED),
    };
    Ok((number, value))
}

/// Skips a group. The schema has none, so it is an unknown field.
fn skip_group(bytes: &mut &[u8], number: u32, depth: u32) -> Result<(), DecodeError> {
    let depth = depth.checked_sub(1).ok_or(DecodeError::TooDeep)?;
    loop {
        let mut ahead = *bytes;
        // Wire type 4 marks the end of a group.
        if varint(&mut ahead)? == u64::from(number << 3 | 4) {
            *bytes = ahead;
            return Ok(());
        }
        field(bytes, depth)?;
    }
}

const MALFORMED: DecodeError = DecodeError::Malformed;

fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Result<&'a [u8], DecodeError> {
    let (head, tail) = bytes.split_at_checked(length).ok_or(MALFORMED)?;
    *bytes = tail;
    Ok(head)
}

fn varint(bytes: &mut &[u8]) -> Result<u64, DecodeError> {
    prost::encoding::decode_varint(bytes).map_err(|_| MALFORMED)
}

/// The lower 32 bits, as protobuf reads enums.
pub fn truncate(value: u64) -> i32 {
    let [a, b, c, d, ..] = value.to_le_bytes();
    i32::from_le_bytes([a, b, c, d])
}

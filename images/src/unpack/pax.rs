//! Parses PAX extended headers: records `length key=value\n`, split only by their lengths.

use super::error::UnpackError;
use super::sparse::PaxSparse;
use super::stream::Mtime;

/// Values that override or extend the next header.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Pax {
    pub(super) path: Option<Vec<u8>>,
    pub(super) linkpath: Option<Vec<u8>>,
    pub(super) size: Option<u64>,
    pub(super) uid: Option<u64>,
    pub(super) gid: Option<u64>,
    pub(super) mtime: Option<Mtime>,
    pub(super) sparse: Option<PaxSparse>,
    /// Extended attributes; the names are without their prefix `SCHILY.xattr.`.
    pub(super) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

const XATTR_PREFIX: &[u8] = b"SCHILY.xattr.";
const SPARSE_PREFIX: &[u8] = b"GNU.sparse.";
/// The kernel's limit on the size of one value.
pub(super) const MAX_XATTR_SIZE: usize = 64 << 10;

impl Pax {
    /// Parses the records before an entry.
    pub(super) fn parse(mut data: &[u8]) -> Result<Self, UnpackError> {
        let mut pax = Self::default();
        while !data.is_empty() {
            let (key, value) = take_record(&mut data)?;
            pax.set(key, value)?;
        }
        Ok(pax)
    }

    /// Checks a global header, which is otherwise ignored, as in Go's reader. Other readers apply it, so records that
    /// would change later entries are refused: two readers could see two different archives.
    pub(super) fn check_global(mut data: &[u8]) -> Result<(), UnpackError> {
        const CHANGING: [&[u8]; 5] = [b"path", b"linkpath", b"size", b"uid", b"gid"];
        while !data.is_empty() {
            let (key, _) = take_record(&mut data)?;
            if CHANGING.contains(&key) || key.starts_with(XATTR_PREFIX) || key.starts_with(SPARSE_PREFIX) {
                let key = String::from_utf8_lossy(key).chars().take(60).collect::<String>();
                return Err(UnpackError::malformed(format!(
                    "a global header sets {key:?} for all entries, which some tools obey and others ignore"
                )));
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: &[u8]) -> Result<(), UnpackError> {
        // An empty value deletes the previous one.
        let text = (!value.is_empty()).then(|| value.to_vec());
        match key {
            b"path" => set_once(&mut self.path, text, "path"),
            b"linkpath" => set_once(&mut self.linkpath, text, "linkpath"),
            b"size" => set_once(&mut self.size, number(value, "size")?, "size"),
            b"uid" => set_once(&mut self.uid, number(value, "uid")?, "uid"),
            b"gid" => set_once(&mut self.gid, number(value, "gid")?, "gid"),
            b"mtime" => set_once(&mut self.mtime, time(value)?, "mtime"),
            _ => match (key.strip_prefix(XATTR_PREFIX), key.strip_prefix(SPARSE_PREFIX)) {
                (Some(name), _) => self.xattr(name, value),
                (None, Some(field)) => self.sparse.get_or_insert_default().set(field, value),
                (None, None) => Ok(()),
            },
        }
    }

    fn xattr(&mut self, name: &[u8], value: &[u8]) -> Result<(), UnpackError> {
        if value.len() > MAX_XATTR_SIZE || name.len() > 255 {
            return Err(UnpackError::TooMuch {
                what: "bytes in one extended attribute",
                limit: MAX_XATTR_SIZE as u64,
            });
        }
        self.xattrs.push((name.to_vec(), value.to_vec()));
        Ok(())
    }
}

/// Sets a value; refuses a second one, because readers disagree about which of them counts.
fn set_once<T>(slot: &mut Option<T>, value: Option<T>, key: &str) -> Result<(), UnpackError> {
    if slot.is_some() {
        return Err(UnpackError::malformed(format!("an extended header sets {key:?} twice")));
    }
    *slot = value;
    Ok(())
}

/// Parses a decimal value; `None` if it is empty. `key` is for the error message.
fn number(value: &[u8], key: &str) -> Result<Option<u64>, UnpackError> {
    if value.is_empty() {
        return Ok(None);
    }
    digits(value)
        .map(Some)
        .ok_or_else(|| UnpackError::malformed(format!("an extended header has a bad {key:?}")))
}

/// Parses a number of ASCII digits only; `str::parse` would also accept a `+`.
pub(super) fn digits(text: &[u8]) -> Option<u64> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Parses `[-]seconds[.fraction]`. The nanoseconds of the result are never negative, so -1.25 becomes -2 s + 0.75 s.
fn time(value: &[u8]) -> Result<Option<Mtime>, UnpackError> {
    if value.is_empty() {
        return Ok(None);
    }
    let invalid = || UnpackError::malformed("an extended header has a bad \"mtime\"");
    let (negative, rest) = match value.strip_prefix(b"-") {
        Some(rest) => (true, rest),
        None => (false, value),
    };
    let dot = rest.iter().position(|b| *b == b'.').unwrap_or(rest.len());
    let seconds = i64::try_from(digits(&rest[..dot]).ok_or_else(invalid)?).map_err(|_| invalid())?;
    let fraction = rest.get(dot + 1..).unwrap_or_default();
    if !fraction.iter().all(u8::is_ascii_digit) {
        return Err(invalid());
    }
    // The fraction is padded or cut to nine digits.
    let nanos =
        fraction.iter().chain(std::iter::repeat(&b'0')).take(9).fold(0, |n, d| n * 10 + i64::from(d - b'0'));
    Ok(Some(match (negative, nanos) {
        (false, _) => (seconds, nanos),
        (true, 0) => (-seconds, 0),
        (true, _) => (-seconds - 1, 1_000_000_000 - nanos),
    }))
}

/// Takes the next record by its stated length, so that a value may contain any byte.
fn take_record<'a>(data: &mut &'a [u8]) -> Result<Record<'a>, UnpackError> {
    let (record, rest) =
        split_record(data).ok_or_else(|| UnpackError::malformed("an extended header is malformed"))?;
    *data = rest;
    Ok(record)
}

type Record<'a> = (&'a [u8], &'a [u8]);

/// Splits `LENGTH key=value\n` off the front. The length covers the whole record, including its own digits.
fn split_record(data: &[u8]) -> Option<(Record<'_>, &[u8])> {
    let space = data.iter().take(20).position(|b| *b == b' ')?;
    let length = usize::try_from(digits(&data[..space])?).ok()?;
    let record = data.get(space + 1..length)?.strip_suffix(b"\n")?;
    let equals = record.iter().position(|b| *b == b'=').filter(|at| *at > 0)?;
    Some(((&record[..equals], &record[equals + 1..]), &data[length..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &str, value: &[u8]) -> Vec<u8> {
        let rest = key.len() + value.len() + 3;
        let length = (1..).map(|digits| rest + digits).find(|l| l.to_string().len() + rest == *l).unwrap();
        [format!("{length} {key}=").as_bytes(), value, b"\n"].concat()
    }

    #[test]
    fn pax_records_are_split_by_length() {
        let inner = record("size", b"99999");
        let data =
            [record("SCHILY.xattr.user.a", &inner), record("path", b"x\ny"), record("mtime", b"-1.25")]
                .concat();
        let pax = Pax::parse(&data).unwrap();
        assert_eq!(pax.size, None, "a size smuggled inside a value was read");
        assert_eq!(pax.xattrs, [(b"user.a".to_vec(), inner)]);
        assert_eq!(pax.path.as_deref(), Some(b"x\ny".as_slice()));
        assert_eq!(pax.mtime, Some((-2, 750_000_000)));
    }

    #[test]
    fn empty_pax_values_are_treated_as_unset() {
        let data = [record("path", b""), record("SCHILY.xattr.user.e", b""), record("size", b"")].concat();
        let pax = Pax::parse(&data).unwrap();
        assert_eq!((pax.path, pax.size), (None, None));
        assert_eq!(pax.xattrs.len(), 1);
    }

    #[test]
    fn ambiguous_and_malformed_pax_records_are_rejected() {
        let twice = [record("size", b"1"), record("size", b"2")].concat();
        let sparse = record("GNU.sparse.map", b"0,x");
        for invalid in [
            twice.as_slice(),
            &sparse,
            b"5 a=b",
            b"6 a=b\nx",
            b"0 a=b\n",
            b"99 a=b\n",
            b"a=b\n",
            b"6 =ab\n",
            b"5 ab\n",
            b"+6 a=b\n",
            b"11 size=-1\n",
            b"11 size=+1\n",
            b"99999999999999999999999 a=b\n",
            b"\0\0\0",
        ] {
            assert!(Pax::parse(invalid).is_err(), "{:?} was taken", String::from_utf8_lossy(invalid));
        }
        for harmless in ["comment", "SCHILY.dev", "vendor.key", "uname"] {
            assert!(Pax::check_global(&record(harmless, b"x")).is_ok(), "{harmless}");
        }
        assert!(Pax::check_global(&record("path", b"x")).is_err());
        assert!(Pax::check_global(&record("size", b"1")).is_err());
    }
}

//! Names of a store's nodes, and the content of its head.

use crate::FencedStoreError;

/// Version of the layout. A newer one is refused.
const FORMAT: u64 = 1;

/// The content of the store's root node.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Head {
    format: u64,
    pub(super) epoch: u64,
    /// Raised by each write of an epoch.
    pub(super) serial: u64,
    /// Identifies the writer, so that two writers never mistake each other's writes for their own.
    writer: String,
    /// Whether only the writer's user can read all records. Versions that left them readable remove this mark.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) private: bool,
    /// When an elected leader created the store, in Unix milliseconds. Imports and earlier versions remove this mark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) started_empty: Option<u64>,
}

impl Head {
    /// The first head of a new leader.
    pub(super) fn new(epoch: u64, writer: &str) -> Head {
        Head {
            format: FORMAT,
            epoch,
            serial: 0,
            writer: writer.to_owned(),
            private: false,
            started_empty: None,
        }
    }

    /// The head of a store that no leader has taken over yet.
    pub(super) fn unwritten() -> Head {
        Head::new(0, "")
    }

    /// The head after the next write.
    pub(super) fn next(&self) -> Head {
        Head { serial: self.serial.wrapping_add(1), ..self.clone() }
    }
}

/// Reads the content of the root node `path`.
pub(crate) fn read_head(content: &[u8], path: &str) -> Result<Head, FencedStoreError> {
    // The format is read by itself first, since the head of a newer format may not parse.
    let format = serde_json::from_slice::<serde_json::Value>(content).ok();
    let format = format.and_then(|head| head["format"].as_u64());
    match (format, serde_json::from_slice::<Head>(content)) {
        (Some(found), _) if found > FORMAT => {
            Err(FencedStoreError::NewerFormat { store: in_zookeeper(path), found, reads: FORMAT })
        }
        (_, Ok(head)) => Ok(head),
        (_, Err(_)) => Err(FencedStoreError::Damaged { place: in_zookeeper(path) }),
    }
}

/// Description of a node in error messages.
pub(super) fn in_zookeeper(path: &str) -> String {
    format!("{path} in ZooKeeper")
}

/// The shard of a key: two hexadecimal digits of an FNV-1a hash, evenly distributed.
pub(super) fn shard_of(key: &str) -> String {
    let hash = const_fnv1a_hash::fnv1a_hash_str_64(key);
    // Combines all bytes of the hash: keys that differ only in their last digits differ in few of them.
    format!("{:02x}", hash.to_le_bytes().iter().fold(0u8, |sum, byte| sum ^ byte))
}

/// Encodes a key as a node's name: characters that are not allowed there become `%` and two digits.
pub(crate) fn name_of(key: &str) -> String {
    let mut name = String::with_capacity(key.len());
    for byte in key.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => name.push(char::from(byte)),
            // Names of only dots have a special meaning in paths.
            b'.' if key.bytes().any(|byte| byte != b'.') => name.push('.'),
            other => name.push_str(&format!("%{other:02x}")),
        }
    }
    name
}

/// The inverse of [`name_of`]; `None` if the name is malformed.
pub(crate) fn key_of(name: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(name.len());
    let mut rest = name.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        rest = tail;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let digits = std::str::from_utf8(rest.get(..2)?).ok()?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        rest = &rest[2..];
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_through_node_names() {
        for key in ["1b2-S0", "a b/c", ".", "..", "a.b", "%41", "ä\u{1}", ""] {
            let name = name_of(key);
            assert!(name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.%".contains(c)), "{name}");
            assert!(![".", ".."].contains(&name.as_str()));
            assert_eq!(key_of(&name).as_deref(), Some(key));
        }
        for bad in ["%", "%4", "%zz", "%ff"] {
            assert_eq!(key_of(bad), None, "{bad}");
        }
    }

    #[test]
    fn shards_are_evenly_filled() {
        let mut counts = std::collections::BTreeMap::new();
        for n in 0..25_600 {
            *counts.entry(shard_of(&format!("0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0-S{n}"))).or_insert(0) += 1;
        }
        assert_eq!(counts.len(), 256);
        assert!(counts.values().all(|count| (50..=150).contains(count)), "{counts:?}");
    }

    #[test]
    fn shards_of_keys_never_change() {
        assert_eq!(["agent/S0", "agent/S1", "größe"].map(shard_of), ["f9", "04", "0c"]);
    }
}

//! Entry points for fuzz targets: ZooKeeper nodes that other programs may have written. Not part of the public API.

use crate::zookeeper::store::layout::{key_of, name_of, read_head};

/// Whether this is the valid content of a store's head.
pub fn head(content: &[u8]) -> bool {
    read_head(content, "/records").is_ok()
}

/// Parses the name of a record's node. The resulting key must give a valid name again.
pub fn record(name: &str) -> Option<String> {
    let key = key_of(name)?;
    assert_eq!(key_of(&name_of(&key)).as_ref(), Some(&key), "{name}");
    Some(key)
}

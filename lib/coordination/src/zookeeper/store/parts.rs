//! Splits values that are too large for one node.
//!
//! Their parts are nodes of their own below `<root>_parts`, which older versions ignore. The record's node then
//! contains a list of them. Parts are written before that list and never changed, so a reader of the list finds the
//! whole value. Parts that are in no list were left by a leader that failed in between, and the next leader removes
//! them.

/// Maximum size of a value, or part of one, in one node. ZooKeeper accepts requests of up to 1 MB.
pub(super) const MAX_PART: usize = 512 << 10;
/// Prefix of a list of parts. Values that begin like this are themselves stored as parts. No protobuf message does.
const MARK: &[u8] = b"\0tepui parts\0";

/// The content of a node that was created but not written yet. No list begins like this.
pub(super) const RESERVED: &[u8] = b"\0tepui parts\0reserved";

/// The list of parts in a record's node.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct PartList {
    /// Length of the whole value.
    pub(super) bytes: usize,
    /// Names of the nodes with its parts, in order.
    pub(super) parts: Vec<String>,
}

impl PartList {
    /// Parses the list in a record's content; none if the content is the value itself.
    pub(super) fn read(content: &[u8]) -> Result<Option<PartList>, serde_json::Error> {
        content.strip_prefix(MARK).map(serde_json::from_slice).transpose()
    }

    /// The content of the record's node.
    pub(super) fn content(&self) -> Vec<u8> {
        let list = serde_json::to_vec(self).unwrap_or_default();
        [MARK, &list].concat()
    }
}

/// Whether a value has to be stored as parts.
pub(super) fn needs_parts(value: &[u8]) -> bool {
    value.len() > MAX_PART || value.starts_with(MARK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_never_mistaken_for_a_part_list() {
        let list = PartList { bytes: 3, parts: vec!["7-1-0".to_owned()] };
        let content = list.content();
        assert_eq!(PartList::read(&content).unwrap(), Some(list));
        assert!(
            needs_parts(&content)
                && needs_parts(MARK)
                && needs_parts(RESERVED)
                && needs_parts(&vec![1; MAX_PART + 1])
        );
        for value in [&b""[..], b"\0", b"x", &vec![1; MAX_PART]] {
            assert!(!needs_parts(value));
            assert_eq!(PartList::read(value).unwrap(), None);
        }
        assert!(PartList::read(MARK).is_err());
    }
}

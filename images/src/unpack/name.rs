//! Parses entry names: makes them relative, splits them into parent and last component, and refuses those that leave
//! the root.

use super::error::UnpackError;

/// The kernel's limit on the length of a path.
pub(super) const MAX_PATH_LENGTH: usize = 4096;
/// Maximum depth of directories; real images stay below 60.
pub(super) const MAX_DEPTH: usize = 256;

/// A path below the layer's root without empty, `.` or `..` components.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EntryPath {
    path: Vec<u8>,
    /// Offset of the last component.
    last: usize,
}

impl EntryPath {
    /// Parses a name as every unpacker does: leading slashes and dots are dropped, and `a/../b` is `b`.
    pub(crate) fn parse(raw: &[u8]) -> Result<Self, UnpackError> {
        if raw.len() > MAX_PATH_LENGTH {
            return Err(UnpackError::refuse(raw, "its name is longer than 4096 bytes"));
        }
        if raw.contains(&0) {
            return Err(UnpackError::refuse(raw, "its name has a NUL byte"));
        }

        let mut path = Vec::with_capacity(raw.len());
        // Offsets of the components.
        let mut starts: Vec<usize> = Vec::new();
        for component in raw.split(|b| *b == b'/') {
            match component {
                b"" | b"." => continue,
                b".." => {
                    let start = starts.pop();
                    let start = start
                        .ok_or_else(|| UnpackError::refuse(raw, "its name escapes the root with \"..\""))?;
                    // Drops the last component together with the slash before it.
                    path.truncate(start.saturating_sub(1));
                    continue;
                }
                _ if component.len() > 255 => {
                    return Err(UnpackError::refuse(raw, "a path component is longer than 255 bytes"));
                }
                _ => {}
            }

            if !path.is_empty() {
                path.push(b'/');
            }
            starts.push(path.len());
            path.extend_from_slice(component);
        }

        if starts.len() > MAX_DEPTH {
            return Err(UnpackError::refuse(raw, "it is nested deeper than 256 directories"));
        }
        Ok(Self { path, last: starts.last().copied().unwrap_or(0) })
    }

    pub(crate) fn is_root(&self) -> bool {
        self.path.is_empty()
    }

    pub(crate) fn path(&self) -> &[u8] {
        &self.path
    }

    /// The parent directory's path; empty for the root.
    pub(crate) fn parent(&self) -> &[u8] {
        &self.path[..self.last.saturating_sub(1)]
    }

    pub(super) fn last(&self) -> &[u8] {
        &self.path[self.last..]
    }

    /// The same parent with another last component.
    pub(super) fn sibling(&self, last: &[u8]) -> Self {
        let mut path = self.path[..self.last].to_vec();
        path.extend_from_slice(last);
        Self { path, last: self.last }
    }

    pub(crate) fn display(&self) -> String {
        String::from_utf8_lossy(&self.path).into_owned()
    }
}

/// Splits a path into its parent directory and last component.
pub(crate) fn split_path(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|b| *b == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (b"", path),
    }
}

/// Replaces slashes by zero bytes, so that a directory's content sorts right after it.
pub(crate) fn sort_key(path: &[u8]) -> Vec<u8> {
    path.iter().map(|b| if *b == b'/' { 0 } else { *b }).collect()
}

/// The path with this [`sort_key`].
pub(crate) fn from_sort_key(key: &[u8]) -> Vec<u8> {
    key.iter().map(|b| if *b == 0 { b'/' } else { *b }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_names_are_split_and_normalized() {
        let cut = |raw: &str| {
            let name = EntryPath::parse(raw.as_bytes()).unwrap();
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            (text(name.parent()), text(name.last()))
        };
        assert_eq!(cut("./usr//bin/./sh"), ("usr/bin".into(), "sh".into()));
        assert_eq!(cut("/etc/"), (String::new(), "etc".into()));
        assert_eq!(cut("a"), (String::new(), "a".into()));
        assert_eq!(cut("a/b/../../c/./d/../e"), ("c".into(), "e".into()));
        for root in ["", ".", "/", "./", "//./", "a/..", "a/b/../.."] {
            assert!(EntryPath::parse(root.as_bytes()).unwrap().is_root(), "{root:?}");
        }
    }

    #[test]
    fn path_traversal_and_oversized_names_are_rejected() {
        let long = "a".repeat(256);
        let deep = "d/".repeat(257);
        let huge = "d/".repeat(2049);
        for bad in ["..", "../a", "a/../../b", "/..", "a/../..", "a\0b", &long, &deep, &huge] {
            assert!(EntryPath::parse(bad.as_bytes()).is_err(), "{bad:?}");
        }
    }
}

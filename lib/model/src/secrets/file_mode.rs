//! Permission bits of secret files. Mesos' volumes have no field for them, so they travel as labels of the task.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use wire::v1;

/// Start of the key of a label with a file's mode. The rest is the file's path in the container.
const LABEL_PREFIX: &str = "tepui.file_mode:";

/// Permission bits, without setuid, setgid and sticky bit. Written as octal digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FileMode(u32);

/// Error: a text is not a [`FileMode`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("must be a string of octal digits from \"0000\" to \"0777\", such as \"0555\", in quotes")]
pub struct InvalidFileMode;

impl FileMode {
    /// The label that gives the secret file at a path this mode.
    pub fn label(self, path: &str) -> (String, String) {
        (format!("{LABEL_PREFIX}{path}"), self.to_string())
    }

    /// The paths and permission bits in a task's labels.
    pub fn of_task(task: &v1::TaskInfo) -> impl Iterator<Item = (&str, u32)> {
        task.labels.iter().flat_map(|labels| &labels.labels).filter_map(|label| {
            Some((label.key.strip_prefix(LABEL_PREFIX)?, label.value().parse::<FileMode>().ok()?.0))
        })
    }
}

impl FromStr for FileMode {
    type Err = InvalidFileMode;

    fn from_str(text: &str) -> Result<FileMode, InvalidFileMode> {
        let bits = u32::from_str_radix(text.trim(), 8).ok();
        bits.filter(|bits| *bits <= 0o777).map(FileMode).ok_or(InvalidFileMode)
    }
}

impl TryFrom<String> for FileMode {
    type Error = InvalidFileMode;

    fn try_from(text: String) -> Result<FileMode, InvalidFileMode> {
        text.parse()
    }
}

impl fmt::Display for FileMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04o}", self.0)
    }
}

impl From<FileMode> for String {
    fn from(mode: FileMode) -> String {
        mode.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_modes_are_passed_as_labels_without_special_bits() {
        let (key, value) = " 555".parse::<FileMode>().unwrap().label("/a:b");
        assert_eq!(value, "0555");
        let label = |value: &str| v1::Label { key: key.clone(), value: Some(value.to_owned()) };
        let labels = Some(v1::Labels { labels: vec![label(&value), label("4755"), label("8"), label("")] });
        let task = v1::TaskInfo { labels, ..Default::default() };
        assert_eq!(FileMode::of_task(&task).collect::<Vec<_>>(), [("/a:b", 0o555)]);
    }
}

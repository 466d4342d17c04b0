//! Label by which a task requests an open standard input, which clients can write to while the task runs. Mesos has a
//! field only for a terminal (`tty_info`).

use wire::v1::{Label, Labels, TaskInfo};

/// Key and value of the label.
pub const LABEL: (&str, &str) = ("tepui.stdin", "open");

/// Whether a task has the label.
pub fn is_open(task: &TaskInfo) -> bool {
    let mut labels = task.labels.iter().flat_map(|labels| &labels.labels);
    labels.any(|label| (label.key.as_str(), label.value()) == LABEL)
}

/// Adds the label to a task.
pub fn open(task: &mut TaskInfo) {
    let (key, value) = LABEL;
    let label = Label { key: key.to_owned(), value: Some(value.to_owned()) };
    task.labels.get_or_insert_with(Labels::default).labels.push(label);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stdin_is_opened_only_by_its_label() {
        let mut task = TaskInfo::default();
        assert!(!is_open(&task));
        let other =
            |key: &str, value: Option<&str>| Label { key: key.to_owned(), value: value.map(str::to_owned) };
        let labels =
            vec![other("tepui.stdin", None), other("tepui.stdin", Some("")), other("x", Some("open"))];
        task.labels = Some(Labels { labels });
        assert!(!is_open(&task));
        open(&mut task);
        assert!(is_open(&task));
    }
}

//! The reason why an agent takes no new tasks, as it travels from the agent to the master.

/// Why an agent takes no new tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadiness {
    /// One sentence for operators.
    pub text: String,
    /// Whether it lacks space, which its replicas wait out. They leave an agent with any other problem.
    pub is_disk_full: bool,
}

impl Unreadiness {
    /// A problem other than a lack of space.
    pub fn new(text: impl Into<String>) -> Unreadiness {
        Unreadiness { text: text.into(), is_disk_full: false }
    }

    /// Reads the two fields of a message on the link.
    pub fn from_link(text: Option<String>, is_disk_full: Option<bool>) -> Option<Unreadiness> {
        Some(Unreadiness { text: text?, is_disk_full: is_disk_full == Some(true) })
    }
}

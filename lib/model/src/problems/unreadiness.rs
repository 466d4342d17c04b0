//! The reason why an agent takes no new tasks, as it travels from the agent to the master.

/// Marks a lack of space in the text of an agent up to 4c2d514bd.
const RELEASED_FULL_DISK_MARK: &str = " is full: ";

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
        let text = text?;
        let is_disk_full = is_disk_full.unwrap_or_else(|| text.contains(RELEASED_FULL_DISK_MARK));
        Some(Unreadiness { text, is_disk_full })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_of_a_released_agent_is_parsed() {
        let is_full =
            |text: &str, flag| Unreadiness::from_link(Some(text.to_owned()), flag).unwrap().is_disk_full;

        assert!(is_full("reworded", Some(true)) && !is_full("/a is full: b is read-only", Some(false)));
        assert!(
            is_full("the disk is full: less than 1GB are free", None) && !is_full("it is read-only", None)
        );
    }
}

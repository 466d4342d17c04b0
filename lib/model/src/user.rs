//! Selects the user that runs a task, and recognises names of root.

/// Key of a label in the last status of a task whose container didn't start because of its user or groups.
pub const UNUSABLE_USER_LABEL: &str = "tepui.unusable_user";

/// The user of a command, or else that of its framework.
///
/// Mesos: the command's user takes precedence even if it is an empty text. No user has that name, so the task fails. Here an
/// empty text means that no user is set, so the framework's user applies; it never means root.
pub fn of_task<'a>(command_user: Option<&'a str>, framework_user: &'a str) -> &'a str {
    command_user.filter(|user| !user.is_empty()).unwrap_or(framework_user)
}

/// Whether a user, given as `NAME`, `UID`, `NAME:GROUP` or `UID:GID`, is root or empty.
///
/// Mesos compares only with `root`, since it doesn't accept numeric users.
pub fn names_root(user: &str) -> bool {
    let name = user.split(':').next().unwrap_or_default();
    // Parsed as a number to match every spelling of 0: another parser may accept one that this comparison would miss.
    name.is_empty() || name == "root" || name.parse::<i64>() == Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_user_overrides_the_framework_user() {
        assert_eq!(of_task(Some("me"), "www"), "me");
        assert_eq!(of_task(Some(""), "www"), "www");
        assert_eq!(of_task(None, "www"), "www");
        assert_eq!(of_task(Some(""), ""), "");
    }

    #[test]
    fn root_is_recognized_in_every_form() {
        for root in ["root", "0", "00", "+0", "-0", "root:root", "0:0", "0:web", "root:", "", ":", ":web"] {
            assert!(names_root(root), "{root}");
        }
        for other in ["web", "rooted", "Root", "1", "10", "web:root", "1:0", "0x0", " root"] {
            assert!(!names_root(other), "{other}");
        }
    }
}

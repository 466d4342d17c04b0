//! The YAML reader of Compose files and native stacks.

/// A refusal has a reason and names the file.
pub(crate) fn yaml(data: &[u8]) {
    if let Err(problems) = compose::parse("stack.yaml", data) {
        let message = problems.to_string();
        assert!(message.starts_with("stack.yaml"), "{message}");
    }
}

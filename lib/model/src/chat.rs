//! Makes users' text safe to post to Slack, Mattermost or Discord.

/// Replaces the characters that mention people, hide a link's target or close a code block. The services have no
/// escape syntax in common, so the replacements are similar characters.
pub fn defuse(text: &str) -> String {
    text.replace('<', "‹").replace('>', "›").replace('@', "＠").replace('`', "'").replace("](", "] (")
}

#[cfg(test)]
mod tests {
    use super::defuse;

    #[test]
    fn mentions_links_and_fences_are_defused() {
        assert_eq!(
            defuse("<!channel> @everyone [a](http://b) ``` é"),
            "‹!channel› ＠everyone [a] (http://b) ''' é"
        );
    }
}

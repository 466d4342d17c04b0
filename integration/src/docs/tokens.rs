//! Fills in the join tokens that a reader would copy from one terminal into another.

use std::collections::BTreeMap;

/// Each kind of token, with the command that takes it.
const COMMANDS: [(&str, &str); 3] =
    [("agent", "tepui agent"), ("server", "tepui server"), ("user", "tepui login")];

/// The newest token for each command.
#[derive(Default)]
pub(super) struct Tokens(BTreeMap<&'static str, String>);

impl Tokens {
    /// Remembers the tokens in a command's output.
    pub(super) fn collect(&mut self, output: &str) {
        for word in output.split(|c: char| c.is_whitespace() || c == '=') {
            let taker = COMMANDS.iter().find(|(kind, _)| word.starts_with(&format!("tepui-{kind}@")));
            self.0.extend(taker.map(|(_, command)| (*command, word.to_owned())));
        }
    }

    /// Replaces the word TOKEN in `--join=TOKEN`.
    pub(super) fn fill_in(&self, command: &str) -> String {
        match self.0.iter().find(|(taker, _)| command.contains(**taker)) {
            Some((_, token)) => command.replace("--join=TOKEN", &format!("--join={token}")),
            None => command.to_owned(),
        }
    }
}

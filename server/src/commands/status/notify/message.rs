//! The JSON of a notification. Slack, Mattermost, Discord and ntfy show its `text`. No I/O.

use std::cmp::Reverse;

use client::text::visible;
use model::chat::defuse;
use model::problems::Problem;
use serde::Serialize;

use super::tracker::Change;

const MAX_LINES: usize = 10;
/// Bytes for all lines, and for the sender's name. Discord refuses a text of more than 2,000 characters.
const MAX_LINES_BYTES: usize = 1700;
const MAX_SENDER_BYTES: usize = 120;
/// ntfy refuses a JSON body of 32 KiB.
const MAX_SHORTENED_BYTES: usize = 30_000;

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Message {
    text: String,
    /// Critical ones first.
    problems: Vec<Problem>,
    resolved: Vec<Problem>,
    /// Whether the lists are incomplete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
}

impl Message {
    pub(super) fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// The message with lists that are short enough for every receiver; none if they are already.
    pub(super) fn shortened(&self) -> Option<Message> {
        let mut message = self.clone();
        while message.to_json().len() > MAX_SHORTENED_BYTES {
            message.problems.truncate(message.problems.len() / 2);
            message.resolved.truncate(message.resolved.len() / 2);
            message.truncated = true;
        }
        message.truncated.then_some(message)
    }
}

pub(super) fn test(sender: &str) -> Message {
    let text = format!("{}: this is a test of --notify_url", inert(sender, MAX_SENDER_BYTES));
    Message { text, ..Message::default() }
}

/// Builds the message for a change: a heading with the counts, then one line for each of the first `MAX_LINES` problems.
pub(super) fn of_change(sender: &str, change: &Change) -> Message {
    let sorted = |problems: &[Problem]| {
        let mut problems = problems.to_vec();
        problems.sort_by_key(|problem| Reverse(problem.severity));
        problems
    };
    let problems = sorted(&change.problems);
    let resolved = sorted(&change.resolved);

    let mut counts = Vec::new();
    match problems.len() {
        0 => {}
        1 => counts.push("1 problem".to_owned()),
        count => counts.push(format!("{count} problems")),
    }
    if !resolved.is_empty() {
        counts.push(format!("{} resolved", resolved.len()));
    }

    let open_lines = problems.iter().map(|problem| format!("{}: {problem}", problem.severity.as_str()));
    let resolved_lines =
        resolved.iter().map(|problem| format!("resolved: {} (was: {})", problem.subject, problem.cause));
    let lines: Vec<String> = open_lines.chain(resolved_lines).take(MAX_LINES).collect();

    // In a code block, the chat services apply no markup.
    let mut text = format!("{}: {}\n```\n", inert(sender, MAX_SENDER_BYTES), counts.join(", "));
    for line in &lines {
        text += &inert(line, MAX_LINES_BYTES / lines.len());
        text.push('\n');
    }
    text += "```";

    let omitted = problems.len() + resolved.len() - lines.len();
    if omitted > 0 {
        text += &format!("\nand {omitted} more; `tepui status` lists the open problems");
    }
    Message { text, problems, resolved, truncated: false }
}

/// Turns `text` into one line of at most `max_bytes` that triggers no @-mention in a chat service.
fn inert(text: &str, max_bytes: usize) -> String {
    let mut line = defuse(&visible(text));
    if line.len() > max_bytes {
        line.truncate(line.floor_char_boundary(max_bytes - '…'.len_utf8()));
        line.push('…');
    }
    line
}

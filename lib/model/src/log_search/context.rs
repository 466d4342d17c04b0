//! Lines of context around the matches of a search, as with `grep -A` and `-B`.

use std::collections::VecDeque;

use super::Match;

/// Maximum number of lines of context on each side of a match.
pub const MAX_CONTEXT: usize = 100;

/// Numbers of lines to show around each match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// Lines before a match.
    pub before: usize,
    /// Lines after a match.
    pub after: usize,
}

impl Context {
    /// Whether only matching lines are shown.
    pub fn is_empty(self) -> bool {
        self == Context::default()
    }
}

/// Collects a result while a search visits the lines from last to first.
#[derive(Default)]
pub(super) struct Collector {
    context: Context,
    /// Newest first.
    lines: Vec<Match>,
    /// The last visited lines, which are kept if the next one matches. Newest first.
    held: VecDeque<Match>,
    /// Number of lines that are still wanted before the last match.
    remaining: usize,
    /// Whether a line was dropped since the last one that was kept.
    has_gap: bool,
    pub match_count: usize,
    /// Bytes of the kept lines.
    pub size: usize,
}

impl Collector {
    pub fn new(context: Context) -> Collector {
        Collector { context, ..Collector::default() }
    }

    pub fn line_count(&self) -> usize {
        self.lines.len()
    }

    /// Whether the last match still lacks lines before it.
    pub fn needs_context(&self) -> bool {
        self.remaining > 0
    }

    /// The line that was added last. Without context that is the last match.
    pub fn last_mut(&mut self) -> Option<&mut Match> {
        self.held.back_mut().or(self.lines.last_mut())
    }

    /// Removes the line that was added last, which is context, because an earlier piece of it matches.
    pub fn remove_last(&mut self) {
        if self.held.pop_back().is_none() {
            self.lines.pop();
        }
    }

    pub fn add_match(&mut self, line: Match) {
        self.drop_excess();
        while let Some(held_line) = self.held.pop_front() {
            self.keep(held_line);
        }
        self.keep(line);
        self.match_count += 1;
        self.remaining = self.context.before;
    }

    /// Adds a line that doesn't match. Returns false if it can't become context.
    pub fn add_other(&mut self, line: impl FnOnce() -> Match) -> bool {
        if self.remaining > 0 {
            self.remaining -= 1;
            self.keep(line());
            return true;
        }
        if self.context.after == 0 {
            self.has_gap = true;
            return false;
        }
        self.drop_excess();
        self.held.push_back(line());
        true
    }

    /// One line more than needed is held, because the last one may still turn out to match.
    fn drop_excess(&mut self) {
        if self.held.len() > self.context.after {
            self.held.pop_front();
            self.has_gap = true;
        }
    }

    fn keep(&mut self, line: Match) {
        if let Some(newer) = self.lines.last_mut() {
            newer.is_adjacent = !self.has_gap && !self.context.is_empty();
        }
        self.has_gap = false;
        self.size += line.text.len();
        self.lines.push(line);
    }

    /// The kept lines, oldest first.
    pub fn into_lines(mut self) -> Vec<Match> {
        self.lines.reverse();
        self.lines
    }
}

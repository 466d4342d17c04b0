//! Parses a documentation page and extracts its terminals and files.

use std::fs;
use std::path::Path;

use super::repository;
use crate::OrFail;

/// A page of the documentation.
#[derive(Clone, Debug)]
pub struct Page {
    /// Its path in the repository.
    pub name: String,
    /// The whole text.
    pub text: String,
    /// Its terminals, shown and hidden.
    pub blocks: Vec<Block>,
}

/// A terminal: a code block marked `console`, or an HTML comment that begins with `test`. A code block with a file's name
/// as its caption becomes a terminal that writes the file.
#[derive(Clone, Debug, Default)]
pub struct Block {
    /// Number of its first line, from 1.
    pub line: usize,
    /// Whether it is a comment, which readers don't see.
    pub is_hidden: bool,
    /// The words after `console` or `test`, such as `retry`.
    pub words: Vec<String>,
    /// The reason why it can't run in a test.
    pub reason: Option<String>,
    /// Its commands, in order.
    pub steps: Vec<Step>,
}

/// A command and its expected output.
#[derive(Clone, Debug)]
pub struct Step {
    /// Number of the line with its prompt, from 1.
    pub line: usize,
    /// The host that it runs on. Empty for the page's own host.
    pub host: String,
    pub command: String,
    /// The output lines below it.
    pub expected: Vec<String>,
}

impl Step {
    /// Whether it runs in the background.
    pub fn background(&self) -> bool {
        self.command.trim_end().ends_with('&')
    }

    /// The output that it must show. A command in the background must begin with it.
    pub fn expected_lines(&self) -> Vec<String> {
        let more = self.background().then(|| "...".to_owned());
        self.expected.iter().cloned().chain(more).collect()
    }
}

impl Block {
    /// Whether a test runs it.
    pub fn runs(&self) -> bool {
        !self.words.iter().any(|word| word == "norun")
    }

    /// Whether its commands are repeated until they show what they should.
    pub fn retries(&self) -> bool {
        self.words.iter().any(|word| word == "retry")
    }
}

impl Page {
    /// Reads a page.
    #[track_caller]
    pub fn read(path: &Path) -> Page {
        let text = fs::read_to_string(path).or_fail(path.display());
        let name = path.strip_prefix(repository()).unwrap_or(path).to_string_lossy().into_owned();
        Page { blocks: blocks(&name, &text), name, text }
    }
}

fn blocks(page: &str, text: &str) -> Vec<Block> {
    let mut found = Vec::new();
    let mut open: Option<Block> = None;
    let mut before = "";
    let all_lines: Vec<&str> = text.lines().collect();
    let mut lines = (1..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        match open.take() {
            Some(block) if line == block.last_line() => found.push(block),
            Some(mut block) => {
                block.add(page, number, line);
                open = Some(block);
            }
            None => {
                if line.starts_with("```")
                    && let [.., "", caption, ""] = all_lines[..number - 1]
                    && let Some(command) = write_command(caption)
                {
                    let content = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "```");
                    found.push(file_block(number, &command, content));
                    continue;
                }

                found.extend(included(number, line));
                open = begin(number, line, before);
            }
        }
        before = line;
    }
    assert!(open.is_none(), "{page}: a block doesn't end");
    found
}

/// The command that writes its input to the file that a caption names, if the line is such a caption.
fn write_command(caption: &str) -> Option<String> {
    let (verb, name) = caption.strip_suffix("`:")?.split_once('`')?;
    if name.contains(['`', ' ']) {
        return None;
    }

    match verb {
        "" => Some(format!("mkdir -p \"$(dirname {name})\" && cat >{name}")),
        "Append to " => Some(format!("test -f {name} && cat >>{name} || echo there is no {name}")),
        _ => None,
    }
}

fn file_block<'a>(number: usize, command: &str, content: impl Iterator<Item = &'a str>) -> Block {
    let content: Vec<&str> = content.collect();
    let command = format!("{{ {command}; }} <<'END_OF_FILE'\n{}\nEND_OF_FILE", content.join("\n"));
    let step = Step { line: number, host: String::new(), command, expected: Vec::new() };
    Block { line: number, steps: vec![step], ..Block::default() }
}

/// The blocks of the transcript that a line `<!-- transcript: NAME -->` names, as hidden steps at that line.
fn included(number: usize, line: &str) -> Vec<Block> {
    let Some(name) = line.strip_prefix("<!-- transcript: ").and_then(|rest| rest.strip_suffix(" -->")) else {
        return Vec::new();
    };
    let mut blocks = Page::read(&repository().join(format!("integration/transcripts/{name}.md"))).blocks;
    for block in &mut blocks {
        block.is_hidden = true;
        block.line = number;
        for step in &mut block.steps {
            step.line = number;
        }
    }
    blocks
}

fn begin(number: usize, line: &str, before: &str) -> Option<Block> {
    let hidden = line.strip_prefix("<!-- test");
    let words = hidden.or(line.strip_prefix("```console"))?.split_whitespace().map(str::to_owned).collect();
    let reason = before.strip_prefix("<!-- norun: ").and_then(|rest| rest.strip_suffix(" -->"));
    let reason = reason.map(str::to_owned);
    Some(Block { line: number, is_hidden: hidden.is_some(), words, reason, steps: Vec::new() })
}

impl Block {
    fn last_line(&self) -> &'static str {
        if self.is_hidden { "-->" } else { "```" }
    }

    fn add(&mut self, page: &str, number: usize, line: &str) {
        if let Some((host, command)) = prompt(line) {
            let command = command.to_owned();
            self.steps.push(Step { line: number, host: host.to_owned(), command, expected: Vec::new() });
            return;
        }
        let step = self.steps.last_mut().or_fail(format!("{page}:{number}: a block begins with a command"));
        match line.strip_prefix("> ").or((line == ">").then_some("")) {
            Some(more) if step.expected.is_empty() => step.command.push_str(&format!("\n{more}")),
            _ => step.expected.push(line.to_owned()),
        }
    }
}

fn prompt(line: &str) -> Option<(&str, &str)> {
    let (host, command) = line.split_once("$ ")?;
    host.chars().all(|c| c.is_ascii_alphanumeric()).then_some((host, command))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::process::check_output;

    #[test]
    fn terminal_blocks_are_parsed() {
        let text = "# A\n```sh\n$ not this\n```\n```console retry\n$ a \\\n> b\nout $ x\n> out\nm1$ c\n```\n\
                    <!-- norun: why -->\n```console norun\n$ d\n```\n";
        let found = blocks("p", text);
        assert_eq!(found.len(), 2);
        assert!(found[0].runs() && found[0].retries() && found[0].line == 5);
        let [first, second] = &found[0].steps[..] else { panic!("{found:?}") };
        assert_eq!((first.line, first.command.as_str(), first.host.as_str()), (6, "a \\\nb", ""));
        assert_eq!(first.expected, ["out $ x", "> out"]);
        assert_eq!((second.command.as_str(), second.host.as_str()), ("c", "m1"));
        assert!(!found[1].runs() && found[1].reason.as_deref() == Some("why"));
    }

    #[test]
    fn blocks_with_a_caption_write_their_file() {
        let text = "# A\n\n`a/b.yaml`:\n\n```yaml\n$ x\n\n```\n\n\
                    Append to `a/b.yaml`:\n\n```yaml\n  `${y}`\n```\n\n\
                    Look at `a/b.yaml`:\n\n```yaml\nprose\n```\n\n\
                    A sentence that ends with\n`a/b.yaml`:\n\n```yaml\nprose\n```\n";
        let found = blocks("p", text);
        assert_eq!(found.len(), 2);

        let dir = tempfile::tempdir().unwrap();
        for step in found.iter().flat_map(|block| &block.steps) {
            check_output(Command::new("bash").args(["-c", &step.command]).current_dir(dir.path()));
        }
        assert_eq!(fs::read_to_string(dir.path().join("a/b.yaml")).unwrap(), "$ x\n\n  `${y}`\n");
    }

    #[test]
    fn hidden_terminal_blocks_are_parsed_from_comments() {
        let found = blocks("p", "<!-- test retry\n$ a\nout\n-->\n\n```console\n$ b\n```\n");
        let [hidden, shown] = &found[..] else { panic!("{found:?}") };
        assert!(hidden.is_hidden && hidden.retries() && !shown.is_hidden);
        assert_eq!(hidden.steps[0].expected, ["out"]);
    }
}

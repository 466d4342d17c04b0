//! Parses `.env` files and those of `env_file` and `label_file`. Messages never repeat a value, which may be a secret.

use std::collections::BTreeMap;
use std::path::Path;

use crate::interpolate::{Variables, lookup, substitute};
use crate::node::NODE_SIZE;
use crate::problem::Report;
use crate::{Location, Map, Node, Options, Problems, Value, files};

/// The variables of one or more env files. Later ones replace earlier ones, and can refer to them.
#[derive(Default)]
pub(crate) struct EnvFiles {
    pub values: Variables,
    /// The values with their locations.
    pub nodes: Map,
}

/// The content of an env file.
pub(crate) struct EnvFile<'a> {
    pub at: Location,
    pub bytes: &'a [u8],
    /// `format: raw`: quotes and `$` have no meaning.
    pub is_raw: bool,
}

impl Options {
    /// The variables of an env file that is not a part of the project.
    pub fn read_env_file(&self, path: &Path) -> Result<BTreeMap<String, String>, Problems> {
        let bytes = files::read(path)?;
        let file = EnvFile { at: Location::file(&path.to_string_lossy()), bytes: &bytes, is_raw: false };
        let mut report = Report::default();
        let mut env_files = EnvFiles::default();
        env_files.add(&file, &[&self.environment], &mut report);
        report.finish()?;
        Ok(env_files.values)
    }
}

impl EnvFiles {
    /// Adds a file's variables. In references, `outer_variables` win over the files.
    pub fn add(&mut self, file: &EnvFile<'_>, outer_variables: &[&Variables], report: &mut Report) {
        let text = files::decode(&file.at, file.bytes)
            .map_err(|problem| report.abandon(problem))
            .unwrap_or_default();

        let mut rest = text.as_str();
        let mut line = 1;
        while !rest.is_empty() && report.spend(&file.at, 1) {
            let at = file.at.with_line(line);
            let statement = Statement::split(rest, file.is_raw);
            let consumed = &rest[..rest.len() - statement.rest.len()];
            line += consumed.matches('\n').count();
            rest = statement.rest;
            report.spend(&at, consumed.len());

            let sources = [outer_variables, &[&self.values]].concat();
            // The variables of a service's file are its entries. Those of `.env` are used only where they are interpolated.
            let mut keys = report.recorder.keys.clone();
            let is_for_service = !keys.is_empty();
            if is_for_service {
                keys.push(statement.name.to_owned());
            }

            let value = match statement.value {
                Assigned::Nothing => None,
                Assigned::Inherited => {
                    let value = lookup(&sources, statement.name);
                    if is_for_service {
                        report.at_keys(keys, |report| report.use_variable(&at, statement.name, value, None));
                    }
                    value.map(str::to_owned)
                }
                Assigned::Literal(value) => Some(value),
                Assigned::Template(template) => {
                    report.at_keys(keys, |report| substitute(&template, &at, &sources, report))
                }
                Assigned::Invalid(message) => {
                    report.error(at.problem(message));
                    None
                }
            };

            if let Some(value) = value.filter(|value| report.spend(&at, NODE_SIZE + value.len())) {
                self.nodes.insert(statement.name.to_owned(), Node::new(&at, Value::Text(value.clone())));
                self.values.insert(statement.name.to_owned(), value);
            }
        }
    }
}

enum Assigned {
    Nothing,
    /// A name alone takes its value from the environment.
    Inherited,
    Literal(String),
    Template(String),
    Invalid(&'static str),
}

/// One assignment, comment or empty line.
struct Statement<'a> {
    name: &'a str,
    value: Assigned,
    /// The text after it.
    rest: &'a str,
}

impl Statement<'_> {
    /// Parses the first statement of `text`.
    fn split(text: &str, is_raw: bool) -> Statement<'_> {
        let (line, mut rest) = text.split_once('\n').unwrap_or((text, ""));
        let content = line.trim_start();
        let content =
            content.strip_prefix("export").filter(|tail| tail.starts_with([' ', '\t'])).unwrap_or(content);
        let (name, value) =
            content.split_once(['=', ':']).map_or((content, None), |(name, value)| (name, Some(value)));
        let name = name.trim();

        let value = match value {
            _ if content.is_empty() || name.starts_with('#') => Assigned::Nothing,
            _ if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]/".contains(c)) => {
                Assigned::Invalid("expected NAME=VALUE, with a name of letters, digits, _, . and -")
            }
            None => Assigned::Inherited,
            Some(value) if is_raw => Assigned::Literal(value.to_owned()),
            Some(value) if value.trim_start().starts_with(['"', '\'']) => {
                // A quoted value may span lines, so it is read from `text`, starting at its opening quote.
                let assigned;
                (assigned, rest) = unquote(&text[line.len() - value.trim_start().len()..]);
                assigned
            }
            // Compose: a comment needs a value before it, so `A= # b` assigns `# b`.
            Some(value) => {
                Assigned::Template(value.trim().split(" #").next().unwrap_or_default().trim_end().to_owned())
            }
        };
        Statement { name, value, rest }
    }
}

/// Reads a quoted value, which may span lines, and returns it with the text after its last line.
fn unquote(text: &str) -> (Assigned, &str) {
    let mut chars = text.chars();
    let quote = chars.next();
    let is_double_quoted = quote == Some('"');
    let mut value = String::new();
    while let Some(c) = chars.next() {
        if Some(c) == quote {
            let rest = chars.as_str().split_once('\n').map_or("", |(_, rest)| rest);
            return (
                if is_double_quoted { Assigned::Template(value) } else { Assigned::Literal(value) },
                rest,
            );
        }
        if c != '\\' {
            value.push(c);
            continue;
        }

        match chars.next() {
            escaped if escaped == quote => value.extend(escaped),
            // The value is interpolated later, which turns `$$` into a literal `$`.
            Some('$') if is_double_quoted => value.push_str("$$"),
            // C's escapes: the letter's position selects the character from the second string.
            Some(escaped) if is_double_quoted && let Some(index) = "abfnrtv\\".find(escaped) => {
                value.push(char::from(b"\x07\x08\x0c\n\r\t\x0b\\"[index]));
            }
            other => value.extend([c].into_iter().chain(other)),
        }
    }

    (Assigned::Invalid("the closing quote is missing"), "")
}

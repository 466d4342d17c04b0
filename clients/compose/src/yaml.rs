//! Parses YAML, and so JSON, into located values. It builds them from the parser's events, because deserialization would
//! lose the lines and tags, and would expand aliases before their size is known.

use std::collections::BTreeMap;

use serde_saphyr::granit_parser::{
    ErrorKind, Event, Parser, ScalarStyle, ScanError, StrInput, Tag as YamlTag,
};

use crate::node::{MAP_SIZE, NODE_SIZE, Tag};
use crate::problem::{MAX_DEPTH, Report, quote};
use crate::{Location, Map, Node, Problems, Value, files, pasted};

/// Limit of the bytes that are parsed again after [`repair`], in all.
const MAX_REPAIRED_SIZE: usize = 2 << 20;

/// Parses the content of a YAML or JSON file into its documents, without the empty ones. `name` appears in locations.
///
/// # Errors
/// The syntax is invalid, a key is repeated, or the values are too large or too deeply nested.
pub fn parse(name: &str, bytes: &[u8]) -> Result<Vec<Node>, Problems> {
    let mut report = Report::default();
    let documents = parse_documents(&Location::file(name), bytes, &mut report);
    report.finish()?;
    Ok(documents.unwrap_or_default())
}

/// Like [`parse`], within the limits of a whole project. None if the file is unusable.
pub(crate) fn parse_documents(file: &Location, bytes: &[u8], report: &mut Report) -> Option<Vec<Node>> {
    if !report.spend(file, bytes.len()) {
        return None;
    }
    let mut text = files::decode(file, bytes).map_err(|problem| report.abandon(problem)).ok()?;
    let mut repairs = 0;
    loop {
        let parser = Parser::new_from_str(&text);
        let mut reader = Reader { parser, file, report, anchors: BTreeMap::new(), syntax_error: None };
        let documents = reader.documents();
        let Some(error) = reader.syntax_error else { return documents };
        repairs += 1;
        if repairs * text.len() > MAX_REPAIRED_SIZE || repair(&mut text, &error).is_none() {
            let line = error.marker().line();
            let content = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
            let has_tab = content.trim_start_matches(' ').starts_with('\t');
            let advice = if has_tab { "; indent with spaces, not tabs" } else { "" };
            let at = file.with_line(line);
            let problem = at.problem(format!("invalid syntax: {}{advice}", error.info()));
            report.abandon(pasted::syntax_cause(&text, &at).unwrap_or(problem));
            return None;
        }
    }
}

/// Corrects `"a"#comment` and `[wget, -O, -, URL]`, which are not valid YAML but which Compose accepts.
fn repair(text: &mut String, error: &ScanError) -> Option<()> {
    let (offset, character) = text.char_indices().nth(error.marker().index())?;
    let replacement = match (error.kind(), character) {
        (ErrorKind::CommentNotSeparated, '#') => " #",
        (ErrorKind::PlainScalarStartsWithDashFlowIndicator, '-') => "'-'",
        _ => return None,
    };
    text.replace_range(offset..=offset, replacement);
    Some(())
}

/// Builds nodes from the parser's events. Its methods return None after they have reported an error or set `syntax_error`.
struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: &'a Location,
    report: &'a mut Report,
    anchors: BTreeMap<usize, Node>,
    syntax_error: Option<ScanError>,
}

impl<'a> Reader<'a> {
    fn documents(&mut self) -> Option<Vec<Node>> {
        let mut documents = Vec::new();
        loop {
            match self.next()? {
                (Event::StreamEnd { .. }, _) => return Some(documents),
                (event, at) => {
                    documents.extend(Some(self.node(event, &at, 0)?).filter(|document| !document.is_null()));
                }
            }
        }
    }

    /// The next event that begins a value or ends a list, a mapping or the stream, with its line.
    fn next(&mut self) -> Option<(Event<'a>, Location)> {
        loop {
            match self.parser.next_event()? {
                Ok((event, span)) if is_structural(&event) => {
                    return Some((event, self.file.with_line(span.start.line())));
                }
                Ok(_) => {}
                Err(error) => {
                    self.syntax_error = Some(error);
                    return None;
                }
            }
        }
    }

    fn fail<T>(&mut self, at: &Location, message: String) -> Option<T> {
        self.report.abandon(at.problem(message));
        None
    }

    /// Builds the value that begins with `event`: expands an alias, applies `!reset` and `!override`, and records an anchor.
    fn node(&mut self, event: Event<'a>, at: &Location, depth: usize) -> Option<Node> {
        let aliased = event.alias_id().and_then(|id| self.anchors.get(&id));
        if depth + aliased.map_or(0, height) > MAX_DEPTH {
            return self.fail(at, format!("values are nested more than {MAX_DEPTH} levels deep"));
        }

        if let Some(node) = aliased {
            if !self.report.spend(at, node.size()) {
                return None;
            }
            return Some(Node { at: at.clone(), ..node.clone() });
        }
        if event.alias_id().is_some() {
            // An anchor is recorded only once its value is complete.
            return self.fail(at, "an alias can't be used inside its own anchor".to_owned());
        }

        if !self.report.spend(at, NODE_SIZE) {
            return None;
        }
        let value = match &event {
            Event::Scalar { value, style, tag, .. } => scalar(value, *style, tag.as_deref()),
            Event::SequenceStart { .. } => self.sequence(depth)?,
            _ => {
                if !self.report.spend(at, MAP_SIZE) {
                    return None;
                }
                self.mapping(depth)?
            }
        };

        let mut node = Node::new(at, value);
        match event.tag().filter(|tag| tag.is_custom()).map(YamlTag::suffix) {
            Some("reset") => node.clear(Tag::Reset),
            Some("override") => node.tag = Tag::Override,
            _ => {}
        }

        if let Some(id) = event.anchor_id() {
            if !self.report.spend(at, node.size()) {
                return None;
            }
            self.anchors.insert(id, node.clone());
        }
        Some(node)
    }

    fn sequence(&mut self, depth: usize) -> Option<Value> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd { .. }, _) => return Some(Value::List(items)),
                (event, at) => items.push(self.node(event, &at, depth + 1)?),
            }
        }
    }

    /// Reads entries up to the end of a mapping, then adds those of its merge keys (`<<`).
    fn mapping(&mut self, depth: usize) -> Option<Value> {
        let mut map = Map::new();
        let mut merge_sources = Vec::new();
        loop {
            let (event, at) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }

            let is_merge = matches!(event.scalar(), Some(("<<", ScalarStyle::Plain { .. })));
            // A scalar key keeps its text as written. A key with an anchor, or an alias, is read as a node.
            let key = match event.scalar() {
                Some((text, _)) if event.anchor_id().is_none() => Some(text.to_owned()),
                _ => self.node(event, &at, depth + 1)?.scalar(),
            };
            let Some(key) = key else {
                return self
                    .fail(&at, "a key must be a string; quote a value that starts with { or [".to_owned());
            };

            let (event, _) = self.next()?;
            let node = self.node(event, &at, depth + 1)?;
            if !is_merge {
                if let Some(existing) = map.get(&key) {
                    let message =
                        format!("the key {} is already defined on line {}", quote(&key), existing.at.line);
                    self.report.error(at.problem(message));
                } else {
                    map.insert(key, node);
                }
            } else if let Value::List(items) = node.value {
                merge_sources.extend(items);
            } else {
                merge_sources.push(node);
            }
        }

        // The mapping's own keys win over merged ones, and earlier merged mappings over later ones.
        for source in merge_sources {
            let Value::Map(entries) = source.value else {
                return self.fail(&source.at, "<< takes a mapping or a list of mappings".to_owned());
            };
            for (key, node) in entries {
                map.entry(key).or_insert(node);
            }
        }
        Some(Value::Map(map))
    }
}

fn is_structural(event: &Event<'_>) -> bool {
    event.is_node()
        || matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. })
}

/// The number of levels below a node; 0 for a scalar.
fn height(node: &Node) -> usize {
    let children = node.items().iter().chain(node.as_map().into_iter().flat_map(Map::values));
    children.map(|child| 1 + height(child)).max().unwrap_or(0)
}

/// Resolves a scalar's type. Compose: `yes`, `no` and `22:22` are strings, but `022` is octal.
fn scalar(text: &str, style: ScalarStyle, tag: Option<&YamlTag>) -> Value {
    let core_type = tag.and_then(YamlTag::core_suffix);
    let is_plain = matches!(style, ScalarStyle::Plain { .. });
    if core_type == Some("str") || (core_type.is_none() && !is_plain) {
        return text.into();
    }
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        _ => number(text).unwrap_or_else(|| text.into()),
    }
}

/// Parses a whole number in any of YAML's bases, or a float. Whole numbers beyond 63 bits give `None`: as strings they keep
/// their digits.
fn number(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let normalized = unsigned.replace('_', "").to_ascii_lowercase();
    let integer = |(prefix, radix): (&str, u32)| {
        let digits = normalized.strip_prefix(prefix).filter(|digits| !digits.starts_with(['-', '+']))?;
        i64::from_str_radix(digits, radix).ok()
    };
    if let Some(number) = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter().find_map(integer)
    {
        return Some(Value::Int(sign * number));
    }
    let number = normalized
        .parse::<f64>()
        .ok()
        .filter(|number| number.is_finite() && normalized.contains(['.', 'e']))?;
    Some(Value::Float(sign as f64 * number))
}

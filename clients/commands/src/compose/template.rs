//! The part of Go's templates that scripts use in `--format`: fields, `json` and `table`. Pure.

use command_line::print::visible;
use serde_json::Value;

/// The space between the columns of a table.
const GAP: usize = 3;

enum Part {
    Text(String),
    Field(String),
    /// The JSON of a field, or of the whole row.
    Json(Option<String>),
}

pub(super) struct Template {
    parts: Vec<Part>,
    is_table: bool,
}

impl Template {
    /// Parses a template for rows that have the keys of `sample`.
    pub fn parse(text: &str, sample: &Value) -> Result<Template, String> {
        let columns = text.strip_prefix("table");
        let text = columns.unwrap_or(text).trim_matches(' ').replace("\\t", "\t").replace("\\n", "\n");

        let mut parts = Vec::new();
        let mut rest = text.as_str();
        while let Some((literal, after)) = rest.split_once("{{") {
            let (action, after) = after.split_once("}}").ok_or("a {{ is not closed")?;
            parts.extend([Part::Text(literal.to_owned()), parse_action(action, sample)?]);
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Template { parts, is_table: columns.is_some() })
    }

    /// One line for each row. A table has a heading, and is aligned at its tabs.
    pub fn render(&self, rows: &[Value]) -> Vec<String> {
        let lines = rows.iter().map(|row| self.parts.iter().map(|part| part.value(row)).collect::<String>());
        if !self.is_table {
            return lines.collect();
        }

        let heading: String = self.parts.iter().map(Part::heading).collect();
        align(&Vec::from_iter(std::iter::once(heading).chain(lines)))
    }
}

impl Part {
    fn value(&self, row: &Value) -> String {
        match self {
            Part::Text(text) => text.clone(),
            Part::Field(key) => row[key].as_str().map_or_else(|| row[key].to_string(), visible),
            Part::Json(Some(key)) => row[key].to_string(),
            Part::Json(None) => row.to_string(),
        }
    }

    fn heading(&self) -> String {
        match self {
            Part::Text(text) => text.clone(),
            Part::Field(key) | Part::Json(Some(key)) => key.to_uppercase(),
            Part::Json(None) => String::new(),
        }
    }
}

/// Parses the text between `{{` and `}}`.
fn parse_action(action: &str, sample: &Value) -> Result<Part, String> {
    let keys = || sample.as_object().into_iter().flat_map(|row| row.keys());
    let key = |field: &str| {
        // Docker: `Names` is the same as `Name`.
        let name = if field == ".Names" { Some("Name") } else { field.strip_prefix('.') };
        keys().find(|key| Some(key.as_str()) == name).cloned().ok_or_else(|| {
            let fields = Vec::from_iter(keys().map(|key| format!(".{key}"))).join(", ");
            format!("{field} is not a field; there are {fields}")
        })
    };

    match Vec::from_iter(action.split_whitespace())[..] {
        ["json", "."] => Ok(Part::Json(None)),
        ["json", field] => Ok(Part::Json(Some(key(field)?))),
        [field] => Ok(Part::Field(key(field)?)),
        _ => Err("a template can have only fields and `json`; for more, filter the output of --format json"
            .to_owned()),
    }
}

fn align(lines: &[String]) -> Vec<String> {
    let width = |column: usize| {
        let cells = lines.iter().filter_map(|line| line.split('\t').nth(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or_default() + GAP
    };
    let widths = Vec::from_iter((0..lines[0].split('\t').count()).map(width));

    let pad = |line: &String| {
        let cells = line.split('\t').zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
        cells.collect::<String>().trim_end().to_owned()
    };
    lines.iter().map(pad).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(text: &str) -> Result<String, String> {
        let rows = [json!({"ExitCode": 0, "Name": "db-1"}), json!({"ExitCode": 137, "Name": "worker-1"})];
        Ok(Template::parse(text, &rows[0])?.render(&rows).join("|"))
    }

    #[test]
    fn fields_json_and_tables_are_rendered() {
        for (template, expected) in [
            ("{{.Name}}={{ .ExitCode }};", "db-1=0;|worker-1=137;"),
            (r"{{.Names}}\t{{json .Name}}", "db-1\t\"db-1\"|worker-1\t\"worker-1\""),
            ("{{json .}}", r#"{"ExitCode":0,"Name":"db-1"}|{"ExitCode":137,"Name":"worker-1"}"#),
            (r"table {{.Name}}\t{{.ExitCode}}", "NAME       EXITCODE|db-1       0|worker-1   137"),
        ] {
            assert_eq!(render(template).unwrap(), expected);
        }
    }

    #[test]
    fn other_actions_are_refused() {
        for (template, reason) in [
            ("{{.Size}}", "there are .ExitCode, .Name"),
            ("{{if .Name}}x{{end}}", "only fields"),
            ("{{.Name", "closed"),
        ] {
            assert!(render(template).unwrap_err().contains(reason), "{template}");
        }
    }
}

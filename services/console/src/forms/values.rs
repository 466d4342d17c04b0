//! Form values as strings, and their conversion to and from JSON.

use std::collections::BTreeMap;

use api::definition;
use serde_json::{Number, Value};
use wire::query::Query;

use super::fields::{Field, Kind, Section, label};

/// Values by input name. Inputs of a list are named like `ports.0.name`.
#[derive(Debug, Default)]
pub struct Values(BTreeMap<String, String>);

impl Values {
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub fn set(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.0.insert(name.into(), value.into());
    }

    /// Number of rows in a list: the highest index in names like `LIST.INDEX.name`, plus one.
    pub fn items(&self, list: &str) -> usize {
        let row_index = |name: &String| {
            name.strip_prefix(list)?.strip_prefix('.')?.split_once('.')?.0.parse::<usize>().ok()
        };
        self.0.keys().filter_map(row_index).max().map_or(0, |last| last + 1)
    }

    /// Overwrites the values with the user's input.
    pub fn take_typed(&mut self, typed: &Query, sections: &[Section]) {
        for section in sections {
            let fields: Vec<&Field> = section.rows.iter().flat_map(|row| *row).collect();
            if let Some((list, _)) = section.list {
                self.take_typed_list(typed, list, &fields);
                continue;
            }
            for field in fields {
                if let Some(text) = typed.get(field.name) {
                    self.set(field.name, text);
                }
            }
        }
    }

    /// Takes the rows of a list, up to the first that wasn't sent.
    fn take_typed_list(&mut self, typed: &Query, list: &str, fields: &[&Field]) {
        let existing_rows = self.items(list);
        for index in 0.. {
            let mut row = Vec::new();
            let mut has_text = false;
            for field in fields {
                let name = format!("{list}.{index}.{}", field.name);
                let Some(text) = typed.get(&name).map(str::to_owned) else { continue };
                // Choices always have a value, so they count as blank.
                has_text |= !matches!(field.kind, Kind::Choice(_)) && !text.trim().is_empty();
                row.push((name, text));
            }
            if row.is_empty() {
                break;
            }
            // A new row counts only if it has text.
            if index < existing_rows || has_text {
                self.0.extend(row);
            }
        }
    }
}

/// An item of a list in a form.
pub struct Item<'a, const N: usize> {
    /// Its index in the definition, if it exists there.
    pub at: usize,
    pub texts: [&'a str; N],
}

/// A submitted form, compared with the values that it initially showed.
pub struct Typed<'a> {
    shown: &'a Values,
    typed: &'a Query,
}

impl<'a> Typed<'a> {
    pub fn new(shown: &'a Values, typed: &'a Query) -> Typed<'a> {
        Typed { shown, typed }
    }

    /// The entered text of an input.
    pub fn text(&self, name: &str) -> &'a str {
        self.typed.get(name).unwrap_or_else(|| self.shown.get(name)).trim()
    }

    /// The entered text of an input, if it was changed.
    pub fn changed(&self, name: &str) -> Option<&'a str> {
        let (text, shown) = (self.text(name), self.shown.get(name).trim());
        let lines = |text: &'a str| text.lines().map(str::trim_end);
        // Browsers end lines with CR LF, and remove line ends from inputs with a single line.
        let is_same =
            lines(text).eq(lines(shown)) || (!text.contains('\n') && shown.replace(['\r', '\n'], "") == text);
        (!is_same).then_some(text)
    }

    /// The items of a list with the texts of some of their inputs. An item without any text is removed.
    pub fn items<const N: usize>(&self, list: &str, names: [&str; N]) -> Vec<Item<'a, N>> {
        let mut items = Vec::new();
        let existing_rows = self.shown.items(list);
        for at in 0.. {
            let input_names = names.map(|name| format!("{list}.{at}.{name}"));
            if at >= existing_rows && input_names.iter().all(|name| self.typed.get(name).is_none()) {
                return items;
            }
            // An existing item that was already shown without text is kept: the user has not cleared it.
            let was_blank =
                at < existing_rows && input_names.iter().all(|name| self.shown.get(name).is_empty());
            let item = Item { at, texts: input_names.each_ref().map(|name| self.text(name)) };
            if was_blank || item.texts.iter().any(|text| !text.is_empty()) {
                items.push(item);
            }
        }
        items
    }

    /// Whether one of these inputs was changed in any item of a list.
    pub fn is_changed<const N: usize>(&self, list: &str, names: [&str; N]) -> bool {
        let is_changed =
            |at: usize| names.iter().any(|name| self.changed(&format!("{list}.{at}.{name}")).is_some());
        let existing_rows = self.shown.items(list);
        (0..existing_rows).any(is_changed)
            || self.items(list, names).iter().any(|item| item.at >= existing_rows)
    }

    /// Copies a changed input to its field. An empty one removes the field.
    pub fn write_text(&self, name: &str, field: &mut definition::Field<String>) {
        if let Some(text) = self.changed(name) {
            *field = definition::Field::non_empty(&text.replace("\r\n", "\n"));
        }
    }

    /// Parses a changed input into its field. The error names the input by its label in `sections`.
    pub fn write_number(
        &self,
        name: &str,
        field: &mut definition::Field<Number>,
        sections: &[Section],
    ) -> Result<(), String> {
        if let Some(text) = self.changed(name) {
            *field = number(text).map_err(|why| format!("{}: {why}", label(sections, name)))?.into();
        }
        Ok(())
    }
}

/// Parses a number such as `2`, `0.5` or `0,5`; none if the text is empty.
pub fn number(text: &str) -> Result<Option<Number>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    // Some schedulers accept only integers for some fields, and refuse 2.0.
    if let Ok(whole) = text.parse::<u64>() {
        return Ok(Some(whole.into()));
    }
    // In `1,500` the comma could be a thousands separator or a decimal comma.
    if let Some((whole, rest)) = text.split_once(',')
        && !whole.trim_start_matches('0').is_empty()
        && rest.len() == 3
    {
        return Err(format!("{text} is ambiguous; write {whole}{rest} or {whole}.{rest}"));
    }
    let number = text.replace(',', ".").parse::<f64>().ok().and_then(Number::from_f64);
    number.map(Some).ok_or_else(|| format!("expected a number, not {text}"))
}

/// Parses a port; 0 if the text is empty.
pub fn port(text: &str) -> Result<u16, String> {
    if text.is_empty() {
        Ok(0)
    } else {
        text.parse().map_err(|_| format!("expected a port from 1 to 65535, not {text}"))
    }
}

/// Formats environment variables as lines. Secrets and values with several lines are left out.
pub fn env_text<'a>(env: impl Iterator<Item = (&'a str, &'a Value)>) -> String {
    let line = |(name, value): (&str, &Value)| {
        value.as_str().filter(|text| !text.contains('\n')).map(|text| format!("{name}={text}"))
    };
    env.filter_map(line).collect::<Vec<_>>().join("\n")
}

/// Parses lines of environment variables. Those in `old` that the form can't show are kept, and so are the spaces around
/// an unchanged value.
pub fn read_env(text: &str, old: Vec<(String, Value)>) -> Result<Vec<(String, Value)>, String> {
    let mut env = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, value) = line.split_once('=').ok_or_else(|| format!("expected NAME=value, not {line}"))?;
        let (name, value) = (name.trim(), value.trim());
        if name.contains(char::is_whitespace) {
            return Err(format!("a name has no spaces; write NAME=value, not {line}"));
        }
        let existing = old.iter().find(|(existing, text)| {
            existing == name && text.as_str().is_some_and(|text| text.trim() == value)
        });
        env.push((name.to_owned(), existing.map_or_else(|| value.into(), |(_, value)| value.clone())));
    }
    let typed_count = env.len();
    for (name, value) in old {
        let is_hidden = env_text([(name.as_str(), &value)].into_iter()).is_empty();
        let is_typed = env[..typed_count].iter().any(|(typed, _)| *typed == name);
        if is_hidden && !is_typed {
            env.push((name, value));
        }
    }
    Ok(env)
}

/// The section for environment variables.
pub const ENVIRONMENT: Section = Section {
    legend: "Environment",
    hint: "",
    rows: &[&[Field::new("env", "Variables", Kind::Lines(4))
        .hint("One NAME=value per line, visible to all users. Multi-line values appear only in the JSON.")]],
    list: None,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_parsed_leniently() {
        let read = |text| number(text).map(|number| number.map(|number| number.to_string()));
        for (text, json) in
            [("2", "2"), ("0.5", "0.5"), ("0,5", "0.5"), ("0,125", "0.125"), ("16384", "16384")]
        {
            assert_eq!(read(text), Ok(Some(json.to_owned())), "{text}");
        }
        assert_eq!(read(""), Ok(None));
        for bad in ["16,384", "x", "NaN", "1 000"] {
            assert!(read(bad).unwrap_err().contains(bad), "{bad}");
        }
    }

    #[test]
    fn multiline_variables_are_preserved() {
        let old = || {
            let all =
                [("A", "1 ".into()), ("KEY", "one\ntwo".into()), ("S", serde_json::json!({"secret": "s"}))];
            all.into_iter().map(|(name, value): (&str, Value)| (name.to_owned(), value)).collect::<Vec<_>>()
        };
        let shown = env_text(old().iter().map(|(name, value)| (name.as_str(), value)));
        assert_eq!(shown, "A=1 ");
        let read = read_env("A=1\r\n\r\n B = x=y \r\n", old()).unwrap();
        let names: Vec<&str> = read.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(
            (names.as_slice(), &read[0].1, &read[1].1),
            (["A", "B", "KEY", "S"].as_slice(), &"1 ".into(), &"x=y".into())
        );
        assert!(read_env("A", Vec::new()).unwrap_err().contains("NAME=value"));
    }
}

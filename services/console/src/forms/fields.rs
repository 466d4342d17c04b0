//! Inputs of forms: their labels, hints and order.

use super::Values;

/// An input for a field of a definition.
pub struct Field {
    pub name: &'static str,
    pub label: &'static str,
    pub hint: &'static str,
    pub kind: Kind,
}

impl Field {
    pub const fn new(name: &'static str, label: &'static str, kind: Kind) -> Field {
        Field { name, label, hint: "", kind }
    }

    /// A field with a single line of text.
    pub const fn line(name: &'static str, label: &'static str) -> Field {
        Field::new(name, label, Kind::Line)
    }

    pub const fn hint(self, hint: &'static str) -> Field {
        Field { hint, ..self }
    }
}

/// Type of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Line,
    /// Several lines, with the number of visible ones.
    Lines(u8),
    /// The name, which can't be changed after creation.
    Name,
    /// A choice of values, each with its label.
    Choice(&'static [(&'static str, &'static str)]),
}

/// A group of related inputs.
pub struct Section {
    pub legend: &'static str,
    pub hint: &'static str,
    /// Rows of inputs that are displayed side by side.
    pub rows: &'static [&'static [Field]],
    /// For a list with a row of inputs for each item: prefix of the input names, and the word for an item.
    pub list: Option<(&'static str, &'static str)>,
}

pub struct Group {
    pub legend: &'static str,
    pub hint: &'static str,
    pub rows: Vec<Vec<Input>>,
    /// For a list: prefix of the input names, which is also the section's anchor in the page, and the word for an item.
    pub list: Option<(&'static str, &'static str)>,
}

pub struct Input {
    pub name: String,
    pub label: &'static str,
    pub hint: &'static str,
    pub kind: Kind,
    pub value: String,
}

impl Input {
    fn new(field: &Field, name: String, values: &Values) -> Input {
        // A choice without a value shows its first option.
        let value = match (values.get(&name), field.kind) {
            ("", Kind::Choice([(first, _), ..])) => first,
            (value, _) => value,
        };
        let value = value.to_owned();
        Input { name, label: field.label, hint: field.hint, kind: field.kind, value }
    }

    /// The values to choose from, including the definition's value if it is another one.
    pub fn choices(&self) -> Vec<(&str, &str)> {
        let Kind::Choice(options) = self.kind else { return Vec::new() };
        let is_listed = options.iter().any(|(value, _)| *value == self.value);
        let custom = (!is_listed).then_some((self.value.as_str(), self.value.as_str()));
        options.iter().copied().chain(custom).collect()
    }
}

/// The sections with their values. Lists get an empty row for another item.
pub fn groups(sections: &[Section], values: &Values, is_new: bool) -> Vec<Group> {
    let inputs = |row: &&[Field], prefix: &str| -> Vec<Input> {
        let fields = row.iter().filter(|field| is_new || field.kind != Kind::Name);
        fields.map(|field| Input::new(field, format!("{prefix}{}", field.name), values)).collect()
    };
    let group = |section: &Section| {
        let rows = match section.list {
            None => section.rows.iter().map(|row| inputs(row, "")).collect(),
            Some((list, _)) => {
                let items = 0..=values.items(list);
                items
                    .flat_map(|index| section.rows.iter().map(move |row| (index, row)))
                    .map(|(index, row)| inputs(row, &format!("{list}.{index}.")))
                    .collect()
            }
        };
        Group { legend: section.legend, hint: section.hint, rows, list: section.list }
    };
    sections.iter().map(group).collect()
}

/// The label of an input, for error messages.
pub fn label(sections: &[Section], name: &str) -> &'static str {
    let mut fields = sections.iter().flat_map(|section| section.rows).flat_map(|row| *row);
    fields.find(|field| field.name == name).map_or("", |field| field.label)
}

//! Finds unknown fields, most of which are misspelled.

use std::fmt;

use model::text::nearest;
use serde_json::Value;

use super::fields::shortened;

/// The known field names of an object in a definition. Objects with free names, such as labels, have no `ObjectNames`.
#[derive(Debug)]
pub struct ObjectNames {
    /// The fields that have no nested names to check.
    pub fields: &'static [&'static str],
    /// The fields that hold an object or a list of objects, with the field names of those.
    pub objects: &'static [(&'static str, &'static ObjectNames)],
}

/// The names of an object without nested objects.
pub const fn plain(fields: &'static [&'static str]) -> ObjectNames {
    ObjectNames { fields, objects: &[] }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnknownField {
    path: String,
    near: Option<&'static str>,
}

impl fmt::Display for UnknownField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown field {}", self.path)?;
        self.near.map_or(Ok(()), |near| write!(f, ": did you mean {near}?"))
    }
}

impl ObjectNames {
    /// The unknown fields of a definition, or of a list of definitions.
    pub fn unknown_fields(&'static self, definition: &Value) -> Vec<UnknownField> {
        let mut found = Vec::new();
        self.find(definition, "", &mut found);
        found
    }

    fn find(&'static self, value: &Value, path: &str, found: &mut Vec<UnknownField>) {
        match value {
            Value::Array(items) => {
                let items = items.iter().enumerate();
                items.for_each(|(i, item)| self.find(item, &format!("{path}({i})"), found));
            }
            Value::Object(fields) => {
                for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
                    let path = format!("{path}/{}", shortened(name));
                    if let Some((_, object)) = self.objects.iter().find(|(known, _)| known == name) {
                        object.find(value, &path, found);
                    } else if !self.fields.contains(&name.as_str()) && !is_comment(name) {
                        let objects = self.objects.iter().map(|(known, _)| *known);
                        let near = nearest(name, self.fields.iter().copied().chain(objects));
                        found.push(UnknownField { path, near });
                    }
                }
            }
            _ => {}
        }
    }
}

/// JSON has no comments, so people write `"_comment": "…"` or `"//": "…"`.
fn is_comment(name: &str) -> bool {
    !name.starts_with(|c: char| c.is_alphanumeric()) || name.eq_ignore_ascii_case("comment")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    static INNER: ObjectNames = ObjectNames { fields: &["image"], objects: &[] };
    static OUTER: ObjectNames =
        ObjectNames { fields: &["instances", "labels"], objects: &[("docker", &INNER), ("apps", &OUTER)] };

    #[test]
    fn unknown_fields_are_found_at_every_level() {
        let found = |definition: &Value| {
            let fields = OUTER.unknown_fields(definition);
            fields.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        let wrong = json!({
            "instnaces": 1, "_comment": "x", "//": "y", "other": null,
            "apps": [{"labels": {"any": "thing"}}, {"docker": {"Image": "a", "zzzz": {"image": "b"}}}],
        });
        assert_eq!(
            found(&wrong),
            "unknown field /apps(1)/docker/Image: did you mean image?; unknown field /apps(1)/docker/zzzz; unknown field \
             /instnaces: did you mean instances?"
        );
        assert_eq!(found(&json!([{"instances": 1}, 2, "x"])), "");
    }
}

//! Reads fields of JSON and collects errors by path.
//!
//! Marathon has two kinds of errors, and shows the second only if there is none of the first. A value of the wrong type
//! or out of range gets a code such as `error.min`, followed here by an explanation. A broken rule gets Marathon's
//! message, because programs may depend on it; a second message may explain it.

use std::cell::RefCell;
use std::collections::BTreeMap;

use api::fields::shortened;
use model::Milli;
use model::docker::Parameters;
use model::secrets::FileMode;
use serde_json::Value;

/// Maximum number of paths in one response.
const MAX_PATHS: usize = 100;

/// Paths, each with its errors.
type Errors = Vec<(String, Vec<String>)>;

/// The errors of an invalid body, by path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Invalid {
    /// Values of the wrong type or out of range. Each has a code and an explanation.
    Types(Vec<(String, Vec<String>)>),
    Rules(Vec<(String, Vec<String>)>),
}

/// Collects errors and warnings while a body is read.
#[derive(Debug, Default)]
struct Problems {
    types: RefCell<Errors>,
    rules: RefCell<Errors>,
    /// Values that are accepted but have no effect.
    ignored: RefCell<Errors>,
}

/// Adds messages to the errors of a path, without duplicates. Paths beyond [`MAX_PATHS`] are dropped.
fn add(errors: &RefCell<Errors>, path: &str, messages: &[&str]) {
    let mut errors = errors.borrow_mut();
    let path = if path.is_empty() { "/" } else { path };
    let index = match errors.iter().position(|(existing, _)| existing == path) {
        Some(index) => index,
        None if errors.len() == MAX_PATHS => return,
        None => {
            errors.push((path.to_owned(), Vec::new()));
            errors.len() - 1
        }
    };
    // A field may be read more than once.
    for error in messages {
        if !errors[index].1.iter().any(|existing| existing == error) {
            errors[index].1.push((*error).to_owned());
        }
    }
}

/// Reads a body with `read`. Returns the result, or all errors that were reported on the body's fields.
pub fn validate<T>(body: &Value, read: impl FnOnce(&Field<'_>) -> T) -> Result<T, Invalid> {
    let problems = Problems::default();
    let value = read(&Field::new(body, &problems));
    match (problems.types.take(), problems.rules.take()) {
        (types, _) if !types.is_empty() => Err(Invalid::Types(types)),
        (_, rules) if !rules.is_empty() => Err(Invalid::Rules(rules)),
        _ => Ok(value),
    }
}

/// Reads a body with `read`. Returns the path and the reason of each value that is accepted but has no effect.
pub fn ignored_values<T>(body: &Value, read: impl FnOnce(&Field<'_>) -> T) -> Vec<String> {
    let problems = Problems::default();
    read(&Field::new(body, &problems));
    problems.ignored.take().iter().map(|(path, reasons)| format!("{path}: {}", reasons.join(", "))).collect()
}

/// A value in a body with its path. `null` in an object counts as missing.
#[derive(Clone)]
pub struct Field<'a> {
    value: Option<&'a Value>,
    path: String,
    /// Length of the path to the surrounding app: errors about rules have paths from there.
    app: usize,
    problems: &'a Problems,
}

impl<'a> Field<'a> {
    fn new(value: &'a Value, problems: &'a Problems) -> Field<'a> {
        Field { value: Some(value).filter(|value| !value.is_null()), path: String::new(), app: 0, problems }
    }

    /// A child field whose path is this one's followed by `step`.
    fn at(&self, value: Option<&'a Value>, step: &str) -> Field<'a> {
        Field { value, path: format!("{}{step}", self.path), ..*self }
    }

    /// The same value as the root of an app.
    pub fn as_app(&self) -> Field<'a> {
        Field { app: self.path.len(), ..self.clone() }
    }

    pub fn is_given(&self) -> bool {
        self.value.is_some()
    }

    /// Whether the value is missing or `null`.
    pub fn is_null(&self) -> bool {
        self.value.is_none_or(Value::is_null)
    }

    /// The value as it was sent.
    pub fn raw(&self) -> Option<&'a Value> {
        self.value
    }

    pub fn is_text(&self) -> bool {
        self.value.is_some_and(Value::is_string)
    }

    pub fn is_list(&self) -> bool {
        self.value.is_some_and(Value::is_array)
    }

    /// Reports that the value breaks a rule.
    pub fn refuse(&self, rule: &str) {
        add(&self.problems.rules, &self.path[self.app..], &[rule]);
    }

    /// Reports that the value breaks a rule, with an explanation.
    pub fn refuse_because(&self, rule: &str, why: &str) {
        add(&self.problems.rules, &self.path[self.app..], &[rule, why]);
    }

    /// Reports that the value is accepted but has no effect.
    pub fn ignore(&self, why: &str) {
        add(&self.problems.ignored, &self.path, &[why]);
    }

    /// Reports that a value below this one breaks a rule.
    pub fn refuse_at(&self, path: &str, rule: &str) {
        self.below(path).refuse(rule);
    }

    /// A path below this one, to report errors there.
    pub fn below(&self, path: &str) -> Field<'a> {
        self.at(None, path)
    }

    /// Reports a value that has the right type, but isn't allowed.
    pub fn invalid(&self, code: &str, why: &str) {
        add(&self.problems.types, &self.path, &[code, why]);
    }

    /// Reports that a required value is missing.
    pub fn missing(&self, why: &str) {
        self.invalid("error.path.missing", why);
    }

    /// Reports the value as missing unless it is present, and returns it.
    pub fn required(&self, why: &str) -> Field<'a> {
        if !self.is_given() {
            self.missing(why);
        }
        self.clone()
    }

    /// Reports a value of the wrong type.
    fn mistyped(&self, code: &str, expected: &str) {
        let found = match self.value {
            Some(Value::Array(_)) => "a list".to_owned(),
            Some(Value::Object(_)) => "an object".to_owned(),
            Some(value) => shortened(&value.to_string()),
            None => "nothing".to_owned(),
        };
        self.invalid(code, &format!("expected {expected}, found {found}"));
    }

    /// The member `name` of an object. It is missing if it is `null`, or if this is no object.
    pub fn get(&self, name: &str) -> Field<'a> {
        let value = self.value.and_then(|value| value.get(name)).filter(|value| !value.is_null());
        self.at(value, &format!("/{name}"))
    }

    /// Whether this is an object or missing; otherwise reports an error.
    pub fn expect_object(&self) -> bool {
        let is_acceptable = self.value.is_none_or(Value::is_object);
        if !is_acceptable {
            self.mistyped("error.expected.jsobject", "an object");
        }
        is_acceptable
    }

    /// The value if it is an object. Reports any other type.
    pub fn object(&self) -> Option<&Field<'a>> {
        (self.is_given() && self.expect_object()).then_some(self)
    }

    pub fn text(&self) -> Option<String> {
        match self.value? {
            Value::String(text) => Some(text.clone()),
            _ => {
                self.mistyped("error.expected.jsstring", "a text");
                None
            }
        }
    }

    /// A string that must not be empty if it is present.
    pub fn filled_text(&self) -> Option<String> {
        let text = self.text()?;
        if text.trim().is_empty() {
            self.invalid("error.minLength", "must not be empty");
        }
        Some(text)
    }

    /// A string, or a number or boolean converted to one.
    pub fn loose_text(&self) -> Option<String> {
        match self.value? {
            value @ (Value::Number(_) | Value::Bool(_)) => Some(value.to_string()),
            _ => self.text(),
        }
    }

    /// A number, or a string with one.
    pub fn number(&self) -> Option<f64> {
        let number = match self.value? {
            Value::Number(number) => number.as_f64(),
            Value::String(text) => text.trim().parse::<f64>().ok().filter(|number| number.is_finite()),
            _ => None,
        };
        if number.is_none() {
            self.mistyped("error.expected.jsnumber", "a number");
        }
        number
    }

    /// An integer that fits into its type, and into Marathon's 32 bits.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    pub fn whole<T: TryFrom<u64>>(&self) -> Option<T> {
        let number = self.number()?;
        if number.fract() != 0.0 || number > f64::from(i32::MAX) {
            let why = if number.fract() == 0.0 { "is too large" } else { "must be a whole number" };
            self.invalid("error.expected.int", why);
            return None;
        }
        if number < 0.0 {
            self.invalid("error.min", "must be at least 0");
            return None;
        }
        let fitting = T::try_from(number as u64).ok();
        if fitting.is_none() {
            self.invalid("error.max", "is too large");
        }
        fitting
    }

    /// A non-negative number with three decimals.
    pub fn amount(&self) -> Option<Milli> {
        let number = self.number()?;
        let amount = Milli::from_f64(number).filter(|amount| *amount >= Milli::ZERO);
        if amount.is_none() && number < 0.0 {
            self.invalid("error.min", "must be at least 0");
        } else if amount.is_none() {
            self.invalid("error.max", "is too large");
        }
        amount
    }

    /// Octal digits in a string. A number is refused, because it may or may not have been meant as octal.
    pub fn file_mode(&self) -> Option<FileMode> {
        // A value of another type is parsed as "", so that it gets the error of an invalid mode.
        let text = if self.is_text() { self.text() } else { self.is_given().then(String::new) };
        text?.parse::<FileMode>().map_err(|why| self.refuse(&why.to_string())).ok()
    }

    /// A boolean, or a string with one.
    pub fn boolean(&self) -> Option<bool> {
        match self.value? {
            Value::Bool(value) => Some(*value),
            Value::String(text) if text.trim().eq_ignore_ascii_case("true") => Some(true),
            Value::String(text) if text.trim().eq_ignore_ascii_case("false") => Some(false),
            _ => {
                self.mistyped("error.expected.jsboolean", "true or false");
                None
            }
        }
    }

    /// The items of a list; `None` if it is missing. A `null` item has the wrong type.
    pub fn list(&self) -> Option<Vec<Field<'a>>> {
        match self.value? {
            Value::Array(items) => {
                let items = items.iter().enumerate();
                Some(items.map(|(i, item)| self.at(Some(item), &format!("({i})"))).collect())
            }
            _ => {
                self.mistyped("error.expected.jsarray", "a list");
                None
            }
        }
    }

    /// The items of a list; empty if it is missing.
    pub fn items(&self) -> Vec<Field<'a>> {
        self.list().unwrap_or_default()
    }

    /// The items of a list of objects; `None` if it is missing.
    pub fn list_of_objects(&self) -> Option<Vec<Field<'a>>> {
        Some(self.list()?.into_iter().filter(Field::expect_object).collect())
    }

    /// The items of a list of objects; empty if it is missing.
    pub fn objects(&self) -> Vec<Field<'a>> {
        self.list_of_objects().unwrap_or_default()
    }

    pub fn texts(&self) -> Option<Vec<String>> {
        Some(self.list()?.iter().filter_map(Field::text).collect())
    }

    /// The entries of an object, including those that are `null`.
    pub fn entries(&self) -> Vec<(String, Field<'a>)> {
        if !self.expect_object() {
            return Vec::new();
        }
        let Some(Value::Object(entries)) = self.value else { return Vec::new() };
        entries.iter().map(|(key, value)| (key.clone(), self.at(Some(value), &format!("/{key}")))).collect()
    }

    /// An object whose values are strings.
    pub fn map(&self) -> BTreeMap<String, String> {
        let texts = self.entries().into_iter();
        texts.filter_map(|(key, field)| Some((key, field.loose_text()?))).collect()
    }

    /// One of several keywords, in any letter case.
    pub fn word<T: Copy>(&self, words: &[(&str, T)]) -> Option<T> {
        let text = self.value?.as_str().unwrap_or_default().trim();
        let matching = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
        if matching.is_none() {
            let allowed: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            self.mistyped("error.unknown.enum.literal", &format!("one of {}", allowed.join(", ")));
        }
        matching.map(|(_, value)| *value)
    }

    /// Reports an option of `docker run` that is invalid, unsupported or without effect.
    pub fn check_docker_option(&self, key: &str, value: &str) {
        if let Err(why) = Parameters::default().add(key, value) {
            self.refuse(&why.to_string());
        } else if Parameters::is_without_effect(key) {
            self.ignore(&format!("'{}' has no effect without Docker", shortened(key)));
        }
    }

    /// Reports each of these fields that is in use as unsupported. `false` and empty lists or objects don't count.
    pub fn refuse_given(&self, names: &[&str], why: &str) {
        let is_used = |value: &Value| match value {
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
            Value::Bool(value) => *value,
            Value::Null => false,
            Value::Number(_) | Value::String(_) => true,
        };
        let used_fields =
            names.iter().map(|name| self.get(name)).filter(|field| field.value.is_some_and(is_used));
        used_fields.for_each(|field| field.refuse(why));
    }
}

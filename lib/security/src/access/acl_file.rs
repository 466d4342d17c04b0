//! Parses Mesos' ACL files.
//!
//! Mesos ignores unknown names, so a rule with a typo protects nothing. Here such a file is refused, with the place of
//! the error. Other irregular forms that Mesos reads as they were meant are accepted with a remark.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use model::flags::{BadFlag, invalid_flag};
use model::text::nearest;
use serde_json::{Map, Value};

use super::acls::{Acls, Entity, Rule};
use super::{Action, ObjectKind};

/// Endpoints that `get_endpoints` can name.
pub const ENDPOINTS: [&str; 6] = [
    "/containerizer/debug",
    "/containers",
    "/files/debug",
    "/logging/toggle",
    "/metrics/snapshot",
    "/monitor/statistics",
];

/// Names of older versions that Mesos 1.11 ignores, with their successors.
const REPLACED: [(&str, &str); 3] = [
    ("set_quotas", "update_quotas"),
    ("remove_quotas", "update_quotas"),
    ("shutdown_frameworks", "teardown_frameworks"),
];

/// An error or irregularity in an ACL file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remark {
    /// Such as `run_tasks[0].users`; empty for the whole file.
    place: String,
    text: String,
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.place.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.place, self.text)
    }
}

#[derive(Default)]
struct Reader {
    errors: Vec<Remark>,
    remarks: Vec<Remark>,
}

impl Acls {
    /// Parses a file, and returns remarks about it for the log.
    ///
    /// # Errors
    /// All errors of the file.
    pub fn parse(text: &str) -> Result<(Acls, Vec<Remark>), Vec<Remark>> {
        let file_error = |text: String| vec![Remark { place: String::new(), text }];
        let file =
            serde_json::from_str(text).map_err(|error| file_error(format!("invalid JSON: {error}")))?;
        let Value::Object(file) = file else {
            return Err(file_error(
                r#"expected an object: {"permissive": …, "run_tasks": […], …}"#.to_owned(),
            ));
        };

        let mut reader = Reader::default();
        if let Some(name) = repeated_key(text) {
            reader.error(name, "this list appears twice; Mesos ignores the rules of the first");
        }

        let mut acls = Acls { permissive: true, rules: BTreeMap::new() };
        for (name, value) in &file {
            if name == "permissive" {
                acls.permissive = reader.permissive(value);
            } else if let Some(action) = Action::named(name).filter(|action| action.has_acl()) {
                acls.rules.insert(action, reader.rules(name, action, value));
            } else {
                reader.error(name, unknown_list(name));
            }
        }

        reader.check_strict(&acls);
        if reader.errors.is_empty() { Ok((acls, reader.remarks)) } else { Err(reader.errors) }
    }

    /// Reads the value of `--acls`, and logs the remarks about it.
    pub fn load(value: Option<&str>) -> Result<Option<Arc<Acls>>, BadFlag> {
        let Some(value) = value else { return Ok(None) };
        let (acls, remarks) = Acls::of_flag(value)?;
        remarks.iter().for_each(|remark| tracing::warn!("--acls: {remark}"));
        Ok(Some(acls.into()))
    }

    /// Reads the value of `--acls`. Mesos: JSON, or the path of a file with it.
    pub(super) fn of_flag(value: &str) -> Result<(Acls, Vec<Remark>), BadFlag> {
        let path = value.strip_prefix("file://").or(value.starts_with('/').then_some(value));
        let refused = |why: &str| invalid_flag("acls", path.unwrap_or("…"), why);
        let text = match path {
            Some(path) => read_text(path).map_err(|why| refused(&why))?,
            None => value.to_owned(),
        };
        Acls::parse(&text)
            .map_err(|errors| refused(&errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")))
    }
}

fn read_text(path: &str) -> Result<String, String> {
    let (bytes, _) =
        crate::file::read("acls", path.as_ref(), "a file with ACLs").map_err(|error| match error {
            crate::BadFile::Content { why, .. } => why,
            crate::BadFile::Read { source, .. } | crate::BadFile::Write { source, .. } => {
                format!("can't be read: {source}")
            }
        })?;
    plain_text::decode(&bytes).map_err(|why| why.to_string())
}

impl Reader {
    fn error(&mut self, place: &str, text: impl Into<String>) {
        self.errors.push(Remark { place: place.to_owned(), text: text.into() });
    }

    fn remark(&mut self, place: &str, text: impl Into<String>) {
        self.remarks.push(Remark { place: place.to_owned(), text: text.into() });
    }

    /// Warns about missing lists without which a file with `permissive: false` stops the whole cluster.
    fn check_strict(&mut self, acls: &Acls) {
        let needed = [
            (Action::RegisterAgent, "no agent can register"),
            (Action::RegisterFramework, "no scheduler can register"),
            (Action::RunTask, "no task can start"),
        ];
        for (action, effect) in needed {
            if !acls.permissive && acls.rules.get(&action).is_none_or(Vec::is_empty) {
                self.remark(action.row().name, format!("missing, and permissive is false, so that {effect}"));
            }
        }
    }

    /// Reads the field `permissive`. An invalid value is recorded as an error, and gives false.
    fn permissive(&mut self, value: &Value) -> bool {
        match value {
            Value::Bool(value) => return *value,
            Value::String(text) if text == "true" || text == "false" => {
                self.remark("permissive", format!("write {text} without quotes"));
                return text == "true";
            }
            _ => self.error("permissive", "expected true or false"),
        }
        false
    }

    /// Reads the rules of the list `name`. Errors are recorded, and rules that can't be read are left out.
    fn rules(&mut self, name: &str, action: Action, value: &Value) -> Vec<Rule> {
        match value {
            Value::Array(rules) => {
                let numbered = rules.iter().enumerate();
                numbered.filter_map(|(i, rule)| self.rule(&format!("{name}[{i}]"), action, rule)).collect()
            }
            Value::Object(_) => {
                self.remark(name, "this is a single rule; write it as a list, [{…}]");
                self.rule(name, action, value).into_iter().collect()
            }
            Value::Null => Vec::new(),
            _ => {
                self.error(name, "expected a list of rules");
                Vec::new()
            }
        }
    }

    /// Reads one rule, and records its errors and remarks under `place`, such as `run_tasks[0]`. Even a rule with errors may be
    /// returned, since any error fails the whole file.
    fn rule(&mut self, place: &str, action: Action, value: &Value) -> Option<Rule> {
        let row = action.row();
        let Value::Object(fields) = value else {
            self.error(place, format!("expected {{\"principals\": …, \"{}\": …}}", row.objects));
            return None;
        };
        for name in fields.keys().filter(|name| *name != "principals" && *name != row.objects) {
            self.error(
                &format!("{place}.{name}"),
                format!("unknown; a rule has principals and {}", row.objects),
            );
        }
        let principals = self.entity(place, "principals", fields);
        let objects = self.entity(place, row.objects, fields);
        let (principals, objects) = (principals?, objects?);
        if let Entity::Some(values) = &objects {
            self.check_listed_objects(&format!("{place}.{}", row.objects), action, values);
        }
        Some(Rule { principals, objects })
    }

    /// Records the errors and remarks for a rule that lists its objects by name.
    fn check_listed_objects(&mut self, place: &str, action: Action, values: &[String]) {
        let kind = action.row().kind;
        // Mesos: such values are accepted, and never match.
        let is_impossible = |role: &&String| {
            let role = role.strip_suffix("/%").unwrap_or(role);
            role.contains('%') || role.split('/').any(str::is_empty)
        };
        if kind == ObjectKind::Roles
            && let Some(role) = values.iter().find(is_impossible)
        {
            self.remark(place, format!("no role can be named {role}; eng/% covers all below eng"));
        }
        if action == Action::MarkAgentGone {
            self.remark(place, "this rule never applies: this list applies to all agents together");
        } else if kind == ObjectKind::Whole {
            self.error(place, "only {\"type\": \"ANY\"} or {\"type\": \"NONE\"} is allowed here");
        }
        if action == Action::GetEndpoint {
            for path in values.iter().filter(|path| !ENDPOINTS.contains(&path.as_str())) {
                let known = ENDPOINTS.join(", ");
                self.error(place, format!("{path} can't be protected by this list, only {known}"));
            }
        }
    }

    /// Reads the field `name` of a rule: its principals or its objects. `None` means that an error was recorded.
    fn entity(&mut self, place: &str, name: &str, fields: &Map<String, Value>) -> Option<Entity> {
        let place = format!("{place}.{name}");
        let Some(value) = fields.get(name) else {
            self.error(&place, "missing");
            return None;
        };
        let Value::Object(entity) = value else {
            self.error(&place, "expected {\"values\": […]}, {\"type\": \"ANY\"} or {\"type\": \"NONE\"}");
            return None;
        };

        for name in entity.keys().filter(|name| *name != "type" && *name != "values") {
            self.error(&format!("{place}.{name}"), "unknown; expected type or values");
        }
        let values = self.values(&place, entity.get("values"))?;

        // A type that is not a string becomes "", which is reported as unknown below.
        let kind = match entity.get("type") {
            None | Some(Value::Null) => "SOME",
            Some(Value::String(kind)) => kind,
            Some(_) => "",
        };
        if matches!(kind, "ANY" | "NONE") && !values.is_empty() {
            self.remark(&place, format!("the values have no effect, because the type is {kind}"));
        }

        match kind {
            "ANY" => Some(Entity::Any),
            "NONE" => Some(Entity::None),
            "SOME" => {
                if values.is_empty() {
                    self.remark(&place, "this list is empty, so the rule never applies");
                }
                Some(Entity::Some(values))
            }
            other => {
                let upper = other.to_uppercase();
                let has_wrong_case = ["SOME", "ANY", "NONE"].contains(&upper.as_str());
                let hint = if has_wrong_case {
                    format!("write {upper} in capitals")
                } else {
                    "expected SOME, ANY or NONE".into()
                };
                self.error(&format!("{place}.type"), format!("{other:?} is unknown; {hint}"));
                None
            }
        }
    }

    /// Reads the `values` of an entity, which are empty if absent. `None` means that an error was recorded.
    fn values(&mut self, place: &str, values: Option<&Value>) -> Option<Vec<String>> {
        let place = format!("{place}.values");
        match values {
            None | Some(Value::Null) => Some(Vec::new()),
            Some(Value::String(text)) => {
                self.remark(&place, format!("this is a single value; write it as a list, [{text:?}]"));
                Some(vec![text.clone()])
            }
            Some(Value::Array(list)) => {
                let texts: Option<Vec<String>> =
                    list.iter().map(|value| value.as_str().map(str::to_owned)).collect();
                if texts.is_none() {
                    self.error(&place, "expected quoted strings");
                }
                texts
            }
            Some(_) => {
                self.error(&place, "expected a list of strings");
                None
            }
        }
    }
}

/// A key that the outermost object of a JSON text has more than once.
fn repeated_key(text: &str) -> Option<&str> {
    let mut depth = 0;
    // Inside a string literal, the offset of its first character.
    let mut string_start = None;
    let mut escaped = false;
    let mut last_string = "";
    let mut seen = BTreeSet::new();
    for (i, c) in text.char_indices() {
        match (string_start, c) {
            (Some(_), _) if escaped => escaped = false,
            (Some(_), '\\') => escaped = true,
            (Some(from), '"') => (last_string, string_start) = (&text[from..i], None),
            (Some(_), _) => {}
            (None, '"') => string_start = Some(i + 1),
            (None, '{' | '[') => depth += 1,
            (None, '}' | ']') => depth -= 1,
            (None, ':') if depth == 1 && !seen.insert(last_string) => return Some(last_string),
            (None, _) => {}
        }
    }
    None
}

/// The message for a name that no list has.
fn unknown_list(name: &str) -> String {
    if let Some((_, successor)) = REPLACED.iter().find(|(old, _)| *old == name) {
        return format!("older versions of Mesos had this list, and 1.11 ignores it; write {successor}");
    }
    let lists = Action::ALL.iter().filter(|action| action.has_acl()).map(|action| action.row().name);
    match nearest(&name.to_lowercase(), lists.chain(["permissive"])) {
        Some(suggestion) => format!("unknown; did you mean {suggestion}?"),
        None => "there is no such list".to_owned(),
    }
}

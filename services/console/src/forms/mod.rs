//! Forms to create and edit apps and jobs.
//!
//! A form shows a part of a definition. Only changed inputs are written back, so the rest of the definition stays as
//! it is. `fields` describes the inputs, `app` and `job` map them to definitions, and `merge` keeps what others
//! have changed meanwhile.

mod app;
mod fields;
mod job;
mod merge;
mod secrets;
mod values;
mod volumes;

use api::definition::{APP_STATUS_KEYS, AppDefinition, JOB_STATUS_KEYS, JobDefinition};
use serde_json::{Value, json};
use wire::query::Query;

pub use fields::{Group, Kind};
pub use merge::{Conflict, Versions};
pub use values::Values;

/// Kind of definition that a form edits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    App,
    Job,
}

impl Subject {
    /// Initial definition in the form of a new app or job.
    pub fn new_definition(self) -> Value {
        match self {
            Subject::App => json!({"instances": 1, "cpus": 0.1, "mem": 128}),
            Subject::Job => json!({"schedule": "30 3 * * *", "cpus": 0.1, "mem": 128, "retries": 2}),
        }
    }

    /// Removes the fields that the scheduler has added.
    pub fn without_status(self, mut definition: Value) -> Value {
        let is_status = |key: &str| match self {
            // Marathon: responses repeat the ports in their oldest format.
            Subject::App => key == "ports" || APP_STATUS_KEYS.contains(&key),
            Subject::Job => JOB_STATUS_KEYS.contains(&key),
        };
        if let Some(fields) = definition.as_object_mut() {
            fields.retain(|name, _| !is_status(name));
        }
        definition
    }

    fn read(self, definition: &Value) -> Values {
        match self {
            Subject::App => app::read(&AppDefinition::from_json(definition)),
            Subject::Job => job::read(&JobDefinition::from_json(definition)),
        }
    }

    /// The inputs of a form, with the values of a definition or with those that the user has entered.
    pub fn inputs(self, definition: &Value, typed: Option<&Query>, is_new: bool) -> Vec<Group> {
        let sections = match self {
            Subject::App => app::SECTIONS,
            Subject::Job => job::SECTIONS,
        };
        let mut values = self.read(definition);
        if let Some(typed) = typed {
            values.take_typed(typed, sections);
        }
        fields::groups(sections, &values, is_new)
    }

    /// Applies the entered values to the definition that the form showed.
    ///
    /// # Errors
    /// An error message for each invalid input.
    pub fn write(self, definition: &Value, typed: &Query) -> Result<Value, Vec<String>> {
        if !definition.is_object() {
            return Err(vec!["The definition is not a JSON object.".to_owned()]);
        }
        let shown = self.read(definition);
        let typed = values::Typed::new(&shown, typed);
        let mut errors = Vec::new();
        let changed = match self {
            Subject::App => app::write(AppDefinition::from_json(definition), &typed, &mut errors).to_json(),
            Subject::Job => job::write(JobDefinition::from_json(definition), &typed, &mut errors).to_json(),
        };
        if errors.is_empty() { Ok(changed) } else { Err(errors) }
    }

    /// Prepares a definition from the form for saving. Until then it may be incomplete.
    pub fn complete(self, definition: &mut Value) -> Result<(), String> {
        let (field, advice) = match self {
            Subject::App => ("id", "Path: give the app a path such as /shop/web"),
            Subject::Job => {
                job::keep_idle(definition);
                ("name", "Name: give the job a name")
            }
        };
        if definition[field].as_str().is_none_or(str::is_empty) { Err(advice.to_owned()) } else { Ok(()) }
    }
}

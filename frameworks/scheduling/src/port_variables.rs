//! The label that turns off the variables with a task's host and ports.

use std::collections::BTreeMap;

use model::endpoints::PORT_VARIABLES_LABEL;

use crate::json::Field;

/// Whether the tasks of a definition with these labels get the variables.
pub fn has_port_variables(labels: &BTreeMap<String, String>) -> bool {
    labels.get(PORT_VARIABLES_LABEL).is_none_or(|value| !value.trim().eq_ignore_ascii_case("false"))
}

/// Refuses a definition whose label is neither true nor false.
pub fn check_port_variables(definition: &Field<'_>, labels: &BTreeMap<String, String>) {
    let value = labels.get(PORT_VARIABLES_LABEL);
    // `has_port_variables` holds for every value but "false".
    if has_port_variables(labels) && value.is_some_and(|value| !value.trim().eq_ignore_ascii_case("true")) {
        definition.refuse_at(&format!("/labels/{PORT_VARIABLES_LABEL}"), "must be 'true' or 'false'");
    }
}

//! Reads placement constraints.

use api::constraints::Rule;
use scheduling::json::Field;

use crate::logic::spec::{BadConstraint, Constraint, Operator};

/// Reads an app's constraints: `[["hostname", "UNIQUE"]]`.
pub(super) fn read(field: &Field<'_>) -> Vec<Constraint> {
    field.items().iter().filter_map(read_one).collect()
}

fn read_one(field: &Field<'_>) -> Option<Constraint> {
    // The items are field, operator and value. A `null` value (index 2) counts as missing.
    let present_items = field.list()?.into_iter().enumerate().filter(|(i, item)| *i != 2 || !item.is_null());
    let items: Vec<String> = present_items.filter_map(|(_, item)| item.loose_text()).collect();
    if items.len() > 1 && items[0].is_empty() {
        field.refuse_because("illegal constraint specification", "the field's name is empty");
        return None;
    }
    accept(field, Constraint::from_items(&items))
}

/// Reads the constraints of a pod: `[{"fieldName": "hostname", "operator": "UNIQUE"}]`.
pub(super) fn read_objects(field: &Field<'_>) -> Vec<Constraint> {
    let read = |item: &Field<'_>| {
        let needed = |name| item.get(name).required("a constraint needs a fieldName and an operator").text();
        let (name, operator) = needed("fieldName").zip(needed("operator"))?;
        let value = item.get("value").loose_text();
        if name.is_empty() {
            item.refuse("missing field for constraint declaration");
        }
        accept(item, Constraint::new(&name, &operator, value.as_deref()))
    };
    field.objects().iter().filter_map(read).collect()
}

/// The constraint if it is valid; otherwise reports the error.
fn accept(field: &Field<'_>, constraint: Result<Constraint, BadConstraint>) -> Option<Constraint> {
    let constraint = constraint.map_err(|bad| refuse(field, &bad)).ok()?;
    if matches!((&constraint.operator, &constraint.rule), (Operator::Is, Rule::Is(value)) if !is_text_or_number(value))
    {
        field.refuse(IS_TAKES_TEXT);
    }
    Some(constraint)
}

const IS_TAKES_TEXT: &str = "IS only supports Mesos text and float values (see http://mesos.apache.org/documentation/\
                             latest/attributes-resources/)";

fn is_text_or_number(value: &str) -> bool {
    value.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'/' | b'.' | b'-'))
}

/// Reports an invalid constraint with Marathon's message for it.
fn refuse(field: &Field<'_>, error: &BadConstraint) {
    match error {
        BadConstraint::Length => field.refuse("Each constraint must have either 2 or 3 fields"),
        BadConstraint::Operator(_) => field.refuse_because(
            "operator must be one of the following UNIQUE, CLUSTER, GROUP_BY, LIKE, MAX_PER, UNLIKE or IS",
            &error.to_string(),
        ),
        BadConstraint::Surplus => field.refuse("UNIQUE does not accept a value"),
        BadConstraint::Missing("LIKE" | "UNLIKE") => {
            field.refuse("LIKE and UNLIKE require a non-empty, regular expression value");
        }
        BadConstraint::Missing("MAX_PER") | BadConstraint::Number("MAX_PER", _) => {
            field.refuse("MAX_PER requires an integer value");
        }
        BadConstraint::Number(..) => {
            field.refuse("GROUP BY must define an integer value or else no value at all");
        }
        BadConstraint::Missing(_) => field.refuse(IS_TAKES_TEXT),
        BadConstraint::Expression(..) => {
            field.refuse_because("is not a valid regular expression", &error.to_string());
        }
    }
}

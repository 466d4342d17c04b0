//! The field `resourceLimits` of an app, a pod's container or a job.

use model::Milli;
use serde::{Deserialize, Serialize};

use crate::json::{Field, shortened};
use crate::milli;

/// Limits up to which a task may use more than it requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ResourceLimits {
    /// Number of CPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<Limit>,
    /// Memory in MB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mem: Option<Limit>,
}

/// The limit of one resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Limit {
    /// As much as the agent has.
    Unlimited,
    /// At most this amount.
    #[serde(untagged)]
    Most(#[serde(with = "milli")] Milli),
}

impl ResourceLimits {
    /// Reads the limits of a definition that requests these amounts, with Marathon's messages.
    pub fn read(definition: &Field<'_>, cpus: Milli, mem: Milli) -> Option<ResourceLimits> {
        let field = definition.get("resourceLimits");
        let field = field.object()?;
        Some(ResourceLimits { cpus: limit(&field.get("cpus"), cpus), mem: limit(&field.get("mem"), mem) })
    }

    /// The limits by the names of Mesos' resources.
    pub fn to_wire(self) -> Vec<(String, f64)> {
        let value = |limit| match limit {
            Limit::Most(max) => Milli::as_f64(max),
            Limit::Unlimited => f64::INFINITY,
        };
        let limits = [("cpus", self.cpus), ("mem", self.mem)];
        limits.into_iter().filter_map(|(name, limit)| Some((name.to_owned(), value(limit?)))).collect()
    }
}

/// Reads one limit: `unlimited`, or a number that must not be below the `request`.
fn limit(field: &Field<'_>, request: Milli) -> Option<Limit> {
    let word = if field.is_text() { field.text() } else { None };
    match word.as_deref().map(str::trim) {
        Some(word) if word.eq_ignore_ascii_case("unlimited") => Some(Limit::Unlimited),
        Some(word) if word.parse::<f64>().is_err() => {
            let word = shortened(word);
            field.refuse(&format!(
                "'{word}' is an invalid resource limit. It must be 'unlimited' or a number"
            ));
            None
        }
        _ => {
            let max = field.amount()?;
            if max < request {
                let request = request.as_f64();
                field.refuse(&format!(
                    "resource limit must be greater than or equal to requested resource ({request:?})"
                ));
            }
            Some(Limit::Most(max))
        }
    }
}

//! Reads definitions of jobs, in the formats of Chronos 2 and 3. Unusual notations are accepted; errors name the path
//! of each invalid value.

mod container;
pub(super) mod extensions;
mod job;
mod secrets;

use model::Milli;
use scheduling::json;
use serde_json::Value;

pub use api::fields::JOB;

use super::Refusal;
use crate::logic::{Definition, JobName, Time};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Defaults {
    pub cpus: Milli,
    /// Memory in MB.
    pub mem: Milli,
    /// Disk in MB.
    pub disk: Milli,
}

impl Default for Defaults {
    /// Chronos' defaults.
    fn default() -> Defaults {
        let millis = Milli::from_millis;
        Defaults { cpus: millis(100), mem: millis(128_000), disk: millis(256_000) }
    }
}

/// Reads the first JSON value of a body. The error has the position and a probable cause.
pub fn read_body(bytes: &[u8]) -> Result<Value, Refusal> {
    api::read_body(bytes).map_err(|why| Refusal::bad(why.to_string()))
}

/// Reads a job. A schedule without a start begins `now`. The error names each invalid part.
pub fn read_job(body: &Value, defaults: &Defaults, now: Time) -> Result<(JobName, Definition), Refusal> {
    let mut body = body.clone();
    extensions::remove_empty(&mut body);
    json::validate(&body, |field| job::read(field, defaults, now))?
        .ok_or_else(|| Refusal::bad("a job must be a JSON object"))
}

/// The name in a job's definition, if it has a valid one.
pub(super) fn read_name(body: &Value) -> Option<JobName> {
    json::validate(body, job::name).ok()?
}

/// Warnings about a job's fields that don't exist, and about values that have no effect here.
pub fn ignored(body: &Value, defaults: &Defaults, now: Time) -> Vec<String> {
    let values = json::ignored_values(body, |field| job::read(field, defaults, now));
    JOB.unknown_fields(body).iter().map(ToString::to_string).chain(values).collect()
}

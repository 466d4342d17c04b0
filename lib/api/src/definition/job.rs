//! The definition of a Chronos job.

use model::secrets::{SecretTarget, SecretUse};
use serde_json::{Number, Value};

use super::field::objects;
use super::{Container, Field, ResourceLimits, Scalars};

/// Keys that Chronos adds to a job in responses.
pub const JOB_STATUS_KEYS: [&str; 5] =
    ["errorCount", "errorsSinceLastSuccess", "lastError", "lastSuccess", "successCount"];

objects! {
    struct JobDefinition {
        name: String,
        group: String,
        schedule: String,
        time_zone as "scheduleTimeZone": String,
        parents: Vec<String>,
        epsilon: String,
        retries: Number,
        disabled: bool,
        command: String,
        shell: bool,
        arguments: Vec<String>,
        env as "environmentVariables": Vec<Variable>,
        secrets: Vec<JobSecret>,
        cpus: Number,
        mem: Number,
        disk: Number,
        resource_limits as "resourceLimits": ResourceLimits,
        container: Container,
        constraints: Vec<Vec<String>>,
        labels: Scalars,
        owner: String,
        description: String,
        success_count as "successCount": Number,
        errors_since_last_success as "errorsSinceLastSuccess": Number,
        last_success as "lastSuccess": String,
    }
    struct Variable { name: String, value: Value }
    struct JobSecret {
        source: String,
        variable: String,
        file: String,
        file_mode as "fileMode": String,
        pull_config as "pullConfig": bool,
    }
}

impl JobDefinition {
    /// Empty if it has none.
    pub fn image(&self) -> &str {
        self.container.get().map_or("", |container| container.image.as_str())
    }

    pub fn set_env(&mut self, env: impl IntoIterator<Item = (String, impl Into<Value>)>) {
        let variables = env.into_iter().map(|(name, value)| Variable {
            name: name.into(),
            value: Field::Typed(value.into()),
            unknown: None,
        });
        self.env = variables.collect();
    }
}

impl JobSecret {
    pub fn new(secret: &SecretUse) -> JobSecret {
        let base = JobSecret { source: secret.source.as_str().into(), ..JobSecret::default() };
        match secret.target.clone() {
            SecretTarget::Variable(name) => JobSecret { variable: name.into(), ..base },
            SecretTarget::File(path) => JobSecret { file: path.into(), ..base },
            SecretTarget::PullConfig => JobSecret { pull_config: true.into(), ..base },
        }
    }

    /// Where the secret goes. One with neither a variable nor a file counts as pull credentials.
    pub fn target(&self) -> SecretTarget {
        let variable = self.variable.get().cloned().map(SecretTarget::Variable);
        variable
            .or_else(|| self.file.get().cloned().map(SecretTarget::File))
            .unwrap_or(SecretTarget::PullConfig)
    }
}

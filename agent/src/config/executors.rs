//! Flags for executors: how long the agent waits for them, how they authenticate, and their default container.

use std::path::PathBuf;
use std::time::Duration;

use model::flags::BadFlag;
use serde_json::Value;
use wire::v1;

use crate::Flags;

/// Mesos: longest `--executor_reregistration_timeout`.
const MAX_REREGISTRATION_TIMEOUT: Duration = Duration::from_secs(15);

/// Treatment of custom executors.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Executors {
    /// Maximum time between the launch of an executor and its subscription. Mesos: 1 min.
    pub registration_timeout: Duration,
    /// Time that running executors have to subscribe again after a restart of the agent. Mesos: 2 s.
    pub reregistration_timeout: Duration,
    /// File with the key that signs their tokens. Mesos: executors get tokens as soon as there is a key, so that all of
    /// them have one when tokens become mandatory.
    pub token_key: Option<PathBuf>,
    /// Refuse calls without a token.
    pub needs_token: bool,
    /// Accept the messages of libmesos.
    pub accepts_libmesos: bool,
}

pub(super) fn executors(flags: &Flags) -> Result<Executors, BadFlag> {
    let reregistration_timeout = flags.executor_reregistration_timeout.get()?;
    if reregistration_timeout > MAX_REREGISTRATION_TIMEOUT {
        return Err(flags.executor_reregistration_timeout.invalid("expected at most 15secs"));
    }
    let token_key = flags.jwt_secret_key.path();
    let needs_token = flags.authenticate_http_executors.get()?;
    if needs_token && token_key.is_none() {
        let why = "no key to sign executor tokens; give --jwt_secret_key";
        return Err(flags.authenticate_http_executors.invalid_value("true", why));
    }
    Ok(Executors {
        registration_timeout: flags.executor_registration_timeout.get()?,
        reregistration_timeout,
        token_key,
        needs_token,
        accepts_libmesos: flags.libmesos.get()?,
    })
}

pub(super) fn default_container(flags: &Flags) -> Result<Option<v1::ContainerInfo>, BadFlag> {
    let flag = &flags.default_container_info;
    let Some(json) = flag.trimmed() else { return Ok(None) };
    let container: v1::ContainerInfo =
        wire::json::from_slice(json.as_bytes()).map_err(|why| flag.invalid(why))?;

    // Mesos ignores such settings, and tasks then run on the host's files or without their restrictions.
    let given: Value = serde_json::from_str(json).map_err(|why| flag.invalid(why))?;
    let understood: Value =
        serde_json::from_slice(&wire::json::to_vec(&container)).map_err(|why| flag.invalid(why))?;
    if let Some(key) = dropped_key(&given, &understood) {
        return Err(
            flag.invalid(format!("'{key}' is not a field of Mesos' ContainerInfo, or has an unknown value"))
        );
    }
    let has_image = container.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some());
    if container.r#type() == v1::container_info::Type::Mesos && container.docker.is_some() && !has_image {
        let why = r#"the type MESOS ignores 'docker'; write "mesos": {"image": {"type": "DOCKER", "docker": {"name": …}}}"#;
        return Err(flag.invalid(why));
    }
    Ok(Some(container))
}

/// The first key with a value in `given` that is missing from the message that was read from it. Comments don't count.
fn dropped_key<'a>(given: &'a Value, understood: &Value) -> Option<&'a str> {
    match (given, understood) {
        (Value::Array(items), _) => {
            items.iter().enumerate().find_map(|(index, item)| dropped_key(item, &understood[index]))
        }
        // A single value counts as a list of one.
        (Value::Object(_), Value::Array(_)) => dropped_key(given, &understood[0]),
        (Value::Object(fields), _) => fields.iter().find_map(|(key, value)| {
            let is_comment = !key.starts_with(char::is_alphanumeric) || key == "comment";
            let is_empty = value.is_null()
                || value.as_array().is_some_and(Vec::is_empty)
                || value.as_object().is_some_and(serde_json::Map::is_empty);
            match understood.get(key) {
                Some(kept) => dropped_key(value, kept),
                None if is_comment || is_empty => None,
                None => Some(key.as_str()),
            }
        }),
        _ => None,
    }
}

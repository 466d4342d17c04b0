//! Flags for executors: how long the agent waits for them, how they authenticate, and their default container.

use std::path::PathBuf;
use std::time::Duration;

use model::flags::BadFlag;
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
    wire::json::from_slice(json.as_bytes()).map(Some).map_err(|why| flag.invalid(why))
}

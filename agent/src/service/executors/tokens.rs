//! Tokens of executors: JSON Web Tokens by which an executor proves to its agent which one it is.

use std::fmt;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use model::ContainerId;
use security::authenticator::Unauthorized;
use security::credentials::SecretError;
use security::jwt::Key;
use security::{AccessError, GuardError};
use serde_json::{Map, Value};

use crate::config::Executors;
use crate::logic::RunId;

/// Mesos' authentication realm of executors.
const REALM: &str = "mesos-agent-executor";

/// Creates and verifies tokens. The key is read only at the start of the agent: executors keep their token for life.
#[derive(Clone, Debug)]
pub(crate) struct ExecutorTokens(Key);

/// The claims of a valid token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ExecutorClaims(Map<String, Value>);

impl ExecutorTokens {
    /// Reads the key, if there is one.
    pub(crate) fn load(settings: &Executors) -> Result<Option<ExecutorTokens>, GuardError> {
        let read = |path| Key::read("jwt_secret_key", path).map(ExecutorTokens);
        let tokens = settings.token_key.as_deref().map(read).transpose();
        tokens.map_err(|error| GuardError::Secret(SecretError::File(error)))
    }

    /// The token of an executor. Mesos: it has these claims, and never expires.
    pub(crate) fn issue(&self, run: &RunId) -> String {
        let claims = [
            ("fid", run.framework.as_str()),
            ("eid", run.executor.as_str()),
            ("cid", run.container.as_str()),
        ];
        self.0.sign(&claims.map(|(name, id)| (name.to_owned(), Value::from(id))).into_iter().collect())
    }

    /// The claims of a request's token.
    ///
    /// # Errors
    /// 401 with Mesos' challenges: there is no valid token.
    pub(crate) fn authenticate(&self, headers: &HeaderMap) -> Result<ExecutorClaims, AccessError> {
        let Some(header) = headers.get(AUTHORIZATION) else {
            return Err(unauthorized("Authentication is required", None));
        };
        let refused = |why: &str| unauthorized("The credentials are not valid", Some(why));
        // The scheme is echoed in a header below, so only letters and digits are accepted.
        let is_word = |(scheme, _): &(&str, &str)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let parts = header.to_str().ok().and_then(|header| header.trim().split_once(' ')).filter(is_word);
        let (scheme, token) = parts.ok_or_else(|| refused("Malformed 'Authorization' header"))?;
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Err(refused(&format!("Scheme '{scheme}' unrecognized")));
        }
        self.0.claims(token.trim_start()).map(ExecutorClaims).map_err(|why| refused(&why.to_string()))
    }
}

/// A 401 with a Bearer challenge. RFC 6750: only requests with credentials get a description of the error.
fn unauthorized(message: &'static str, why: Option<&str>) -> AccessError {
    let error = why.map(|why| format!(", error=\"invalid_token\", error_description=\"{why}\""));
    let challenges = format!("Bearer realm=\"{REALM}\"{}", error.unwrap_or_default());
    AccessError::Unauthorized(Unauthorized { challenges, message })
}

impl ExecutorClaims {
    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    /// The executor's container. Without a claim the id is empty, and belongs to no container.
    pub(crate) fn container(&self) -> ContainerId {
        ContainerId::new(self.text("cid").unwrap_or_default())
    }

    /// The reason to refuse a call in the name of this executor, if the token is that of another one. Mesos: 403 with
    /// these texts.
    pub(crate) fn refuse(&self, framework: &str, executor: &str) -> Option<String> {
        let ids = [("fid", "framework", framework), ("eid", "executor", executor)];
        let (claim, kind, id) = ids.into_iter().find(|(claim, _, id)| self.text(claim) != Some(*id))?;
        Some(format!(
            "Authenticated principal '{self}' does not contain an '{claim}' claim with the {kind} ID {id}, which is set in \
             the call"
        ))
    }

    /// The reason to refuse a call whose token belongs to an earlier run of the executor.
    pub(crate) fn refuse_container(&self) -> String {
        format!(
            "Authenticated principal '{self}' does not contain a 'cid' claim with the correct active ContainerID"
        )
    }
}

/// Mesos: a principal without a name is shown as JSON.
impl fmt::Display for ExecutorClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", serde_json::json!({ "claims": self.0 }))
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn run(framework: &str, executor: &str, container: &str) -> RunId {
        RunId {
            agent: "A-S0".into(),
            framework: framework.into(),
            executor: executor.into(),
            task: executor.into(),
            container: container.into(),
        }
    }

    fn tokens(key: u8) -> ExecutorTokens {
        ExecutorTokens(Key::new(&[key; 32]).unwrap())
    }

    fn with(header: &str) -> HeaderMap {
        HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_str(header).unwrap())])
    }

    #[test]
    fn token_is_valid_for_one_executor_only() {
        let tokens = tokens(1);
        let header = format!("Bearer {}", tokens.issue(&run("F", "x", "c")));
        let claims = tokens.authenticate(&with(&header)).unwrap();
        assert_eq!(claims.container(), "c".into());
        assert_eq!(claims.refuse("F", "x"), None);
        let why = claims.refuse("F", "y").unwrap();
        let principal = r#"'{"claims":{"cid":"c","eid":"x","fid":"F"}}'"#;
        assert!(why.contains(principal) && why.contains("an 'eid' claim with the executor ID y"), "{why}");
        assert!(claims.refuse("G", "x").unwrap().contains("an 'fid' claim with the framework ID G"));
    }

    #[test]
    fn auth_failures_return_the_mesos_challenges() {
        let challenges = |headers: &HeaderMap| match tokens(1).authenticate(headers) {
            Err(AccessError::Unauthorized(why)) => why.challenges,
            other => panic!("{other:?}"),
        };
        let plain = r#"Bearer realm="mesos-agent-executor""#;
        assert_eq!(challenges(&HeaderMap::new()), plain);
        let foreign = format!("Bearer {}", tokens(2).issue(&run("F", "x", "c")));
        for (header, why) in [
            ("x", "Malformed 'Authorization' header"),
            ("Basic bWU6eA==", "Scheme 'Basic' unrecognized"),
            ("Bearer a.b", "Invalid JWT: expected three parts"),
            (&foreign, "Invalid JWT: the signature is wrong"),
        ] {
            let expected = format!(r#"{plain}, error="invalid_token", error_description="{why}""#);
            assert_eq!(challenges(&with(header)), expected, "{header}");
        }
    }
}

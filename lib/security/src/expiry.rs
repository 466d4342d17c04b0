//! What the holder of a login or CI token is told about its expiry. It is read from the JWT, without the cluster.

use model::text::shell_word;
use model::time::format_millis;
use serde::Deserialize;

use crate::access::{Path, Role};
use crate::jwt;

const DAY: u64 = 86_400;
/// The longest notice of an expiry, in seconds.
pub const MAX_NOTICE: u64 = 30 * DAY;

/// The origin of a JWT, which determines how it is renewed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CredentialKind {
    /// A login by invitation.
    Login,
    Ci,
    /// A sign-in with SSO, or a JWT of an earlier version or of another program.
    Untracked,
}

#[derive(Deserialize)]
struct Claims {
    sub: String,
    exp: u64,
    iat: Option<u64>,
    serial: Option<u64>,
    #[serde(default)]
    access: Vec<(Role, Path)>,
}

/// The expiry of a JWT.
#[derive(Debug)]
pub struct Expiry {
    kind: CredentialKind,
    name: String,
    limit: Option<(Role, Path)>,
    until: u64,
    /// How long before the expiry commands warn, in seconds.
    notice: u64,
}

/// Formats Unix seconds.
pub fn format_time(seconds: u64) -> String {
    const LAST_OF_YEAR_9998: u64 = 253_370_764_799;
    format_millis(seconds.min(LAST_OF_YEAR_9998).cast_signed() * 1000).replace(".000", "")
}

/// The command that replaces a CI token.
pub fn replace_command(name: &str, role: Role, path: &Path) -> String {
    format!(
        "tepui token create ci --name={} --role={role} --path={}",
        shell_word(name),
        shell_word(path.as_str())
    )
}

/// How a person renews a login.
pub fn login_remedy(name: &str) -> String {
    format!(
        "get an invitation from `tepui token create user --name={}`, which an admin or root on a server can run, and \
         log in with `tepui login --join=TOKEN`",
        shell_word(name)
    )
}

impl Expiry {
    /// None if the text is not a JWT with a name and an expiry. `is_invited` says that it came from an invitation.
    pub fn of(jwt: &str, is_invited: bool) -> Option<Expiry> {
        let claims: Claims = serde_json::from_value(jwt::unverified_claims(jwt)?.into()).ok()?;
        let limit = claims.access.into_iter().next();
        let kind = match (is_invited, claims.serial, &limit) {
            (true, ..) | (false, Some(_), None) => CredentialKind::Login,
            (false, Some(_), Some(_)) => CredentialKind::Ci,
            (false, None, _) => CredentialKind::Untracked,
        };
        let lifetime = claims.iat.and_then(|created| claims.exp.checked_sub(created));
        // An untracked token of unknown lifetime gets no notice: it may last only minutes, and would always cause a warning.
        let notice = match (lifetime, kind) {
            (Some(lifetime), _) => (lifetime / 10).min(MAX_NOTICE),
            (None, CredentialKind::Untracked) => 0,
            (None, _) => MAX_NOTICE,
        };
        Some(Expiry { kind, name: claims.sub, limit, until: claims.exp, notice })
    }

    /// The warning in the last 30 days, or in the last tenth of the lifetime if that is shorter.
    pub fn warning(&self, now: u64) -> Option<String> {
        (now < self.until && self.until - now <= self.notice).then(|| self.describe("expires"))
    }

    /// The explanation of a refusal, if the JWT has expired.
    pub fn failure(&self, now: u64) -> Option<String> {
        (self.until <= now).then(|| self.describe("expired"))
    }

    fn describe(&self, verb: &str) -> String {
        let name = self.name.escape_debug();
        let time = format_time(self.until);
        match (self.kind, &self.limit) {
            (CredentialKind::Ci, Some((role, path))) => format!(
                "the CI token {name} {verb} at {time}; an admin can replace it with `{}`",
                replace_command(&self.name, *role, path)
            ),
            (CredentialKind::Untracked, _) => format!(
                "the token of {name} {verb} at {time}; run `tepui login` for single sign-on, or ask an admin for a \
                 new token from `tepui token create`"
            ),
            _ => format!("the login of {name} {verb} at {time}; {}", login_remedy(&self.name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn expiry(claims: &Value) -> Expiry {
        let jwt = jwt::Key::new(&[7; 32]).unwrap().sign(claims.as_object().unwrap());
        Expiry::of(&jwt, false).unwrap()
    }

    #[test]
    fn the_warning_begins_30_days_or_a_tenth_of_the_lifetime_before_the_expiry() {
        for (lifetime, notice) in [(365 * DAY, 30 * DAY), (90 * DAY, 9 * DAY), (3600, 360)] {
            let login = expiry(&json!({"sub": "anna", "iat": 0, "exp": lifetime, "serial": 1}));
            let times = [lifetime - notice - 1, lifetime - notice, lifetime - 1, lifetime];
            assert_eq!(times.map(|now| login.warning(now).is_some()), [false, true, true, false]);
            assert_eq!(times.map(|now| login.failure(now).is_some()), [false, false, false, true]);
        }
    }

    #[test]
    fn each_kind_of_credential_names_its_renewal() {
        for (claims, expected) in [
            (json!({"sub": "anna b", "exp": 60, "serial": 1}), "`tepui token create user --name='anna b'`"),
            (
                json!({"sub": "ci", "exp": 60, "serial": 1, "access": [["edit", "/shop"]]}),
                "expired at 1970-01-01T00:01:00Z; an admin can replace it with `tepui token create ci --name=ci \
                 --role=edit --path=/shop`",
            ),
            (json!({"sub": "anna@example.com", "exp": 60}), "`tepui login` for single sign-on"),
        ] {
            let text = expiry(&claims).failure(60).unwrap();
            assert!(text.contains(expected), "{text}");
        }
    }
}

//! Authentication of schedulers and the name server with the master, from the flags of Marathon and Chronos or those
//! of tepui's other programs.

use std::path::PathBuf;

use command_line::connection::{self, Connection};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed, usage};
use sdk::http::HttpClient;
use security::AuthHeader;
use security::credentials::Credential;

model::flags! {
    /// Flags for authentication at the master that Marathon and Chronos share.
    pub struct LoginFlags {
        /// Authenticate with the master. Implied if a secret is given.
        mesos_authentication: bool,
        /// Principal for authentication with the master.
        mesos_authentication_principal: Option<String>,
        /// File with the principal's secret. It is reloaded when it changes.
        mesos_authentication_secret_file: Option<PathBuf>,
        /// The secret itself. All users of this host can see it, so a file is better.
        mesos_authentication_secret: Option<String>,
    }
}

/// The HTTP client for masters, and the principal of its credentials.
pub fn client(flags: &Flags) -> Result<(HttpClient, Option<String>), CommandError> {
    let login_flags: LoginFlags = flags.typed();
    let connection::ConnectionFlags { credential, token_file, .. } = flags.typed();
    let secret_file = &login_flags.mesos_authentication_secret_file;
    let secret_flag = &login_flags.mesos_authentication_secret;
    let principal = login_flags.mesos_authentication_principal.non_empty().map(str::to_owned);

    let secret_path = secret_file.path();
    let secret = secret_flag.non_empty();
    if secret_path.is_none() && secret.is_none() {
        let login = Connection::new(flags).credential()?;
        if login_flags.mesos_authentication.get()? && login.is_none() && token_file.non_empty().is_none() {
            let why = "there is no secret to authenticate with; give --mesos_authentication_principal and \
                       --mesos_authentication_secret_file";
            return Err(login_flags.mesos_authentication.invalid_value("true", why).into());
        }
        let principal = login.map(|login| login.principal().to_owned()).or(principal);
        return Ok((Connection::new(flags).daemon_http()?, principal));
    }

    if secret_path.is_some() && secret.is_some() {
        return Err(usage(
            "give --mesos_authentication_secret_file or --mesos_authentication_secret, not both",
        ));
    }
    if credential.non_empty().or(token_file.non_empty()).is_some() {
        return Err(usage(
            "give only one of --credential, --token_file, and --mesos_authentication_principal with a secret",
        ));
    }
    let Some(principal) = principal else {
        return Err(usage("a secret for the master needs --mesos_authentication_principal, too"));
    };

    let header = match secret_path {
        Some(path) => AuthHeader::of_secret(secret_file.name(), path, principal.clone()).map_err(failed)?,
        None => {
            let refused = |why: String| secret_flag.invalid_value("…", why);
            let login = Credential::new(&principal, secret.unwrap_or_default()).map_err(refused)?;
            AuthHeader::fixed(&login)
                .ok_or_else(|| refused("these credentials are not valid in an HTTP header".to_owned()))?
        }
    };
    Ok((HttpClient::secured(Connection::new(flags).tls()?, Some(header)), Some(principal)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRINCIPAL: &str = "mesos_authentication_principal";
    const SECRET_FILE: &str = "mesos_authentication_secret_file";
    const SECRET: &str = "mesos_authentication_secret";

    /// The principal, or the error.
    fn with(pairs: &[(&str, &str)]) -> Result<Option<String>, String> {
        let mut flags = Flags::default();
        pairs.iter().for_each(|(name, value)| flags.values.set(name, *value));
        client(&flags).map(|(_, principal)| principal).map_err(|error| match error {
            CommandError::Usage(bad) => bad.to_string(),
            CommandError::Failed(error) => format!("{error:#}"),
        })
    }

    #[test]
    fn scheduler_credentials_are_applied_or_rejected() {
        let me = Ok(Some("me".to_owned()));
        assert_eq!(with(&[]), Ok(None));
        assert_eq!(with(&[(PRINCIPAL, "me")]), me);
        assert_eq!(with(&[(PRINCIPAL, "me"), (SECRET, "hush")]), me);
        for (pairs, expected) in [
            (&[("mesos_authentication", "true"), (PRINCIPAL, "me")][..], "there is no secret"),
            (&[(SECRET, "hush")][..], PRINCIPAL),
            (&[(PRINCIPAL, "me"), (SECRET, "hush"), (SECRET_FILE, "/f")][..], "not both"),
            (&[(PRINCIPAL, "me"), (SECRET, "hush"), ("token_file", "/f")][..], "only one"),
            (&[(PRINCIPAL, "me:you"), (SECRET, "hush")][..], "colon"),
            (&[(PRINCIPAL, "me"), (SECRET_FILE, "/nowhere")][..], "/nowhere"),
        ] {
            let error = with(pairs).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        }
    }
}

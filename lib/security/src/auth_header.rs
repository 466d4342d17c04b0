//! The `Authorization` header with which a process authenticates itself to other servers.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::HeaderValue;

use crate::credentials::{Credential, SecretError, read_one};
use crate::file::{BadFile, read_secret_text};
use crate::flags::ConnectionFlags;
use crate::hot_reload::HotReload;
use crate::{jwt, server_call};

/// `Authorization` header with credentials or a token from a file. The file is reloaded when it changes, since tokens
/// are short-lived.
#[derive(Clone, Debug)]
pub struct AuthHeader(Arc<HotReload<HeaderValue>>);

impl AuthHeader {
    /// Reads a file with a principal and its secret.
    pub fn of_credential(flag: &'static str, path: PathBuf) -> Result<AuthHeader, SecretError> {
        let hot_reload = HotReload::of_file("client credentials", path, move |path| {
            let basic = header(&read_one(flag, path)?.basic());
            basic.ok_or_else(|| {
                BadFile::content(flag, path, "these credentials are not a valid HTTP header value").into()
            })
        });
        hot_reload.map(Arc::new).map(AuthHeader)
    }

    /// Reads a file with a secret; the principal is given.
    pub fn of_secret(flag: &'static str, path: PathBuf, principal: String) -> Result<AuthHeader, BadFile> {
        let hot_reload = HotReload::of_file("client secrets", path, move |path| {
            let secret = read_secret_text(flag, path, "a file with a secret")?;
            let credential = Credential::new(&principal, secret.trim_end_matches(['\r', '\n']));
            let header = credential.and_then(|credential| {
                header(&credential.basic()).ok_or("it is not a valid HTTP header value".to_owned())
            });
            header.map_err(|why| BadFile::content(flag, path, why))
        });
        hot_reload.map(Arc::new).map(AuthHeader)
    }

    /// Reads the file in `--credential`, or else that in `--token_file`.
    pub fn of_connection(flags: &ConnectionFlags) -> Result<Option<AuthHeader>, SecretError> {
        if let Some(path) = flags.credential.path() {
            return AuthHeader::of_credential(flags.credential.name(), path).map(Some);
        }
        let Some(path) = flags.token_file.path() else { return Ok(None) };
        Ok(Some(AuthHeader::of_token(flags.token_file.name(), path)?))
    }

    /// Fixed credentials; none if they contain characters that are invalid in a header.
    pub fn fixed(credential: &Credential) -> Option<AuthHeader> {
        header(&credential.basic()).map(|header| AuthHeader(HotReload::fixed(header).into()))
    }

    /// The header of a server's own calls. Use it only with that server's certificate and
    /// [`ClientTls::for_any_server`](crate::ClientTls::for_any_server).
    pub fn of_server(key: &jwt::Key) -> AuthHeader {
        let header = header(&server_call::header(key)).expect("base64 is valid in a header");
        AuthHeader(HotReload::fixed(header).into())
    }

    /// Like [`AuthHeader::of_server`], with the key in a file that may be replaced.
    pub fn of_server_key(flag: &'static str, path: PathBuf) -> Result<AuthHeader, BadFile> {
        let read =
            move |path: &Path| jwt::Key::read(flag, path).map(|key| AuthHeader::of_server(&key).header());
        HotReload::of_file("server credentials", path, read).map(Arc::new).map(AuthHeader)
    }

    /// A fixed token; none if it contains characters that are invalid in a header.
    pub fn bearer(token: &str) -> Option<AuthHeader> {
        header(&format!("Bearer {token}")).map(|header| AuthHeader(HotReload::fixed(header).into()))
    }

    /// Reads a file with a token.
    pub fn of_token(flag: &'static str, path: PathBuf) -> Result<AuthHeader, BadFile> {
        let hot_reload = HotReload::of_file("client tokens", path, move |path| {
            let text = read_secret_text(flag, path, "a file with a token")?;
            let token = Some(text.trim()).filter(|token| !token.is_empty());
            let token = token.and_then(|token| header(&format!("Bearer {token}")));
            token.ok_or_else(|| BadFile::content(flag, path, "there is no token in it"))
        });
        hot_reload.map(Arc::new).map(AuthHeader)
    }

    /// The current header.
    pub fn header(&self) -> HeaderValue {
        let header = self.0.now();
        // A server's own header is verified with the same key file, so it must not lag behind: `latest` checks the file first.
        if header.as_bytes().starts_with(server_call::SCHEME.as_bytes()) { self.0.latest() } else { header }
    }

    /// Reloads the file when it changes; never returns.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        self.0.clone().watch_files()
    }
}

/// A header value that is marked as sensitive, so that debug output hides it. `None` if the text has invalid characters.
fn header(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use model::flags::FlagValues;

    use super::*;

    #[test]
    fn connection_flags_name_a_credential_or_a_token() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        fs::write(&file, "hush").unwrap();
        let with = |flag: &str| {
            let mut values = FlagValues::default();
            values.set(flag, file.to_str().unwrap());
            AuthHeader::of_connection(&ConnectionFlags::from(&values))
        };

        assert!(with("work_dir").unwrap().is_none());
        assert_eq!(with("token_file").unwrap().unwrap().header(), "Bearer hush");
        assert!(with("credential").unwrap_err().to_string().starts_with("--credential="));
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_credential() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = || file.path().to_owned();
        let encodings: [fn(&str) -> Vec<u8>; 2] =
            [|text| text.into(), |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect()];

        for encode in encodings {
            fs::write(&file, encode("\u{feff}me hush\r\n")).unwrap();
            assert_eq!(AuthHeader::of_credential("flag", path()).unwrap().header(), "Basic bWU6aHVzaA==");

            fs::write(&file, encode("\u{feff}hush\r\n")).unwrap();
            let login = AuthHeader::of_secret("flag", path(), "me".to_owned()).unwrap();
            assert_eq!(login.header(), "Basic bWU6aHVzaA==");
            assert_eq!(AuthHeader::of_token("flag", path()).unwrap().header(), "Bearer hush");
        }
    }

    #[test]
    fn credentials_are_read_from_a_file_and_redacted() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("who");
        fs::write(&file, "me hush\n").unwrap();
        let login = AuthHeader::of_credential("credential", file.clone()).unwrap();
        assert_eq!(login.header(), "Basic bWU6aHVzaA==");
        assert!(!format!("{login:?} {:?}", login.header()).contains("bWU6"));
        fs::write(&file, "hush\r\n").unwrap();
        let login_as = |principal: &str| AuthHeader::of_secret("secret", file.clone(), principal.to_owned());
        assert_eq!(login_as("me").unwrap().header(), "Basic bWU6aHVzaA==");
        assert!(!login_as("a:b").unwrap_err().to_string().contains("hush"));
        let known = Credential::new("me", "hush").unwrap();
        assert_eq!(AuthHeader::fixed(&known).unwrap().header(), "Basic bWU6aHVzaA==");
        fs::write(&file, " a.b.c\n").unwrap();
        assert_eq!(AuthHeader::of_token("token_file", file.clone()).unwrap().header(), "Bearer a.b.c");
        for bad in ["", " \n", "a\nb"] {
            fs::write(&file, bad).unwrap();
            let error = AuthHeader::of_token("token_file", file.clone()).unwrap_err().to_string();
            assert!(error.ends_with("there is no token in it"), "{error}");
        }
    }
}

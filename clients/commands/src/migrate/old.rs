//! The schedulers of the old cluster: their addresses and credentials, or a file with a saved response.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use api::ErrorBody;
use api::responses::Response;
use client::{json_request, parse};
use command_line::input::read_up_to;
use command_line::invocation::{CommandError, failed, usage};
use command_line::print::visible;
use coordination::HostPort;
use http::header::{AUTHORIZATION, LOCATION};
use http::{Method, StatusCode, Uri};
use model::flags::Setting;
use sdk::http::{HttpClient, HttpRequest, HttpResponse};
use security::credentials::parse_login;
use security::{ClientTls, TlsSettings};
use serde_json::Value;

/// Size limit of a file or a response: 10,000 apps with all their tasks.
const MAX_BYTES: usize = 256 << 20;
const MAX_TOKEN_BYTES: u64 = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Chronos answers with whole stack traces.
const MAX_MESSAGE_CHARS: usize = 300;

model::flags! {
    pub struct OldFlags {
        /// URL of the old Marathon, such as http://user:password@host:8080 or https://host/service/marathon.
        old_marathon: Option<String>,
        /// URL of the old Chronos, such as http://user:password@host:4400.
        old_chronos: Option<String>,
        /// URL of the old Mesos master, which `back` asks for free resources. Default: the one that the old Marathon names.
        old_master: Option<String>,
        /// File with the CA certificates for https URLs of the old cluster.
        old_ca_file: Option<PathBuf>,
        /// File with a DC/OS authentication token for the old cluster.
        old_token_file: Option<PathBuf>,
    }
}

/// Where the definitions of a scheduler come from.
pub(super) enum Source {
    Server(Box<Server>),
    File { name: String, bytes: Vec<u8> },
}

pub(super) struct OldCluster {
    pub marathon: Option<Source>,
    pub chronos: Option<Source>,
    pub master: Option<Source>,
}

/// An HTTP server, with the path below which it has the API.
pub(super) struct Server {
    http: HttpClient,
    address: HostPort,
    /// Without a trailing slash.
    path: String,
    authorization: Option<String>,
}

impl OldCluster {
    pub fn read(flags: &OldFlags) -> Result<OldCluster, CommandError> {
        let ca_file = flags.old_ca_file.get()?;
        let tls = ca_file.map(|file| {
            let settings = TlsSettings { ca_file: Some(file), ..TlsSettings::default() };
            ClientTls::load(settings).context("--old_ca_file").map_err(failed)
        });
        let tls = tls.transpose()?;
        let token = flags.old_token_file.text().map(read_token).transpose().map_err(failed)?;

        let open = |flag: &Setting<Option<String>>| -> Result<Option<Source>, CommandError> {
            let Some(text) = flag.text().map(str::trim).filter(|text| !text.is_empty()) else {
                return Ok(None);
            };
            let mut source = Source::open(text, tls.clone(), "--old_ca_file")?;
            if let Source::Server(server) = &mut source {
                server.authorization = server.authorization.take().or(token.clone());
            }
            Ok(Some(source))
        };

        let old = OldCluster {
            marathon: open(&flags.old_marathon)?,
            chronos: open(&flags.old_chronos)?,
            master: open(&flags.old_master)?,
        };
        if old.marathon.is_none() && old.chronos.is_none() {
            return Err(usage(
                "name the old cluster with --old_marathon=URL or --old_chronos=URL; --marathon and --chronos are \
                 those of tepui",
            ));
        }
        Ok(old)
    }

    /// Refuses saved responses, for commands that change the old cluster.
    pub fn require_servers(&self) -> Result<(), CommandError> {
        match [&self.marathon, &self.chronos, &self.master]
            .into_iter()
            .flatten()
            .find(|source| source.server().is_none())
        {
            Some(file) => Err(usage(format!("{}: expected a URL; only `check` takes a file", file.name()))),
            None => Ok(()),
        }
    }
}

/// Reads a DC/OS token, and returns it as the `Authorization` value that Admin Router expects.
fn read_token(path: &str) -> anyhow::Result<String> {
    let bytes = read_up_to(path, MAX_TOKEN_BYTES).with_context(|| format!("--old_token_file={path}"))?;
    let text = plain_text::decode(&bytes).with_context(|| format!("--old_token_file={path}"))?;
    let token = text.trim();
    let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    ensure!(is_token, "--old_token_file={path}: expected one token in ASCII");
    Ok(format!("token={token}"))
}

impl Source {
    /// `text` is a URL, a file, or `-` for standard input. `tls_flags` says how to give `tls`.
    pub fn open(text: &str, tls: Option<ClientTls>, tls_flags: &str) -> Result<Source, CommandError> {
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        if matches!(scheme.as_deref(), Some("http" | "https")) {
            return Ok(Source::Server(Server::new(text, tls, tls_flags).map_err(failed)?.into()));
        }
        let name = if text == "-" { "standard input" } else { without_login(text) };
        let read_error = |error| format!("{name}: can't be read: {error}; a URL begins with http://");
        let bytes = read_up_to(text, MAX_BYTES as u64).map_err(|error| usage(read_error(error)))?;
        if bytes.len() > MAX_BYTES {
            return Err(failed(anyhow!("{name}: larger than the limit of {} MB", MAX_BYTES >> 20)));
        }
        Ok(Source::File { name: name.to_owned(), bytes })
    }

    pub fn name(&self) -> String {
        match self {
            Source::Server(server) => server.address.to_string(),
            Source::File { name, .. } => name.clone(),
        }
    }

    pub fn server(&self) -> Option<&Server> {
        if let Source::Server(server) = self { Some(server) } else { None }
    }
}

/// The part of a URL after `user:password@`, so that messages don't repeat credentials.
fn without_login(url: &str) -> &str {
    url.rsplit_once('@').map_or(url, |(_, rest)| rest)
}

impl Server {
    pub fn new(url: &str, tls: Option<ClientTls>, tls_flags: &str) -> anyhow::Result<Server> {
        let shown = without_login(url);
        let url: Uri = url.parse().with_context(|| format!("{shown}: not a URL"))?;
        let is_tls = url.scheme_str() == Some("https");
        ensure!(!is_tls || tls.is_some(), "{shown}: https needs {tls_flags}");
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let address = HostPort { host, port: url.port_u16().unwrap_or(if is_tls { 443 } else { 80 }) };
        let mut authorization = None;
        if let Some(authority) = url.authority()
            && let Some((login, _)) = authority.as_str().rsplit_once('@')
        {
            let login = wire::query::decode(login, false).and_then(|login| parse_login(&login).ok());
            let login = login.with_context(|| format!("{shown}: expected user:password before the @"))?;
            authorization = Some(login.basic());
        }
        let path = url.path_and_query().map_or("", |path| path.as_str());
        Ok(Server {
            http: HttpClient::secured(if is_tls { tls } else { None }, None),
            address,
            // A URL that was copied from Marathon's UI ends with `/ui`.
            path: path.trim_end_matches('/').trim_end_matches("/ui").to_owned(),
            authorization,
        })
    }

    /// Whether the URL names a page of the API, such as `/v2/apps`, instead of its root.
    pub fn names_page(&self) -> bool {
        self.path.contains("/v2/") || self.path.ends_with("/scheduler/jobs")
    }

    pub async fn get<T: Response>(&self, path: &str) -> anyhow::Result<T> {
        Ok(parse(&successful(self.send(Method::GET, path, None).await?)?.body)?)
    }

    /// Sends a request below the server's path. A redirect is an error, but an error status is returned as a response.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<HttpResponse> {
        let path = format!("{}{path}", self.path);
        let request = body.map_or_else(|| HttpRequest::get(&path), |body| json_request(&path, body));
        let mut request = HttpRequest { method, limit: MAX_BYTES, timeout: REQUEST_TIMEOUT, ..request };
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let response = self.http.send_request(&self.address, &request).await?;
        // Chronos 2 redirects to its leader. The credentials are only for the server that the user has named.
        if response.status.is_redirection()
            && let Some(leader) = response.headers.get(LOCATION)
        {
            let leader = visible(&String::from_utf8_lossy(leader.as_bytes()));
            bail!("{} redirects to {leader}; give the URL of the leader", self.address);
        }
        Ok(response)
    }
}

/// Turns an error response of either cluster into an error.
pub(super) fn successful(response: HttpResponse) -> anyhow::Result<HttpResponse> {
    if response.status.is_success() {
        return Ok(response);
    }
    let body: ErrorBody = parse(&response.body).unwrap_or_default();
    let is_plain = body.message.is_empty() || !body.details.is_null();
    let message = if is_plain { response.message() } else { body.message };
    let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
    let hint = match response.status {
        StatusCode::UNAUTHORIZED => "; check the credentials",
        StatusCode::CONFLICT => "; wait for that deployment, or cancel it with --force",
        _ => "",
    };
    bail!("{}: {} {}{hint}", response.from, response.status, visible(&message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_give_address_path_and_credentials() {
        let server = Server::new("http://ann:p%40ss@old/service/marathon/ui/#/apps", None, "").unwrap();
        assert_eq!(
            (server.address.to_string().as_str(), server.path.as_str()),
            ("old:80", "/service/marathon")
        );
        assert_eq!(server.authorization.as_deref(), Some("Basic YW5uOnBAc3M="));
        assert!(
            !server.names_page() && Server::new("http://old/v2/apps?id=a", None, "").unwrap().names_page()
        );
        let why = Server::new("https://ann:secret@old", None, "--old_ca_file").err().unwrap().to_string();
        assert_eq!(why, "old: https needs --old_ca_file");
    }
}

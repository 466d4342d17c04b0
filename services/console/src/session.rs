//! Identifies the user of a page by a session cookie, or by the `Authorization` header that programs send.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::response::{IntoResponse as _, Response};
use client::delegated::{RequestError, Server};
use http::header::{ACCEPT, AUTHORIZATION, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, Uri};
use security::RequestGuard;
use serde::{Deserialize, Serialize};
use serving::ErrorResponse;
use serving::server::ConnectionHandle;
use wire::query::Query;

use crate::frame::{NavItem, plain_error, session_ended, sign_in};
use crate::{Console, ConsoleHost};

/// A user's `Authorization` headers. Each server may need different credentials.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct SessionCredentials {
    pub master: Option<String>,
    pub marathon: Option<String>,
    pub chronos: Option<String>,
    /// The entered user name, for display.
    pub name: String,
}

impl SessionCredentials {
    pub fn for_all_servers(header: &str, name: &str) -> SessionCredentials {
        let header = Some(header.to_owned());
        SessionCredentials {
            master: header.clone(),
            marathon: header.clone(),
            chronos: header,
            name: name.to_owned(),
        }
    }
}

/// An authenticated request to the console. If the hosting server requires credentials, it must accept the
/// user's. Otherwise its port would expose other servers that need no authentication because only this host,
/// or only its certificate, can reach them.
pub struct PageRequest {
    pub console: Arc<Console>,
    /// The guard of the server that hosts the console.
    guard: Arc<RequestGuard>,
    pub headers: HeaderMap,
    pub uri: Uri,
    pub query: Query,
    pub connection: ConnectionHandle,
    /// The user's address, also behind a trusted proxy.
    client: IpAddr,
    pub logins: SessionCredentials,
}

/// A request to the console that may lack valid credentials.
pub struct UncheckedRequest(pub PageRequest);

impl FromRequestParts<Arc<Console>> for PageRequest {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<PageRequest, Response> {
        let unchecked = UncheckedRequest::from_request_parts(parts, console).await;
        let UncheckedRequest(request) = unchecked.map_err(ErrorResponse::into_response)?;
        if request.is_known_by(&request.logins) {
            return Ok(request);
        }
        let accept = request.headers.get(ACCEPT).map(HeaderValue::as_bytes).unwrap_or_default();
        // Only browsers are redirected to the sign-in page; scripts and programs get an error.
        Err(if String::from_utf8_lossy(accept).contains("text/html") {
            if parts.method == Method::POST {
                return Err(session_ended(&request));
            }
            sign_in(&request, NavItem::Other)
        } else {
            let why = "This console requires the credentials of the server that hosts it.".to_owned();
            plain_error(&RequestError::Refused(StatusCode::UNAUTHORIZED, why))
        })
    }
}

impl FromRequestParts<Arc<Console>> for UncheckedRequest {
    type Rejection = ErrorResponse;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<UncheckedRequest, ErrorResponse> {
        let connection = ConnectionHandle::from_request_parts(parts, console).await?;
        let unguarded = || {
            ErrorResponse::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "Internal error: the request guard is missing",
            )
        };
        let guard = parts.extensions.get::<Arc<RequestGuard>>().cloned().ok_or_else(unguarded)?;
        let headers = parts.headers.clone();
        let uri = parts.uri.clone();

        let logins = match headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok()) {
            Some(header) => {
                // A gateway has its own sessions, and names their user.
                let caller = parts.extensions.get::<security::Caller>();
                let name = caller.and_then(|caller| caller.principal.as_deref());
                SessionCredentials::for_all_servers(header, name.unwrap_or_default())
            }
            None => {
                let login = console.sessions.login(&headers, connection.peer().ip());
                login.and_then(|login| serde_json::from_slice(&login).ok()).unwrap_or_default()
            }
        };

        let query = Query::parse(uri.query().unwrap_or_default());
        let console = console.clone();
        let client = security::client_address(&parts.extensions, connection.peer().ip());
        Ok(UncheckedRequest(PageRequest { console, guard, headers, uri, query, connection, client, logins }))
    }
}

impl PageRequest {
    /// Whether the server that hosts the console accepts these credentials.
    pub fn is_known_by(&self, logins: &SessionCredentials) -> bool {
        let login = match self.console.settings.host {
            ConsoleHost::Cluster => &logins.master,
            ConsoleHost::Marathon => &logins.marathon,
            ConsoleHost::Chronos => &logins.chronos,
        };
        self.guard.knows(login.as_deref())
    }

    /// The logins for a token that the server that hosts the console accepts.
    pub fn logins_of_token(&self, token: &str) -> Option<SessionCredentials> {
        let name = self.guard.authenticator().token_name(token)?;
        Some(SessionCredentials::for_all_servers(&format!("Bearer {token}"), &name))
    }

    fn as_user(&self, server: &Server, header: Option<&str>) -> Server {
        server.with_login(header).for_address(self.client)
    }

    pub fn master(&self) -> Server {
        self.as_user(&self.console.settings.master, self.logins.master.as_deref())
    }

    /// The cluster service, which has the same users as the master; none outside of `tepui server`.
    pub fn cluster(&self) -> Option<Server> {
        Some(self.as_user(self.console.settings.cluster_service.as_ref()?, self.logins.master.as_deref()))
    }

    pub fn marathon(&self) -> Result<Server, RequestError> {
        let why = "This master has no Marathon configured; start it with --marathon=host:port.";
        let marathon = self.console.settings.marathon.as_ref().ok_or_else(|| missing(why))?;
        Ok(self.as_user(marathon, self.logins.marathon.as_deref()))
    }

    pub fn chronos(&self) -> Result<Server, RequestError> {
        let why = "This server has no Chronos configured; start the master with --chronos=host:port.";
        let chronos = self.console.settings.chronos.as_ref().ok_or_else(|| missing(why))?;
        Ok(self.as_user(chronos, self.logins.chronos.as_deref()))
    }

    /// The chosen theme, `light` or `dark`, so that the page has the right colours from the beginning.
    pub fn theme(&self) -> Option<&'static str> {
        let chosen = security::cookies::values(&self.headers, "theme").next();
        ["light", "dark"].into_iter().find(|theme| chosen == Some(*theme))
    }

    /// Path and query of this page.
    pub fn here(&self) -> String {
        self.uri.path_and_query().map_or_else(|| "/ui/".to_owned(), ToString::to_string)
    }

    /// A trimmed parameter of the query; none if it is empty.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(str::trim).filter(|text| !text.is_empty())
    }
}

fn missing(why: &str) -> RequestError {
    RequestError::Refused(StatusCode::NOT_FOUND, why.to_owned())
}

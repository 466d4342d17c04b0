//! Closes the streams and WebSockets of users whose credentials or role were revoked. Masters and schedulers
//! do that themselves for requests that carry the user's own credentials.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http::HeaderMap;
use http::header::AUTHORIZATION;
use locking::lock;
use security::access::Action::UseService;
use security::access::{Check, Object, Path};
use serving::{ErrorResponse, Revocation};

use super::logins::{Logins, User, basic_name};
use super::routes::Route;
use super::{Exchange, Operators};

/// How long the master's verdict on credentials is cached.
const MAX_AGE: Duration = Duration::from_secs(2);
/// Age at which cached verdicts are dropped.
const RETENTION: Duration = Duration::from_secs(600);

/// The master's verdicts by `Authorization` header, for a gateway without a credentials file. Without them, a
/// removed user's token would open app pages until it expires.
#[derive(Default)]
pub(super) struct MasterAnswers(Mutex<BTreeMap<String, Answer>>);

#[derive(Clone, Copy)]
struct Answer {
    asked: Instant,
    is_known: bool,
}

/// Hides the credentials.
impl std::fmt::Debug for MasterAnswers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MasterAnswers")
    }
}

impl Logins {
    /// Has the master verify a request's basic credentials, if this gateway needs them and has no credentials file.
    /// Only accepted ones are cached, so that strangers can't fill the cache.
    pub(super) async fn verify_basic(&self, headers: &HeaderMap) -> Result<(), ErrorResponse> {
        let Some(header) = self.basic_for_master(headers) else { return Ok(()) };
        // For cached credentials, the call only refreshes the verdict, which `identify` reads afterwards.
        if self.is_verified(header) {
            self.is_accepted(Some(header)).await;
        } else if self.is_known_to_master(header).await? {
            lock(&self.answers.0).insert(header.to_owned(), Answer { asked: Instant::now(), is_known: true });
        }
        Ok(())
    }

    /// The request's basic credentials, if this gateway requires authentication and has no credentials file to check them.
    fn basic_for_master<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let header = headers.get(AUTHORIZATION)?.to_str().ok()?.trim();
        (self.is_required && !self.has_file() && basic_name(header).is_some()).then_some(header)
    }

    /// Whether the master has last said that it accepts these credentials.
    pub(super) fn is_verified(&self, header: &str) -> bool {
        lock(&self.answers.0).get(header).is_some_and(|answer| answer.is_known)
    }

    /// Refreshes the cached verdict on whether the master still knows a user. `is_removed` reads it.
    pub(super) async fn ask_master(&self, user: &User) {
        if !self.has_file()
            && let Some(header) = user.login_for_master()
        {
            self.is_accepted(Some(header)).await;
        }
    }

    /// Whether the master accepts these credentials, or anonymous requests. Verdicts are cached, and the last
    /// one stands if the master doesn't respond.
    pub(super) async fn is_accepted(&self, header: Option<&str>) -> bool {
        // The empty key stands for anonymous requests.
        let key = header.unwrap_or_default();
        let was_known = {
            let mut answers = lock(&self.answers.0);
            let last = answers.get(key).copied();
            if let Some(last) = last.filter(|last| last.asked.elapsed() < MAX_AGE) {
                return last.is_known;
            }
            answers.retain(|_, answer| answer.asked.elapsed() < RETENTION);
            // Renew the entry before asking, so that concurrent requests use it instead of asking too.
            let is_known = last.map_or(header.is_some(), |last| last.is_known);
            answers.insert(key.to_owned(), Answer { asked: Instant::now(), is_known });
            is_known
        };
        let answer = tokio::time::timeout(MAX_AGE, self.master_accepts(header)).await;
        let Ok(Ok(is_known)) = answer else { return was_known };
        lock(&self.answers.0).insert(key.to_owned(), Answer { asked: Instant::now(), is_known });
        is_known
    }

    /// Whether the master has last said that it doesn't know a user.
    pub(super) fn is_removed(&self, user: &User) -> bool {
        let answer = user.login_for_master().and_then(|header| lock(&self.answers.0).get(header).copied());
        answer.is_some_and(|answer| !answer.is_known)
    }
}

impl Operators {
    /// Builds the check that repeats a request's authentication and authorization while its response is open.
    pub(super) fn revocation(&self, route: Route<'_>, exchange: &Exchange<'_>) -> Revocation {
        let check = route.check(exchange.request.method());
        if check == Check::Open {
            return Revocation::default();
        }

        let paths = self.service_paths(route);
        let user = Arc::new(exchange.user.clone());
        let headers = exchange.request.headers().clone();
        let client = exchange.client;
        let logins = self.logins.clone();
        let grants = self.grants.clone();

        Revocation::new(move || {
            let is_only_passed_on = check == Check::PassedOn && paths.is_empty();
            if !is_only_passed_on || logins.basic_for_master(&headers).is_some() {
                let logins = logins.clone();
                let user = user.clone();
                background::spawn(async move { logins.ask_master(&user).await });
            }

            let is_same_user = logins
                .identify(&headers, client, false)
                .is_some_and(|current| current.subject == user.subject);
            // While the grants are unknown, the user keeps their rights.
            let has_rights = grants.current_access_policy().ok().is_none_or(|policy| {
                let uses_gateway_login = logins.has_file() && !user.has_own_login;
                let is_login_valid = policy.is_open() || !uses_gateway_login;
                let may_use_services = || {
                    paths.iter().all(|path| policy.may(&user.subject, UseService, &Object::at(path.clone())))
                };
                is_login_valid && policy.admit(&user.subject, check, None).is_ok() && may_use_services()
            });
            is_same_user && has_rights && !logins.is_removed(&user)
        })
    }

    /// The paths of the apps behind a route; none if it leads to no service.
    fn service_paths(&self, route: Route<'_>) -> Vec<Path> {
        if !self.leads_to_service(route) {
            return Vec::new();
        }
        let name = match route {
            Route::Service(path) => path.to_owned(),
            Route::Server(server) if server.server == super::routes::ServerName::Marathon => {
                format!("marathon{}", server.path)
            }
            Route::Server(server) => format!("chronos{}", server.path),
            _ => return Vec::new(),
        };
        self.services
            .borrow()
            .find(&name)
            .map(|(service, _)| service.paths.iter().cloned().collect())
            .unwrap_or_default()
    }
}

//! RBAC at the gateway. Masters and schedulers authorize their own requests, and the gateway authorizes all
//! others.

use http::{Method, StatusCode};
use sdk::grants::UnknownGrants;
use security::access::Action::{ManageServers, UseService, ViewApp, ViewServers};
use security::access::{AccessPolicy, Check, Denied, Object};
use serving::ErrorResponse;

use super::routes::{Route, ServerName};
use super::services::Service;
use super::{Exchange, Operators, sign_in};

impl Route<'_> {
    /// The permission that a request needs.
    pub(super) fn check(&self, method: &Method) -> Check {
        match self {
            // DC/OS: these need no authentication.
            Route::ConsoleFile | Route::SignInPage | Route::SingleSignOn | Route::Login | Route::SignOut => {
                Check::Open
            }
            Route::Providers | Route::Version | Route::UiConfig | Route::Authorities | Route::Health => {
                Check::Open
            }
            // The cluster service checks the invitation.
            Route::Invitation => Check::Open,
            Route::Home | Route::Metadata | Route::BuildInfo => Check::Login,
            Route::AddSlash | Route::Unavailable(_) | Route::Unknown => Check::Login,
            Route::Metrics | Route::Prometheus => Check::Gate(&[ViewServers]),
            Route::IngressCheck => Check::Objects(&[ViewApp]),
            Route::Console => Check::PassedOn,
            Route::Service(_) => Check::Objects(&[UseService]),
            Route::Server(route) => match route.server {
                // `tepui login --join` has no credentials yet. The cluster service checks its token.
                ServerName::Cluster if matches!(route.path, "/ca.pem" | "/login") => Check::Open,
                // A machine that installs tepui has no credentials yet.
                ServerName::Cluster if matches!(route.path, "/install.sh" | "/binary") => Check::Open,
                // `tepui login` with SSO has no credentials yet.
                ServerName::Master if matches!(route.path, "/ui/oidc/device" | "/ui/oidc/token") => {
                    Check::Open
                }
                ServerName::Master | ServerName::Marathon | ServerName::Chronos | ServerName::Cluster => {
                    Check::PassedOn
                }
                ServerName::Dns | ServerName::Ensemble if method.is_safe() => Check::Gate(&[ViewServers]),
                ServerName::Dns | ServerName::Ensemble => Check::Gate(&[ManageServers]),
            },
        }
    }
}

impl Operators {
    /// Checks what a route requires before its handler runs.
    pub(super) fn admit(
        &self,
        policy: Result<AccessPolicy, UnknownGrants>,
        check: Check,
        exchange: &Exchange<'_>,
    ) -> Result<(), ErrorResponse> {
        let policy = match policy {
            // Metrics and the state of the ensemble are needed most when no master runs.
            Err(UnknownGrants::NoAnswer(_)) if check == Check::Gate(&[ViewServers]) => return Ok(()),
            other => self.or_open(other)?,
        };
        policy.admit(&exchange.user.subject, check, None).map_err(|denied| refusal(denied, exchange))
    }

    /// Whether the grants are known. Without them, [`Operators::admit`] lets any user read the metrics.
    pub(super) fn can_check_roles(&self) -> bool {
        self.or_open(self.grants.current_access_policy()).is_ok()
    }

    /// Checks the permission for each app behind a service.
    pub(super) fn admit_to(&self, service: &Service, exchange: &Exchange<'_>) -> Result<(), ErrorResponse> {
        let policy = self.or_open(self.grants.current_access_policy())?;
        let subject = &exchange.user.subject;
        let mut paths = service.paths.iter().cloned();
        let allowed = paths.try_for_each(|path| policy.require(subject, UseService, &Object::at(path)));
        allowed.map_err(|denied| refusal(denied, exchange))
    }

    /// The policy, or 503 if it is unknown. A gateway without authentication uses the default one until a master answers.
    pub(super) fn or_open(
        &self,
        policy: Result<AccessPolicy, UnknownGrants>,
    ) -> Result<AccessPolicy, ErrorResponse> {
        match policy {
            Err(UnknownGrants::NoAnswer(_)) if !self.logins.is_required => Ok(AccessPolicy::default()),
            other => {
                other.map_err(|why| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &why.to_string()))
            }
        }
    }
}

fn refusal(denied: Denied, exchange: &Exchange<'_>) -> ErrorResponse {
    if denied.needs_login { sign_in::unauthorized(exchange.is_browser, exchange.uri) } else { denied.into() }
}

//! The permission that each route and each operator call needs. The matches have no default arm, so a new route or call
//! doesn't compile without a check. Changes are checked again in `logic/permissions.rs`, which knows their objects.

use http::{Method, Uri};
use security::Caller;
use security::access::{AccessPolicy, Action, Check, Subject};
use serving::refusals::{self, METRICS_ENDPOINT};
use wire::v1::master::call::Type;
use wire::v1::offer::operation;

use super::access::AccessPage;
use super::maintenance::MaintenancePage;
use super::overview::OverviewPage;
use super::routes::{LegacyEndpoint, Route};
use super::{Api, ErrorResponse, is_read};
use crate::config::{READONLY, READWRITE};

/// The filter for responses that list the whole state.
const STATE: Check =
    Check::Filter(&[Action::ViewFramework, Action::ViewTask, Action::ViewExecutor, Action::ViewRole]);
const TASKS: Check = Check::Filter(&[Action::ViewFramework, Action::ViewTask]);
const ROLES: Check = Check::Filter(&[Action::ViewRole]);
const LOG: Check = Check::Gate(&[Action::AccessMesosLog]);
const TEARDOWN: Check = Check::Objects(&[Action::TeardownFramework]);

impl Route {
    /// The permission that a request needs.
    pub fn check(self, method: &Method, uri: &Uri) -> Check {
        let by_method = |reading, changing| if is_read(method) { reading } else { changing };
        match self {
            Route::Health | Route::Home | Route::Redirect => Check::Open,
            Route::Console => Check::PassedOn,
            // The agent checks the rest.
            Route::Agent { .. } => Check::Gate(&[Action::ViewCluster]),
            Route::Operator | Route::Scheduler => Check::ByCall,
            Route::Teardown => TEARDOWN,
            Route::Operation(kind) => call_check(match kind {
                operation::Type::Reserve => Type::ReserveResources,
                operation::Type::Unreserve => Type::UnreserveResources,
                operation::Type::Create => Type::CreateVolumes,
                _ => Type::DestroyVolumes,
            }),
            Route::Process(page) => page.check(uri, LOG),
            Route::Prometheus => Check::Gate(&[Action::GetEndpoint]),
            Route::Legacy(page) => match page {
                LegacyEndpoint::State
                | LegacyEndpoint::StateSummary
                | LegacyEndpoint::Frameworks
                | LegacyEndpoint::OfferConstraints => STATE,
                LegacyEndpoint::Slaves | LegacyEndpoint::Roles => ROLES,
                LegacyEndpoint::Tasks => TASKS,
                LegacyEndpoint::Registry => Check::Gate(&[Action::ViewServers]),
            },
            Route::Overview(OverviewPage::Tasks | OverviewPage::Task) => TASKS,
            Route::Overview(OverviewPage::Cluster | OverviewPage::Agents | OverviewPage::Frameworks) => STATE,
            Route::Overview(OverviewPage::Reservations | OverviewPage::Roles) | Route::Offers => STATE,
            Route::Quota => by_method(call_check(Type::GetQuota), call_check(Type::UpdateQuota)),
            Route::Weights => by_method(call_check(Type::GetWeights), call_check(Type::UpdateWeights)),
            Route::Networks => {
                by_method(Check::Gate(&[Action::ViewCluster]), Check::Gate(&[Action::ChangeNetworks]))
            }
            Route::Claims | Route::Stacks => {
                by_method(Check::Filter(&[Action::ViewApp]), Check::Objects(&[Action::EditApp]))
            }
            Route::Releases => Check::Objects(&[Action::EditApp]),
            Route::PullImage => Check::Objects(&[Action::RunTask]),
            Route::Secrets => {
                by_method(Check::Filter(&[Action::ListSecrets]), Check::Objects(&[Action::ChangeSecret]))
            }
            // `ChangeNetworks` is borrowed here because it needs the same role: edit for the whole cluster.
            Route::AcmeChallenges | Route::Drain => Check::Gate(&[Action::ChangeNetworks]),
            Route::Ingress | Route::DrainReport => Check::Gate(&[Action::ViewServers]),
            Route::Traffic => {
                by_method(Check::Objects(&[Action::ViewApp]), Check::Gate(&[Action::ViewServers]))
            }
            Route::Volumes => {
                by_method(Check::Filter(&[Action::ViewRole]), Check::Objects(&[Action::DestroyVolume]))
            }
            Route::Problems => Check::Filter(&[Action::ViewApp]),
            Route::Vips => TASKS,
            Route::Audit => serving::audit::route_check(uri),
            Route::Maintenance(page) => call_check(match page {
                MaintenancePage::Schedule if is_read(method) => Type::GetMaintenanceSchedule,
                MaintenancePage::Schedule => Type::UpdateMaintenanceSchedule,
                MaintenancePage::Status => Type::GetMaintenanceStatus,
                MaintenancePage::MachineDown => Type::StartMaintenance,
                MaintenancePage::MachineUp => Type::StopMaintenance,
            }),
            Route::Access(AccessPage::May) => Check::Login,
            Route::Access(AccessPage::Grants | AccessPage::Teams | AccessPage::Tokens) => {
                by_method(Check::Filter(&[Action::ViewGrants]), Check::Objects(&[Action::ChangeGrants]))
            }
        }
    }

    /// Name of the route in `get_endpoints`, if it has one.
    fn endpoint(self) -> Option<&'static str> {
        match self {
            Route::Process(page) => page.endpoint(),
            Route::Prometheus => Some(METRICS_ENDPOINT),
            _ => None,
        }
    }
}

/// The permission that an operator call needs.
fn call_check(kind: Type) -> Check {
    match kind {
        Type::Unknown | Type::GetHealth | Type::GetVersion | Type::GetMaster | Type::GetLoggingLevel => {
            Check::Login
        }
        Type::GetMetrics => Check::Gate(&[Action::ViewServers]),
        Type::GetFlags => Check::Gate(&[Action::ViewFlags]),
        Type::SetLoggingLevel => Check::Gate(&[Action::SetLogLevel]),
        Type::ListFiles | Type::ReadFile => LOG,
        Type::GetState | Type::Subscribe | Type::GetFrameworks | Type::GetExecutors => STATE,
        Type::GetTasks => TASKS,
        Type::GetAgents | Type::GetRoles | Type::GetWeights | Type::GetOperations => ROLES,
        Type::GetQuota => Check::Filter(&[Action::GetQuota]),
        Type::UpdateWeights => Check::Objects(&[Action::UpdateWeight]),
        Type::UpdateQuota | Type::SetQuota | Type::RemoveQuota => Check::Objects(&[Action::UpdateQuota]),
        Type::ReserveResources => Check::Objects(&[Action::ReserveResources]),
        Type::UnreserveResources => Check::Objects(&[Action::UnreserveResources]),
        Type::CreateVolumes => Check::Objects(&[Action::CreateVolume]),
        Type::DestroyVolumes => Check::Objects(&[Action::DestroyVolume]),
        Type::GrowVolume | Type::ShrinkVolume => Check::Objects(&[Action::ResizeVolume]),
        Type::GetMaintenanceStatus => Check::Filter(&[Action::GetMaintenanceStatus]),
        Type::GetMaintenanceSchedule => Check::Filter(&[Action::GetMaintenanceSchedule]),
        Type::UpdateMaintenanceSchedule => Check::Gate(&[Action::UpdateMaintenanceSchedule]),
        Type::StartMaintenance => Check::Gate(&[Action::StartMaintenance]),
        Type::StopMaintenance => Check::Gate(&[Action::StopMaintenance]),
        Type::DrainAgent => Check::Gate(&[Action::DrainAgent]),
        Type::DeactivateAgent => Check::Gate(&[Action::DeactivateAgent]),
        Type::ReactivateAgent => Check::Gate(&[Action::ReactivateAgent]),
        Type::MarkAgentGone => Check::Gate(&[Action::MarkAgentGone]),
        Type::Teardown => TEARDOWN,
    }
}

impl Api {
    pub(super) fn policy(&self) -> AccessPolicy {
        self.handle.policy().borrow().clone()
    }

    /// Checks the permission that a route needs before its handler runs.
    pub(super) async fn check_route(
        &self,
        route: Route,
        method: &Method,
        uri: &Uri,
        headers: &http::HeaderMap,
        caller: &Caller,
    ) -> Result<(), ErrorResponse> {
        let check = route.check(method, uri);
        if check.before_handler().is_empty() {
            return Ok(());
        }
        let (policy, subject) = self.policy_for(route, uri, headers, caller).await?;
        let admitted = policy.admit(&subject, check, route.endpoint());
        admitted.map_err(|denied| refusals::refusal(&self.guard, &denied, route.realm().unwrap_or(READONLY)))
    }

    /// The policy that decides about a request, and its client. A standby answers a few routes, by the leader's grants.
    pub(super) async fn policy_for(
        &self,
        route: Route,
        uri: &Uri,
        headers: &http::HeaderMap,
        caller: &Caller,
    ) -> Result<(AccessPolicy, Subject), ErrorResponse> {
        let is_leading = *self.leading.borrow();
        let mut subject = caller.subject();
        let policy = if !is_leading && matches!(route, Route::Process(_) | Route::Prometheus | Route::Audit) {
            let policy = self.standby_grants.policy(&self.about.config, &self.guard).await;
            // Authenticate again with the leader's record, so that its revocations and token limits apply.
            if self.guard.optional_principal(headers).is_some() {
                let current = self.guard.authenticator().with_record(policy.grants.clone());
                let principal =
                    current.authenticate(READONLY, headers).map_err(security::AccessError::Unauthorized);
                subject.scope = principal.map_err(refusals::unauthenticated)?.scope;
            }
            policy
        } else {
            self.need_leader(uri)?;
            self.policy()
        };
        Ok((policy, subject))
    }

    /// Checks the permission that an operator call needs before it is executed.
    pub(super) fn check_call(&self, kind: Type, caller: &Caller) -> Result<(), ErrorResponse> {
        let admitted = self.policy().admit(&caller.subject(), call_check(kind), None);
        admitted.map_err(|denied| refusals::refusal(&self.guard, &denied, READWRITE))
    }
}

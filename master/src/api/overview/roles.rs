//! `/overview/roles` and `/overview/offers`: roles with their quota and reservations, and why they get no offers.

use http::{StatusCode, Uri};
use model::overview::{ListQuery, OfferExplanation, RoleFramework, RoleList, RoleReservation, RoleRow};
use model::{Resource, Role};
use security::Caller;
use security::access::Action;
use serde_json::json;
use wire::query::Query;

use crate::allocator::{Quantities, counted};
use crate::api::legacy::roles::{RoleEntry, entries};
use crate::api::{Api, ErrorResponse, HttpResult, bad_request, query_of, stopped, with_type};
use crate::logic::{Agent, ExplainRequest, ExplainSubject, VisibleNames};
use crate::server_info::ServerInfo;
use crate::view::{ClientView, View, Visibility};

/// Maximum number of rows of an explanation.
const MAX_ROWS: usize = 100_000;

/// Lists the roles that match `q`, or the role `role` with its reservations.
pub fn list(view: &ClientView<'_>, query: &Query) -> RoleList {
    let list_query = ListQuery::new(|name| query.get(name));
    let wanted_role = query.get("role");
    let capacity = Quantities::of(view.whole.agents.values().flat_map(|agent| &agent.total));
    let mut matches = entries(view);
    matches.retain(|entry| {
        wanted_role.is_none_or(|name| name == entry.role.as_str())
            && list_query.matches(|| entry.role.to_string())
    });
    // Compares by path segment: as plain strings, `a-b` would sort between `a` and its subrole `a/b`.
    matches.sort_by(|a, b| a.role.as_str().split('/').cmp(b.role.as_str().split('/')));
    let (offset, page) = list_query.page(&matches);
    let total = view.sharing.allocator.counted_in_shares(capacity.clone());
    let mut roles: Vec<RoleRow> = page.iter().map(|entry| row(entry, &total)).collect();
    if let (Some(_), [entry]) = (wanted_role, page) {
        roles[0].reservations =
            view.agents.values().filter_map(|agent| reservation(agent, &entry.role)).collect();
    }
    RoleList { capacity: capacity.named(), total: matches.len(), offset, roles }
}

fn row(entry: &RoleEntry<'_>, capacity: &Quantities) -> RoleRow {
    let usage = &entry.usage;
    let quota = entry.quota.cloned().unwrap_or_default();
    let frameworks = entry.frameworks.iter();
    RoleRow {
        name: entry.role.to_string(),
        weight: entry.weight,
        share: usage.allocated.share_of(capacity),
        has_quota: entry.quota.is_some(),
        guarantee: quota.guarantees,
        limit: quota.limits,
        consumed: usage.consumed().named(),
        used: usage.allocated.named(),
        offered: usage.offered.named(),
        reserved: usage.reserved.named(),
        frameworks: frameworks
            .map(|framework| RoleFramework {
                id: framework.id.to_string(),
                name: framework.info.name.clone(),
            })
            .collect(),
        reservations: Vec::new(),
    }
}

/// Summarizes the resources that an agent has reserved for a role; none if it has no such resources.
fn reservation(agent: &Agent, role: &Role) -> Option<RoleReservation> {
    let is_reserved_for_role =
        |resource: &&Resource| resource.kind.reservations.last().is_some_and(|last| last.role == *role);
    let reserved = || agent.total.iter().filter(is_reserved_for_role);
    let volumes =
        reserved().filter_map(|resource| Some(resource.kind.disk.as_ref()?.persistence.as_ref()?.id.clone()));
    // `next` only tests whether anything is reserved.
    reserved().next().map(|_| RoleReservation {
        agent_id: agent.facts.id.to_string(),
        hostname: agent.facts.info.hostname.clone(),
        reserved: counted(reserved()).named(),
        used: counted(agent.used.values().flatten().filter(is_reserved_for_role))
            .at_most(&counted(reserved()))
            .named(),
        volumes: volumes.collect(),
    })
}

/// Handles `/overview/offers` with `role` or `framework_id`.
pub async fn explain(api: &Api, uri: &Uri, caller: Caller) -> HttpResult {
    api.need_leader(uri)?;
    let query = query_of(uri);
    let subject = match (query.get("role"), query.get("framework_id")) {
        (Some(role), None) => ExplainSubject::Role(Role::new(role).map_err(bad_request)?),
        (None, Some(id)) => ExplainSubject::Framework(id.into()),
        _ => return Err(bad_request("Expecting either 'role' or 'framework_id' in the query")),
    };

    let rights = api.policy().rights(caller.subject());
    let work = move |_: &ServerInfo, view: &View| {
        ClientView::with(view, &caller, &rights, |view| request_of(view, subject))
    };
    let (permit, request) = api.read_view(&api.small_encoders, work).await?;
    let mut request =
        request.ok_or_else(|| ErrorResponse::new(StatusCode::NOT_FOUND, "No such role or framework"))?;

    let mut part = api.handle.explain(request.clone()).await.map_err(stopped)?;
    let mut combined: OfferExplanation = std::mem::take(&mut part.explanation);
    // The event loop returns the explanation in parts; `last` is the cursor for the next part.
    while part.last.is_some() {
        if combined.agents.len() >= MAX_ROWS {
            combined
                .notes
                .push(format!("Only the first {} rows are listed; ask for one role.", combined.agents.len()));
            break;
        }
        request.after = part.last;
        part = api.handle.explain(request.clone()).await.map_err(stopped)?;
        combined.agents.append(&mut part.explanation.agents);
    }

    let body = serving::responses::blocking(move || json!(combined).to_string()).await?;
    Ok(permit.held_by(with_type(StatusCode::OK, wire::media::JSON, body.into())))
}

/// The request for the first part of an explanation; none if the client doesn't see its subject.
fn request_of(view: &ClientView<'_>, subject: ExplainSubject) -> Option<ExplainRequest> {
    let is_shown = match &subject {
        ExplainSubject::Role(role) => view.shows_role(Action::ViewRole, role),
        ExplainSubject::Framework(id) => view.frameworks.contains(id),
    };
    let visible = (!Visibility(view.rights).is_complete()).then(|| {
        let roles = entries(view).into_iter().map(|entry| entry.role).collect();
        VisibleNames { roles, frameworks: view.frameworks.keys().cloned().collect() }.into()
    });
    is_shown.then_some(ExplainRequest { subject, visible, after: None })
}

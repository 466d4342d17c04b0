//! The older JSON pages, in Mesos' layout, for existing clients.

mod frameworks;
pub mod roles;
mod slaves;
mod state;
mod summary;
mod tasks;

use http::{HeaderMap, Uri};
use security::Caller;
use serving::jsonp;
use serving::legacy_json::{Object, object_in};

use super::cached::CachedRequest;
use super::routes::LegacyEndpoint;
use super::{Api, HttpRequest, HttpResult, bad_request, need_post, operator, query_of};
use crate::logic::OperatorAction;
use crate::server_info::ServerInfo;
use crate::view::ClientView;
use wire::query::Query;

/// Handles a request for a page. Mesos: any method is accepted.
pub async fn page(
    api: &Api,
    page: LegacyEndpoint,
    uri: &Uri,
    headers: &HeaderMap,
    caller: Caller,
) -> HttpResult {
    let query = query_of(uri);
    let callback = jsonp::callback(&query).map_err(bad_request)?;
    api.need_leader(uri)?;
    let work = move |about: &ServerInfo, view: &ClientView<'_>, out| {
        jsonp::body(callback.as_deref(), object_in(out, |o| write(page, o, about, view, &query)))
    };
    api.respond_cached(CachedRequest::Page(page, uri.query().map(str::to_owned)), headers, caller, work).await
}

fn write(page: LegacyEndpoint, o: &mut Object<'_>, about: &ServerInfo, view: &ClientView<'_>, query: &Query) {
    match page {
        LegacyEndpoint::State => state::write(o, about, view),
        LegacyEndpoint::StateSummary => summary::write(o, about, view),
        LegacyEndpoint::Slaves => slaves::write(o, view, query.get("slave_id")),
        LegacyEndpoint::Frameworks => frameworks::write(o, view, query.get("framework_id")),
        LegacyEndpoint::Tasks => tasks::write(o, view, query),
        LegacyEndpoint::Roles => roles::write(o, view, query.get("shares")),
        LegacyEndpoint::OfferConstraints => frameworks::offer_constraints(o, view),
        LegacyEndpoint::Registry => slaves::registry(o, view),
    }
}

/// Handles `POST /teardown` with `frameworkId=…`. The Content-Type is ignored, as in Mesos.
pub async fn teardown(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    need_post(request.method())?;
    let bytes = api.bodies.read(request).await?;
    let form = Query::parse(&String::from_utf8_lossy(&bytes));
    let Some(framework) = form.get("frameworkId").filter(|id| !id.is_empty()) else {
        return Err(bad_request("Missing 'frameworkId' in the body"));
    };
    serving::audit::set_target([framework]);
    operator::operate(api, OperatorAction::Teardown { framework: framework.into() }, caller).await
}

//! `POST /api/admission`: why the agent would refuse to start workloads. See [`::api::admission`].

use ::api::admission::{MAX_WORKLOADS, Needs, Refusal};
use http::{Response, StatusCode};
use security::Caller;
use security::access::{Action, Object, Path};
use serde_json::json;
use wire::media;

use super::{Api, Body, ErrorResponse, bad_request, blocking, with_type};
use crate::service::{Confinement, refusals};

/// Responds with a list of refusals for each workload in the body, in the same order. Nothing is started.
pub(super) async fn check(api: &Api, caller: &Caller, body: &[u8]) -> Result<Response<Body>, ErrorResponse> {
    serving::audit::set_is_change(false);
    let workloads: Vec<Needs> = serde_json::from_slice(body).map_err(bad_request)?;
    if workloads.len() > MAX_WORKLOADS {
        return Err(bad_request(format!("Expecting up to {MAX_WORKLOADS} workloads")));
    }
    // A client that may deploy at a path learns the same by trying.
    let permission = |needs: &Needs| (Action::EditApp, Object::named(&needs.path, Path::of(&needs.path)));
    api.permit(caller, workloads.iter().map(permission).collect())?;

    // The scheduler's principal is unknown here, so only the ACL files count that would confine any of them.
    let mut acls = api.context.policy.task_acls();
    acls.retain(|acls| acls.forbids_root_to_all());

    let grants = api.context.policy.now().grants;
    let config = api.config.clone();
    let refusals_for = move |needs: &Needs| {
        let paths = [Path::of(&needs.path)];
        refusals(&config, &Confinement::new(grants.clone(), acls.clone(), &paths, None), needs)
    };
    let refusals_per_workload: Vec<Vec<Refusal>> =
        blocking(move || workloads.iter().map(refusals_for).collect()).await?;
    Ok(with_type(StatusCode::OK, media::JSON, json!(refusals_per_workload).to_string().into()))
}

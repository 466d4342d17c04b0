//! `/files/search`: searches a file for a client that may read it.

use std::time::Instant;

use http::Response;
use model::log_search::{LogSearch, SMALL_SCAN};
use security::Caller;
use serde_json::json;
use serving::files::{self, FilesError};
use serving::jsonp;
use wire::query::Query;

use super::{Api, Body, ErrorResponse, attached, blocking};

/// Maximum number of large searches at the same time. The others wait, and that counts against their time limit.
pub(super) const MAX_SEARCHES: usize = 2;

pub(super) async fn handle(
    api: &Api,
    query: &Query,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let requested_at = Instant::now();
    let search = LogSearch::parse(query).map_err(|why| FilesError::Bad(why.to_string()))?;
    let Some(path) = query.get("path").filter(|path| !path.is_empty()) else {
        return Err(FilesError::Bad("Expecting 'path=value' in query.\n".to_owned()).into());
    };
    // The console follows logs with small searches, which, like reads, are neither rate-limited nor queued.
    let is_large = search.bytes > SMALL_SCAN;
    if is_large {
        api.admit_restricted(caller)?;
    }
    let file = files::find(&attached::find(api, path, caller).await?, path)?;
    let permit = if is_large { Some(api.searches.permit().await) } else { None };
    let json = blocking(move || {
        // The search goes on if the client disconnects, so its thread holds the permit.
        let _permit = permit;
        file.search(&search, requested_at).map(|matches| json!(matches).to_string())
    });
    Ok(jsonp::response(None, json.await??.into_bytes()))
}

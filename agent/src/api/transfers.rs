//! The actions of `POST /api/volumes` that copy data: the master's orders, and the chunks of clients' tar streams.

use std::sync::LazyLock;

use http::{Request, Response, StatusCode};
use model::volumes::transfers::{CHUNK_BYTES, Order, VolumeRef};
use security::Caller;
use security::access::{Action, Object, SERVER_PRINCIPAL};
use serde_json::json;
use serving::body::BodyReader;
use serving::server::RequestBody;
use wire::media;
use wire::query::Query;

use super::{Api, Body, ErrorResponse, bad_request, blocking, empty, required, with_type};
use crate::service::transfers::TransferError;

static CHUNKS: LazyLock<BodyReader> = LazyLock::new(|| BodyReader::new(CHUNK_BYTES));

fn refusal(error: TransferError) -> ErrorResponse {
    ErrorResponse::new(StatusCode::CONFLICT, &model::error_chain(&error))
}

/// `action=order`, or `action=read` or `write` with `role`, `volume`, `run` and `offset`. 202 asks for the same request
/// again.
pub(super) async fn handle(
    api: &Api,
    request: Request<RequestBody>,
    query: &Query,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    api.need_recovered()?;
    let transfers = api.context.transfers.as_ref().ok_or_else(|| bad_request("This agent has no volumes"))?;

    if query.get("action") == Some("order") {
        if caller.principal.as_deref() != Some(SERVER_PRINCIPAL) {
            return Err(ErrorResponse::new(StatusCode::FORBIDDEN, "Only the master orders transfers"));
        }
        // The master's audit log has the transfer with its user.
        serving::audit::set_is_change(false);
        let order: Order = serde_json::from_slice(&api.bodies.read(request).await?).map_err(bad_request)?;
        let progress = transfers.advance(order).await.map_err(refusal)?;
        return Ok(with_type(StatusCode::OK, media::JSON, json!(progress).to_string().into()));
    }

    let field = |name: &str| required(query.get(name), name).map(str::to_owned);
    let volume = VolumeRef { role: field("role")?, name: field("volume")? };
    serving::audit::add_paths([serving::audit::path_of_volume(&volume.role, &volume.name)]);
    api.permit(caller, vec![(Action::CreateVolume, Object::role(&volume.role))])?;
    // Chunks of an authorized transfer are not audited one by one.
    serving::audit::set_is_change(false);

    let offset = field("offset")?.parse::<u64>().map_err(bad_request)?;
    let job = transfers.find(&volume, &field("run")?).map_err(refusal)?;
    if query.get("action") == Some("read") {
        return Ok(match blocking(move || job.read(offset)).await?.map_err(refusal)? {
            Some(chunk) => with_type(StatusCode::OK, "application/octet-stream", chunk),
            None => empty(StatusCode::ACCEPTED),
        });
    }

    let chunk = CHUNKS.read(request).await?;
    // This thread frees the buffer, since mimalloc is slow to reuse blocks that other threads have freed.
    let shared = chunk.clone();
    let is_written = blocking(move || job.write(offset, &shared)).await?.map_err(refusal)?;
    Ok(empty(if is_written { StatusCode::OK } else { StatusCode::ACCEPTED }))
}

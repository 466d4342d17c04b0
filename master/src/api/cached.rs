//! Large responses that are built once for equal requests, until the tables change.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use security::Caller;
use security::access::Rights;
use serving::responses::{EncodePermit, blocking, with_type};
use wire::media::ContentType;
use wire::v1::master::call::Type;

use super::routes::LegacyEndpoint;
use super::{Api, HttpResult, stopped};
use crate::server_info::ServerInfo;
use crate::service::SharedView;
use crate::view::ClientView;

/// A request whose response depends only on the tables and the client's rights.
#[derive(Debug, PartialEq)]
pub enum CachedRequest {
    /// One of the older pages, with its query.
    Page(LegacyEndpoint, Option<String>),
    /// An operator call without arguments.
    Call(Type, ContentType),
}

pub type CacheKey = (CachedRequest, Rights);

impl Api {
    /// Answers a request from the cache. Otherwise `write` fills an empty buffer, and returns it with its content type.
    pub(super) async fn respond_cached(
        &self,
        request: CachedRequest,
        headers: &HeaderMap,
        caller: Caller,
        write: impl FnOnce(&ServerInfo, &ClientView<'_>, Vec<u8>) -> (&'static str, Vec<u8>) + Send + 'static,
    ) -> HttpResult {
        let rights = self.policy().rights(caller.subject());
        let about = self.about.clone();
        let key = ((request, rights.clone()), serving::gzip::is_accepted(headers));

        let read = || async {
            // The permit comes before the view, so that waiting requests use no memory.
            let permit = self.encoders.permit().await;
            let view = self.handle.view().await.map_err(stopped)?;
            Ok((view.version.clone(), (permit, view)))
        };

        let build = |(permit, view): (EncodePermit, Arc<SharedView>), out| async move {
            let encode = move || {
                let (content_type, mut body) =
                    ClientView::with(&view, &caller, &rights, |view| write(&about, view, out));
                // The memory budget counts only the length, so capacity far beyond it is freed.
                if body.capacity() > body.len() + body.len() / 4 {
                    body.shrink_to_fit();
                }
                with_type(StatusCode::OK, content_type, Bytes::from(body))
            };
            Ok(permit.held_by(blocking(encode).await?))
        };

        self.cache.respond(key, read, build).await
    }
}

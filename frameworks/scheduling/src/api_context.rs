//! The state that the HTTP APIs of all schedulers share.

use axum::extract::Request;
use axum::response::Response;
use coordination::Leader;
use http::StatusCode;
use serving::responses::Encoders;
use serving::server::ConnectionHandle;

use crate::leader_proxy::LeaderProxy;
use crate::{ApiError, LeadershipHandle, MasterClient, Permissions, RequestTarget};

/// What request handlers need from the process. `H` is their handle to the scheduler on the leader.
pub struct ApiContext<H> {
    pub leadership: LeadershipHandle<H>,
    pub permissions: Permissions,
    pub master: MasterClient,
    /// The name of the scheduler's store.
    pub(crate) store: &'static str,
    pub(crate) proxy: LeaderProxy,
    pub(crate) encoders: Encoders,
}

impl<H: Clone> ApiContext<H> {
    /// Waits for a leader; `None` after a timeout. Fails while ZooKeeper has lost the records.
    pub async fn request_target(&self) -> Result<Option<RequestTarget<H>>, ApiError> {
        self.require_store()?;
        let target = self.leadership.request_target().await;
        if target.is_none() {
            self.require_store()?;
        }
        Ok(target)
    }

    fn require_store(&self) -> Result<(), ApiError> {
        match serving::problems::empty_store(self.store) {
            Some(problem) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, problem.details())),
            None => Ok(()),
        }
    }

    /// Proxies a request to the leader.
    pub async fn forward(
        &self,
        leader: &Leader,
        client: &ConnectionHandle,
        request: Request,
    ) -> Result<Response, ApiError> {
        let is_read = request.method().is_safe();
        tokio::select! {
            response = self.proxy.forward(self.leadership.own_address(), leader, client, request) => response,
            // A lost host never answers on a connection that is already open.
            () = self.leadership.replaced(leader), if is_read => {
                Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "The leader has changed; try again."))
            }
        }
    }

    /// Builds a large response on a blocking thread, a few at a time, so that it doesn't delay the scheduler.
    pub async fn build_large_response<E: From<ApiError> + Send + 'static>(
        &self,
        build: impl FnOnce() -> Result<Response, E> + Send + 'static,
    ) -> Result<Response, E> {
        let permit = self.encoders.permit().await;
        let failed = |_| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "Failed to build the response");
        let mut response = background::spawn_blocking(build).await.map_err(failed)??;
        // Held until the response is sent: limits the number of large responses in memory.
        response.extensions_mut().insert(permit);
        Ok(response)
    }
}

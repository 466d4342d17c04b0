//! Streams a layer from parents. When one fails, the next continues at the same offset, and finally the registry.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use reqwest::Response;

use super::connection::{Connection, ParentError, next_piece};
use super::transfer::Transfer;
use crate::manifest::Descriptor;
use crate::registry::RegistrySource;
use crate::source::{BlobBody, BlobSource as _, FetchOptions, RetryListener, SourceError};

/// The body of one layer.
pub(crate) struct PeerBody {
    transfer: Arc<Transfer>,
    registry: RegistrySource,
    blob: Descriptor,
    waiting: RetryListener,
    /// Offset in the blob, including bytes from an earlier pull.
    got: u64,
    tried: Vec<SocketAddr>,
    parent: Option<Arc<Connection>>,
    response: Option<Response>,
    /// Set once no parent is left.
    from_registry: Option<Box<dyn BlobBody>>,
}

impl PeerBody {
    pub(super) fn new(
        transfer: Arc<Transfer>,
        registry: RegistrySource,
        blob: Descriptor,
        options: FetchOptions,
    ) -> Self {
        Self {
            transfer,
            registry,
            blob,
            waiting: options.waiting,
            got: options.from,
            tried: Vec::new(),
            parent: None,
            response: None,
            from_registry: None,
        }
    }

    /// The next bytes from any parent; none if no parent is left.
    async fn next_from_parents(&mut self) -> Option<Bytes> {
        loop {
            let connection = match self.parent.take() {
                Some(connection) => connection,
                None => self.transfer.parent(&self.tried).await?,
            };
            match self.receive(&connection).await {
                Ok(piece) if self.got + piece.len() as u64 <= self.blob.size => {
                    self.got += piece.len() as u64;
                    self.parent = Some(connection);
                    return Some(piece);
                }
                outcome => {
                    let error = outcome.err().unwrap_or(ParentError::WrongContent);
                    self.transfer.record_failure(&connection, &self.blob.digest, &error);
                    self.tried.push(connection.parent.address);
                    self.response = None;
                }
            }
        }
    }

    /// The next bytes from one parent: from the open response, or else from a new request at the current offset.
    async fn receive(&mut self, connection: &Arc<Connection>) -> Result<Bytes, ParentError> {
        if let Some(response) = &mut self.response
            && let Some(piece) = next_piece(response).await?
        {
            return Ok(piece);
        }
        let response = connection.get(&self.blob.digest, self.got).await?;
        // A parent responds only when it has bytes.
        let piece = next_piece(self.response.insert(response)).await?.ok_or(ParentError::WrongContent)?;
        self.transfer.record_sender(connection, &self.blob.digest);
        Ok(piece)
    }
}

impl BlobBody for PeerBody {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, SourceError>> {
        Box::pin(async move {
            if let Some(body) = &mut self.from_registry {
                return body.next().await;
            }
            if self.got == self.blob.size {
                return Ok(None);
            }
            if let Some(piece) = self.next_from_parents().await {
                return Ok(Some(piece));
            }
            let options = FetchOptions { from: self.got, waiting: self.waiting.clone() };
            let body = self.registry.blob(&self.blob, options).await?;
            self.from_registry.insert(body).next().await
        })
    }

    fn is_resumed(&self) -> bool {
        self.from_registry.as_ref().is_some_and(|body| body.is_resumed())
    }

    fn agent(&self) -> Option<&str> {
        self.parent.as_ref().map(|connection| connection.parent.hostname.as_str())
    }
}

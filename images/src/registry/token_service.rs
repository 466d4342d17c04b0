//! Finds the token service of a registry, so that a user can be shown where their credentials will go.

use std::sync::Arc;
use std::time::Duration;

use super::auth::{self, Challenge};
use super::client::Registries;
use super::error::RegistryError;
use super::token::Access;
use crate::reference::{RegistryRef, canonical_registry};
use crate::source::BlobSource as _;
use crate::store::StoreConfig;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The host of a registry's token service, if it gets only credentials that name it as their `tokenservice`. The request
/// has no credentials, and the token service isn't contacted.
pub async fn find_token_service(
    config: StoreConfig,
    registry: &str,
) -> Result<Option<String>, RegistryError> {
    let registry = canonical_registry(registry);
    let root = RegistryRef { registry: registry.clone(), repository: String::new(), tag: None, digest: None };
    let source = Registries::new(config, Access::Pull).source(&root, None, None, Arc::new(|_, _| ()))?;
    let endpoint = source.origin();
    if auth::has_known_token_service(&endpoint.peer) {
        return Ok(None);
    }
    let options = source.start();
    let challenge = tokio::time::timeout(RESPONSE_TIMEOUT, Box::pin(endpoint.challenge(&options))).await;
    let Some(Challenge::Bearer { realm, .. }) =
        challenge.map_err(|_| RegistryError::Silent { registry })??
    else {
        return Ok(None);
    };
    Ok(match auth::token_service(&endpoint.peer, &realm) {
        Ok((url, false)) => url.host_str().map(str::to_owned),
        // The token service is already trusted, or pulls would refuse to contact it.
        Ok((_, true)) | Err(_) => None,
    })
}

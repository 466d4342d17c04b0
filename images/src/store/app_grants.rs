//! Lets an app start an image again after its credentials have expired, or the registry has lost the image.
//!
//! Docker: a container restarts without its registry. This store serves many teams, so it records which apps were allowed
//! to pull each image. Anonymous pulls need no grant: their images are open to all.

use serde::{Deserialize, Serialize};

use super::error::StoreError;
use super::{ImageRecord, StoreState};
use crate::digest::{Algorithm, Digest};
use crate::reference::ImageName;
use crate::registry::CredentialSource;

/// Maximum number of grants of one name; the oldest are dropped.
const MAX_APP_GRANTS: usize = 256;
/// Hexadecimal digits of a grant.
const GRANT_LENGTH: usize = 32;

/// Stands for an app that has credentials from some source, whatever their value. It is the same on all agents, and is
/// not a secret: a task can't present one.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct AppGrant(pub(crate) String);

impl AppGrant {
    /// The source is a part of it, so that the agent's credentials don't keep an image open after a logout.
    pub(crate) fn new(app: &str, source: CredentialSource) -> AppGrant {
        let source = match source {
            CredentialSource::Task => "task",
            CredentialSource::Agent => "agent",
        };
        let digest = Digest::of(Algorithm::Sha256, format!("{source} {app}").as_bytes());
        AppGrant(digest.hex()[..GRANT_LENGTH].to_owned())
    }
}

impl ImageRecord {
    /// Whose credentials the registry has required for it, if any.
    fn credential_source(&self) -> Option<CredentialSource> {
        if self.grants.is_some() {
            return Some(CredentialSource::Task);
        }
        let has_login = self.resolutions.iter().any(|resolution| !resolution.login.is_empty());
        has_login.then_some(CredentialSource::Agent)
    }
}

impl StoreState {
    /// Grants a stored image to an app, unless the name has moved from `top` to another image.
    pub(crate) fn add_app_grant(&self, name: &str, top: &Digest, grant: AppGrant) -> Result<(), StoreError> {
        let lacks_grant = |record: &ImageRecord| record.top == *top && !record.app_grants.contains(&grant);
        // A restart must not wait for the lock, which garbage collection holds for long.
        if !self.read_image_record(name)?.as_ref().is_some_and(lacks_grant) {
            return Ok(());
        }

        let _locked = self.root.lock()?;
        let Some(mut record) = self.read_image_record(name)?.filter(lacks_grant) else { return Ok(()) };
        record.app_grants.insert(0, grant);
        record.app_grants.truncate(MAX_APP_GRANTS);
        self.write_image_record(&record)?;

        if let Some(tracker) = self.peers.tracker.get() {
            tracker.grants_changed();
        }
        Ok(())
    }

    pub(super) fn adopt(&self, name: &ImageName, app: &str) -> Result<(), StoreError> {
        let ImageName::Registry(reference) = name else { return Ok(()) };
        // A tag may have moved to an image that the app never had.
        if reference.digest.is_none() || reference.registry == crate::CLUSTER_REGISTRY {
            return Ok(());
        }

        let Some(record) = self.find_image_record(name)? else { return Ok(()) };
        let Some(source) = record.credential_source() else { return Ok(()) };
        self.add_app_grant(&record.name, &record.top, AppGrant::new(app, source))
    }

    /// Whether the digest in a name was granted, under any name of its repository.
    pub(super) fn has_app_grant(
        &self,
        name: &ImageName,
        grant: Option<&AppGrant>,
    ) -> Result<bool, StoreError> {
        let (ImageName::Registry(requested), Some(grant)) = (name, grant) else { return Ok(false) };
        let is_granted =
            |record: &ImageRecord| record.app_grants.contains(grant) && record.has_digest_of(requested);

        Ok(self.read_image_record(&name.to_string())?.as_ref().is_some_and(is_granted)
            || self.image_records()?.iter().any(is_granted))
    }
}

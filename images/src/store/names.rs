//! Records which manifest each image name refers to.

use std::time::{SystemTime, UNIX_EPOCH};

use ring::rand::SecureRandom as _;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW};
use serde::{Deserialize, Serialize};

use super::error::StoreError;
use super::files;
use super::{AppGrant, StoreState};
use crate::digest::Digest;
use crate::peer::Resolution;
use crate::reference::{DEFAULT_REGISTRY, ImageName, RegistryRef};
use crate::registry::DockerConfig;
use crate::signature::Signature;

/// A file in `names/`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    /// Canonical form.
    pub(crate) name: String,
    /// Digest of the document that the name refers to: an index, or the manifest itself.
    pub(crate) top: Digest,
    pub(crate) manifest: Digest,
    pub(crate) media_type: Option<String>,
    pub(crate) config: Digest,
    /// Seconds since 1970.
    pub(crate) pulled_at: u64,
    /// Fingerprints of the credentials with which pulls get it from the store; none if it is available to every pull.
    pub(crate) grants: Option<Vec<CredentialFingerprint>>,
    /// The apps that have pulled it with credentials, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) app_grants: Vec<AppGrant>,
    /// Protected from pruning.
    #[serde(default)]
    pub(crate) pinned: bool,
    /// For whom the registry has resolved the name to this image, newest first. Only pulls with a tracker record that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resolutions: Vec<Resolution>,
    /// The signature that an image policy has last accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) signature: Option<Signature>,
}

/// HMAC of the credentials of a pull; reveals nothing about them without the store's key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CredentialFingerprint(String);

impl CredentialFingerprint {
    pub(crate) fn of_owner(owner: i64) -> Self {
        Self(format!("owner {owner}"))
    }

    /// Matches no credentials, and so only makes an image private.
    pub(crate) fn nobody() -> Self {
        Self("nobody".to_owned())
    }
}

/// Seconds during which a record is not written again if only its time would change: a local image is read again for
/// each container.
const MIN_REWRITE_INTERVAL: u64 = 60;

/// Maximum number of fingerprints remembered for one name; pulls with older ones must be authorized by the registry
/// again.
const MAX_GRANTS: usize = 64;
/// Maximum number of resolutions remembered for one name.
const MAX_RESOLUTIONS: usize = 16;

impl ImageRecord {
    pub(crate) fn now() -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
    }

    /// Whether a pull with these credentials may use the stored image without a request to the registry.
    pub(super) fn is_open_to(&self, grant: Option<&CredentialFingerprint>) -> bool {
        let Some(grants) = &self.grants else { return true };
        grant.is_some_and(|grant| grants.contains(grant))
    }

    /// Whether this is the image that a name with a digest refers to.
    pub(super) fn has_digest_of(&self, requested: &RegistryRef) -> bool {
        requested.digest.as_ref().is_some_and(|digest| self.manifest == *digest || self.top == *digest)
            && matches!(self.image_name(), Some(ImageName::Registry(stored)) if stored.same_repository(requested))
    }

    /// Takes over from the previous record of this name its pin and, if the image is the same, its credentials and apps.
    pub(super) fn inherit(&mut self, previous: Option<Self>, grant: Option<CredentialFingerprint>) {
        self.pinned = previous.as_ref().is_some_and(|previous| previous.pinned);
        if let Some(previous) = previous.as_ref().filter(|previous| previous.top == self.top) {
            self.merge_resolutions(previous.resolutions.clone());
            self.app_grants.clone_from(&previous.app_grants);
            self.signature = self.signature.take().or_else(|| previous.signature.clone());
        }
        // A pull without a grant makes the image public. Otherwise the grant is added last, and the oldest ones are dropped.
        self.grants = grant.map(|grant| {
            let previous_grants = previous
                .filter(|previous| previous.manifest == self.manifest)
                .and_then(|record| record.grants);
            let mut fingerprints: Vec<CredentialFingerprint> = previous_grants.unwrap_or_default();
            fingerprints.retain(|other| *other != grant);
            fingerprints.push(grant);
            fingerprints.split_off(fingerprints.len().saturating_sub(MAX_GRANTS))
        });
    }

    /// Adds earlier resolutions. One that is repeated soon keeps its time, so that the record need not be written.
    fn merge_resolutions(&mut self, mut history: Vec<Resolution>) {
        for new in self.resolutions.drain(..) {
            let is_same = |old: &Resolution| old.tag == new.tag && old.login == new.login;
            let is_recent =
                |old: &Resolution| old.resolved_at.abs_diff(new.resolved_at) < MIN_REWRITE_INTERVAL;
            if !history.iter().any(|old| is_same(old) && is_recent(old)) {
                history.retain(|old| !is_same(old));
                history.insert(0, new);
            }
        }
        history.truncate(MAX_RESOLUTIONS);
        self.resolutions = history;
    }

    /// Whether `previous` is recent and differs only in its time.
    pub(super) fn repeats(&self, previous: &Self) -> bool {
        let age = self.pulled_at.checked_sub(previous.pulled_at);
        age.is_some_and(|age| age < MIN_REWRITE_INTERVAL)
            && Self { pulled_at: self.pulled_at, ..previous.clone() } == *self
    }

    pub(super) fn image_name(&self) -> Option<ImageName> {
        ImageName::parse(&self.name, DEFAULT_REGISTRY).ok()
    }
}

impl StoreState {
    /// The fingerprint of the credentials of a pull.
    pub(crate) fn fingerprint(&self, secret: &DockerConfig) -> CredentialFingerprint {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &self.fingerprint_key);
        let tag = ring::hmac::sign(&key, &secret.identity());
        CredentialFingerprint(hex::encode(tag))
    }

    /// When the name was last pulled or used, in seconds since 1970.
    pub(super) fn used_at(&self, record: &ImageRecord) -> u64 {
        let path = self.root.by_name("names", record.name.as_bytes());
        let time = std::fs::metadata(path).and_then(|meta| meta.modified()).ok();
        let since = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        since.map_or(record.pulled_at, |since| since.as_secs())
    }

    /// Records that the name is used now, as the time of its file; needs no sync.
    pub(super) fn touch(&self, name: &str) {
        let path = self.root.by_name("names", name.as_bytes());
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let times = Timestamps { last_access: now, last_modification: now };
        if let Err(error) = rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty()) {
            tracing::debug!(path = %path.display(), %error, "failed to record the time of last use");
        }
    }

    /// The record of exactly this name.
    pub(crate) fn read_image_record(&self, name: &str) -> Result<Option<ImageRecord>, StoreError> {
        let path = self.root.by_name("names", name.as_bytes());
        Ok(files::read_record::<ImageRecord>(&path)?.filter(|record| record.name == name))
    }

    /// The record for a name. A name with a digest may also use the record of another name in the same repository that
    /// refers to that digest. Records of other repositories are not used: the permission to pull an image there doesn't
    /// apply here.
    pub(super) fn find_image_record(&self, name: &ImageName) -> Result<Option<ImageRecord>, StoreError> {
        let exact = self.read_image_record(&name.to_string())?;
        let ImageName::Registry(requested) = name else { return Ok(exact) };
        if exact.is_some() || requested.digest.is_none() {
            return Ok(exact);
        }
        Ok(self.image_records()?.into_iter().find(|record| record.has_digest_of(requested)))
    }

    /// Makes an image that was pulled as `name:tag@digest` available by its tag. A stored tag doesn't move, since other
    /// workloads may run by it.
    pub(crate) fn add_tag(&self, pinned: RegistryRef) -> Result<(), StoreError> {
        let _locked = self.root.lock()?;
        let record = self.read_image_record(&pinned.to_string())?;
        let name = RegistryRef { digest: None, ..pinned }.to_string();
        match (record, self.read_image_record(&name)?) {
            (Some(record), None) => self.write_image_record(&ImageRecord { name, pinned: false, ..record }),
            _ => Ok(()),
        }
    }

    /// The stored image to which the registry has last resolved a tag, as far as pulls have recorded that.
    pub(crate) fn last_resolved(&self, requested: &RegistryRef) -> Option<ImageName> {
        if requested.digest.is_some() {
            return None;
        }
        let tag = requested.tag.as_ref()?;
        let with_time = |record: ImageRecord| {
            let ImageName::Registry(name) = record.image_name()? else { return None };
            let resolved = record
                .resolutions
                .iter()
                .find(|resolution| resolution.tag == *tag)
                .map(|resolution| resolution.resolved_at);
            // The tag's own record counts from its pull; any other only if the registry has resolved the tag to it.
            let time = if name == *requested { record.pulled_at } else { resolved? };
            name.same_repository(requested).then_some((time, ImageName::Registry(name)))
        };
        self.image_records().ok()?.into_iter().filter_map(with_time).max().map(|(_, name)| name)
    }

    pub(super) fn image_records(&self) -> Result<Vec<ImageRecord>, StoreError> {
        let dir = self.root.dir("names");
        let mut records = Vec::new();
        for file in files::names_in(&dir)? {
            records.extend(files::read_record::<ImageRecord>(&dir.join(file))?);
        }
        records.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(records)
    }

    pub(super) fn write_image_record(&self, record: &ImageRecord) -> Result<(), StoreError> {
        self.root.write_record(&self.root.by_name("names", record.name.as_bytes()), record)
    }
}

/// Reads or creates the key for fingerprints of credentials.
pub(super) fn fingerprint_key(root: &files::Root) -> Result<[u8; 32], StoreError> {
    let path = root.dir("key");
    if let Some(key) = files::read_small(&path, 32)?.and_then(|bytes| bytes.try_into().ok()) {
        return Ok(key);
    }
    let mut key = [0; 32];
    ring::rand::SystemRandom::new()
        .fill(&mut key)
        .map_err(|_| StoreError::io("make", &path, std::io::Error::other("the system has no randomness")))?;
    root.write(&path, &key)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_identical_name_record_is_not_rewritten() {
        let digest = |text: &str| Digest::of(crate::digest::Algorithm::Sha256, text.as_bytes());
        let before = ImageRecord {
            name: "oci:/a".into(),
            top: digest("m"),
            manifest: digest("m"),
            media_type: None,
            config: digest("c"),
            pulled_at: 1000,
            grants: None,
            app_grants: Vec::new(),
            pinned: true,
            resolutions: Vec::new(),
            signature: None,
        };
        let at = |pulled_at| ImageRecord { pulled_at, ..before.clone() };
        assert!(at(1000).repeats(&before) && at(1059).repeats(&before));
        assert!(!at(1060).repeats(&before), "the time of the last pull is a minute off at most");
        assert!(!at(999).repeats(&before), "a clock that was set back");
        let other = |change: fn(&mut ImageRecord)| {
            let mut later = at(1001);
            change(&mut later);
            later
        };
        for later in [
            other(|p| p.pinned = false),
            other(|p| p.grants = Some(Vec::new())),
            other(|p| p.media_type = Some("m".into())),
            other(|p| p.manifest = p.config.clone()),
            other(|p| p.top = p.config.clone()),
            other(|p| p.config = p.manifest.clone()),
        ] {
            assert!(!later.repeats(&before), "{later:?}");
        }
    }
}

//! Manifests that were downloaded lately, also by pulls that failed. Docker Hub counts each download against a limit, but
//! not the HEAD request that confirms a cached one.

use std::collections::VecDeque;

use crate::digest::{Algorithm, Digest};
use crate::reference::RegistryRef;
use crate::source::RawDocument;

const MAX_ENTRIES: usize = 1000;
const MAX_BYTES: usize = 16 << 20;

/// Oldest first.
#[derive(Default)]
pub(super) struct ManifestCache(VecDeque<Entry>);

struct Entry {
    repository: RegistryRef,
    /// The tag or digest that was requested.
    target: String,
    digest: String,
    document: RawDocument,
}

impl ManifestCache {
    /// What a tag or digest referred to last.
    pub(super) fn get(&self, repository: &RegistryRef, target: &str) -> Option<RawDocument> {
        let mut entries = self.0.iter().filter(|entry| entry.repository.same_repository(repository));
        entries
            .rfind(|entry| entry.target == target || entry.digest == target)
            .map(|entry| entry.document.clone())
    }

    pub(super) fn insert(&mut self, repository: &RegistryRef, target: &str, document: &RawDocument) {
        self.0.push_back(Entry {
            repository: repository.clone(),
            target: target.to_owned(),
            digest: Digest::of(Algorithm::Sha256, &document.bytes).to_string(),
            document: document.clone(),
        });
        let mut bytes: usize = self.0.iter().map(|entry| entry.document.bytes.len()).sum();
        while (bytes > MAX_BYTES || self.0.len() > MAX_ENTRIES)
            && let Some(oldest) = self.0.pop_front()
        {
            bytes -= oldest.document.bytes.len();
        }
    }
}

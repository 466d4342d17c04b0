//! Definitions that are shared in memory.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use routing::claims::{Claim, Kind, TaskClaims};

use super::Spec;
use super::task_mounts::WrittenData;

/// An immutable definition, shared by goals, versions and instances. Its JSON for responses is cached.
#[derive(Clone, Default)]
pub struct SharedSpec(Arc<Shared>);

#[derive(Default)]
struct Shared {
    spec: Spec,
    written_data: OnceLock<WrittenData>,
    text: OnceLock<Box<[u8]>>,
    stored_size: OnceLock<usize>,
    gateway_claims: OnceLock<Box<[Claim]>>,
    /// `None` inside if there is nothing to mask.
    masked: OnceLock<Option<SharedSpec>>,
}

impl SharedSpec {
    pub fn new(spec: Spec) -> SharedSpec {
        SharedSpec(Arc::new(Shared { spec, ..Shared::default() }))
    }

    pub(in crate::logic) fn written_data(&self) -> &WrittenData {
        self.0.written_data.get_or_init(|| self.0.spec.find_written_data())
    }

    /// The size of its record in bytes.
    pub(crate) fn stored_size(&self) -> usize {
        *self.0.stored_size.get_or_init(|| scheduling::records::encode(&self.0.spec).len())
    }

    /// Its routes, ports and service names. Each submission is compared with those of all apps.
    pub(crate) fn gateway_claims(&self) -> &[Claim] {
        self.0.gateway_claims.get_or_init(|| {
            let tasks = self.named_tasks().into_iter().map(|task| TaskClaims::at_gateway(&task.labels));
            let claims = tasks.fold(TaskClaims::default(), TaskClaims::merge).into_all();
            claims.into_iter().filter(|claim| claim.kind() != Kind::Host).collect()
        })
    }

    /// The definition as a client without the role `edit` gets it.
    pub(crate) fn masked(&self) -> &SharedSpec {
        let masked = self.0.masked.get_or_init(|| {
            let mut spec = self.0.spec.clone();
            spec.private_texts().mask();
            (spec != self.0.spec).then(|| SharedSpec::new(spec))
        });
        masked.as_ref().unwrap_or(self)
    }

    /// The cached JSON. `write` serializes it the first time.
    pub(crate) fn text(&self, write: impl FnOnce(&Spec) -> Vec<u8>) -> &[u8] {
        self.0.text.get_or_init(|| write(&self.0.spec).into_boxed_slice())
    }
}

impl Deref for SharedSpec {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        &self.0.spec
    }
}

impl PartialEq for SharedSpec {
    fn eq(&self, other: &SharedSpec) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.spec == other.0.spec
    }
}

impl Eq for SharedSpec {}

impl fmt::Debug for SharedSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0.spec, f)
    }
}

//! Deduplicates the descriptions of reported tasks. Instances of an app often have the same name, labels and container,
//! and a new leader spends much of its time waiting for new memory.

use std::cell::RefCell;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Weak};

use wire::v1;

/// Number of descriptions that each thread remembers.
const SLOTS: u64 = 4096;

thread_local! {
    /// The last description for each hash of a name.
    static KNOWN: RefCell<Vec<Weak<v1::Task>>> = RefCell::new((0..SLOTS).map(|_| Weak::new()).collect());
}

/// Returns an equal description of an earlier task, or else this one.
pub(super) fn share(description: Arc<v1::Task>) -> Arc<v1::Task> {
    let slot = BuildHasherDefault::<DefaultHasher>::new().hash_one(&description.name) % SLOTS;
    KNOWN.with_borrow_mut(|known| {
        let slot = &mut known[usize::try_from(slot).unwrap_or(0)];
        slot.upgrade().filter(|earlier| *earlier == description).unwrap_or_else(|| {
            *slot = Arc::downgrade(&description);
            description
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_descriptions_are_shared() {
        let of = |user: &str| {
            share(Arc::new(v1::Task { name: "web".into(), user: Some(user.into()), ..Default::default() }))
        };
        let first = of("anna");
        assert!(Arc::ptr_eq(&first, &of("anna")));
        assert_eq!(of("ben").user(), "ben");
        assert_eq!(Arc::strong_count(&first), 1, "a description ends with its last task");
    }
}

//! Metrics of operations on reservations and volumes, by type and state.

use serving::metrics::Snapshot;
use wire::v1::OperationState;
use wire::v1::offer::operation::Type;

use crate::view::View;

/// Types of operations that Mesos counts.
const TYPES: [Type; 8] = [
    Type::Reserve,
    Type::Unreserve,
    Type::Create,
    Type::Destroy,
    Type::GrowVolume,
    Type::ShrinkVolume,
    Type::CreateDisk,
    Type::DestroyDisk,
];

/// States of operations that Mesos counts.
const STATES: [(OperationState, &str); 8] = [
    (OperationState::OperationPending, "pending"),
    (OperationState::OperationRecovering, "recovering"),
    (OperationState::OperationUnreachable, "unreachable"),
    (OperationState::OperationFinished, "finished"),
    (OperationState::OperationFailed, "failed"),
    (OperationState::OperationError, "error"),
    (OperationState::OperationDropped, "dropped"),
    (OperationState::OperationGoneByOperator, "gone_by_operator"),
];

/// Adds `master/operations/*`: the operations that are pending now, and all that have ended under this leader.
pub(super) fn add(snapshot: &mut Snapshot, view: &View) {
    let mut counts = view.counters.operations.clone();
    for row in view.operations.values().filter(|row| row.is_pending()) {
        *counts.entry((row.message.info.r#type(), OperationState::OperationPending)).or_default() += 1;
    }
    for kind in [None].into_iter().chain(TYPES.map(Some)) {
        let part = kind.map(|kind| format!("{}/", kind.as_str_name().to_lowercase())).unwrap_or_default();
        let states = STATES.map(|(state, name)| (Some(state), name));
        for (state, name) in [(None, "total")].into_iter().chain(states) {
            let is_counted = |key: &(Type, OperationState)| {
                TYPES.contains(&key.0)
                    && kind.is_none_or(|it| it == key.0)
                    && state.is_none_or(|it| it == key.1)
            };
            let count: u64 = counts.iter().filter(|(key, _)| is_counted(key)).map(|(_, count)| count).sum();
            let count = usize::try_from(count).unwrap_or(usize::MAX);
            snapshot.gauge_count(format!("master/operations/{part}{name}"), count);
        }
    }
}

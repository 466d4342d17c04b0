//! Metrics of operations on reservations and volumes, by type and state.

use serving::metrics::Snapshot;
use wire::v1::OperationState;
use wire::v1::offer::operation::Type;

use super::known_types;
use crate::view::View;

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

/// Adds `master/operations/*`: the operations that are pending now, and all that have finished under this leader.
pub(super) fn add(snapshot: &mut Snapshot, view: &View) {
    let mut counts = view.counters.operations.clone();
    for row in view.operations.values().filter(|row| row.is_pending()) {
        *counts.entry((row.message.info.r#type(), OperationState::OperationPending)).or_default() += 1;
    }
    let types: Vec<Type> =
        known_types().filter(|kind| !matches!(kind, Type::Launch | Type::LaunchGroup)).collect();
    // `None` stands for all types, and below for all states.
    for kind in [None].into_iter().chain(types.iter().copied().map(Some)) {
        let type_segment =
            kind.map(|kind| format!("{}/", kind.as_str_name().to_lowercase())).unwrap_or_default();
        let states = STATES.map(|(state, name)| (Some(state), name));
        for (state, name) in [(None, "total")].into_iter().chain(states) {
            let is_counted = |key: &(Type, OperationState)| {
                types.contains(&key.0)
                    && kind.is_none_or(|wanted| wanted == key.0)
                    && state.is_none_or(|wanted| wanted == key.1)
            };
            let count: u64 = counts.iter().filter(|(key, _)| is_counted(key)).map(|(_, count)| count).sum();
            let count = usize::try_from(count).unwrap_or(usize::MAX);
            snapshot.gauge_count(format!("master/operations/{type_segment}{name}"), count);
        }
    }
}

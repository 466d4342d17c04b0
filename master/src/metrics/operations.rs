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

    // Adds the total of some types, and their number in each state.
    let mut add_gauges = |prefix: &str, counted_types: &[Type]| {
        let count = |wanted_state: Option<OperationState>| {
            let mut sum: u64 = 0;
            for ((kind, state), count) in &counts {
                if counted_types.contains(kind) && wanted_state.is_none_or(|wanted| wanted == *state) {
                    sum += count;
                }
            }
            usize::try_from(sum).unwrap_or(usize::MAX)
        };
        snapshot.gauge_count(format!("{prefix}/total"), count(None));
        for (state, name) in STATES {
            snapshot.gauge_count(format!("{prefix}/{name}"), count(Some(state)));
        }
    };

    add_gauges("master/operations", &types);
    for kind in &types {
        add_gauges(&format!("master/operations/{}", kind.as_str_name().to_lowercase()), &[*kind]);
    }
}

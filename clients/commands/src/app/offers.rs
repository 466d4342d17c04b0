//! Why agents' offers don't fit an app, from Marathon's `/v2/queue`.

use api::PathId;
use api::reasons::{KEPT_FOR_GPUS, KEPT_FOR_GPUS_TEXT, NO_RESERVATION};
use client::{Queue, Queued, WithJson};
use sdk::explanation::Mismatch;

/// The queue's entry for an app; none if no instance waits for its launch.
pub fn queued<'a>(queue: &'a Queue, id: &PathId) -> Option<&'a WithJson<Queued>> {
    queue.queue.iter().find(|entry| {
        entry.app.as_ref().or(entry.pod.as_ref()).is_some_and(|app| PathId::new(&app.id) == *id)
    })
}

/// A short reason why no offer fits; none if one does.
pub fn summary(queued: &Queued) -> Option<String> {
    let summary = &queued.processed_offers_summary;
    let offers = summary.processed_offers_count;
    if offers == 0 || summary.unused_offers_count < offers {
        return None;
    }
    let reasons = summary.reject_summary_last_offers.iter().filter(|reason| reason.declined > 0);
    // Only Marathon's explanation tells new volumes from those on a missing agent.
    if reasons.clone().any(|reason| reason.reason == NO_RESERVATION) {
        return None;
    }
    let words = reasons.map(|rejection| {
        let name = rejection.reason.as_str();
        match Mismatch::from_name(name) {
            // Marathon's API has one name for unmet constraints and missing volumes.
            Some(Mismatch::Constraint(_)) => "it doesn't meet the app's constraints, or lacks its volumes",
            Some(mismatch) => mismatch.text(),
            None if name == KEPT_FOR_GPUS => KEPT_FOR_GPUS_TEXT,
            None => name,
        }
    });
    Some(format!("no agent fits ({})", words.collect::<Vec<_>>().join("; ")))
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reason_is_given_only_if_no_agent_fits() {
        let with = |offers: u64, unused: u64| {
            let reasons = json!([
                {"reason": "UnfulfilledRole", "declined": 0, "processed": offers},
                {"reason": "InsufficientCpus", "declined": unused, "processed": offers},
            ]);
            let summary_of_offers = json!({
                "processedOffersCount": offers,
                "unusedOffersCount": unused,
                "rejectSummaryLastOffers": reasons,
            });
            summary(&view(&json!({"processedOffersSummary": summary_of_offers})))
        };
        assert_eq!(with(0, 0), None);
        assert_eq!(with(2, 1), None);
        assert_eq!(with(2, 2).as_deref(), Some("no agent fits (too few cpus are free)"));
    }

    #[test]
    fn apps_are_found_in_the_queue() {
        let queue: Queue =
            view(&json!({"queue": [{"app": {"id": "/a"}, "count": 1}, {"pod": {"id": "/b"}, "count": 2}]}));
        assert_eq!(queued(&queue, &PathId::new("a")).and_then(|item| item.json["count"].as_u64()), Some(1));
        assert_eq!(queued(&queue, &PathId::new("b")).and_then(|item| item.json["count"].as_u64()), Some(2));
        assert!(queued(&queue, &PathId::new("c")).is_none());
    }
}

//! Why agents' offers don't fit an app, from Marathon's `/v2/queue`.

use marathon::logic::PathId;
use marathon::logic::view::NO_RESERVATION;
use sdk::explanation::Mismatch;
use serde_json::Value;

use super::status::number;
use crate::api::{list, text};

/// The queue's entry for an app; none if no instance waits for its launch.
pub fn queued<'a>(queue: &'a Value, id: &PathId) -> Option<&'a Value> {
    let is_of_app = |item: &&Value| {
        let app = item.pointer("/app/id").or_else(|| item.pointer("/pod/id")).and_then(Value::as_str);
        app.is_some_and(|app| PathId::new(app) == *id)
    };
    list(queue, "queue").iter().find(is_of_app)
}

/// A short reason why no offer fits; none if one does.
pub fn summary(queued: &Value) -> Option<String> {
    let summary = &queued["processedOffersSummary"];
    let offers = number(summary, "processedOffersCount");
    if offers == 0 || number(summary, "unusedOffersCount") < offers {
        return None;
    }
    let reasons =
        list(summary, "rejectSummaryLastOffers").iter().filter(|reason| number(reason, "declined") > 0);
    // Only Marathon's explanation tells new volumes from those on a missing agent.
    if reasons.clone().any(|reason| text(reason, "reason") == NO_RESERVATION) {
        return None;
    }
    let words = reasons.map(|one| {
        let name = text(one, "reason");
        Mismatch::from_name(name).map_or(name, |mismatch| mismatch.text())
    });
    Some(format!("no agent fits ({})", words.collect::<Vec<_>>().join("; ")))
}

#[cfg(test)]
mod tests {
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
            summary(&json!({"processedOffersSummary": summary_of_offers}))
        };
        assert_eq!(with(0, 0), None);
        assert_eq!(with(2, 1), None);
        assert_eq!(with(2, 2).as_deref(), Some("no agent fits (too few cpus are free)"));
    }

    #[test]
    fn apps_are_found_in_the_queue() {
        let queue = json!({"queue": [{"app": {"id": "/a"}, "count": 1}, {"pod": {"id": "/b"}, "count": 2}]});
        assert_eq!(queued(&queue, &PathId::new("a")).map(|item| number(item, "count")), Some(1));
        assert_eq!(queued(&queue, &PathId::new("b")).map(|item| number(item, "count")), Some(2));
        assert_eq!(queued(&queue, &PathId::new("c")), None);
    }
}

//! The JSON of the launch queue, `/v2/queue`.

use model::resources::Amount;
use model::{Milli, Moment};
use scheduling::{milli, time};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::logic::view::{NO_RESERVATION, QueuedApp, UnusedOffers};
use crate::logic::{LastOffer, Unfit, View};

/// Marathon's names of the reasons, in the order in which they are checked.
const REASONS: [&str; 10] = [
    "UnfulfilledRole",
    "UnfulfilledConstraint",
    NO_RESERVATION,
    "AgentMaintenance",
    "InsufficientCpus",
    "InsufficientMemory",
    "InsufficientDisk",
    "InsufficientGpus",
    "InsufficientPorts",
    "DeclinedScarceResources",
];

/// Apps and pods with pending launches. They are serialized one by one, since with offers each may be long.
#[derive(Debug)]
pub struct Queue<'a> {
    view: &'a View,
    now: Moment,
    id_part: &'a str,
    with_offers: bool,
}

impl Serialize for Queue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.items())
    }
}

impl Queue<'_> {
    pub fn items(&self) -> impl Iterator<Item = Value> {
        let Queue { view, now, id_part, with_offers } = *self;
        view.queued_apps(now, id_part, with_offers).map(move |app| {
            let mut item = queued_app(view, &app);
            if with_offers {
                let unused = app.offers.iter().filter_map(|(last, why)| Some(unused_offer(last, (*why)?)));
                item["lastUnusedOffers"] = unused.collect();
            }
            item
        })
    }
}

impl View {
    /// Apps and pods with pending launches whose ids contain `id_part`, which is in lower case. `with_offers` adds the
    /// reason for each agent.
    pub fn queue<'a>(&'a self, now: Moment, id_part: &'a str, with_offers: bool) -> Queue<'a> {
        Queue { view: self, now, id_part, with_offers }
    }
}

fn queued_app(view: &View, app: &QueuedApp<'_>) -> Value {
    let (key, definition) = if app.goal.spec.is_pod() {
        ("pod", view.pod_json(app.id, app.goal))
    } else {
        ("app", view.goal_json(app.id, app.goal))
    };
    let mut item = json!({
        key: definition,
        "count": app.count,
        "delay": {"timeLeftSeconds": app.delay.as_secs(), "overdue": app.delay.is_zero()},
        "since": time::format(app.since),
        "processedOffersSummary": summary(&app.unused),
    });
    // Older clients fail on the key.
    if let Some(role) = &app.goal.spec.role {
        item["role"] = json!(role);
    }
    item
}

/// Marathon's `processedOffersSummary`. Each check processes the offers that the checks before it haven't declined.
fn summary(unused: &UnusedOffers) -> Value {
    let mut remaining = unused.agents;
    let steps = REASONS.iter().map(|reason| {
        let (processed, declined) = (remaining, unused.reasons.get(reason).copied().unwrap_or_default());
        remaining -= declined;
        json!({"reason": reason, "declined": declined, "processed": processed})
    });
    let steps: Vec<Value> = steps.collect();
    let mut summary = json!({
        "processedOffersCount": unused.agents,
        "unusedOffersCount": unused.reasons.values().sum::<usize>(),
        "rejectSummaryLastOffers": steps,
        "rejectSummaryLaunchAttempt": steps,
    });
    if let Some(last) = unused.last {
        summary["lastUnusedOfferAt"] = time::format(last).into();
    }
    summary
}

fn unused_offer(last: &LastOffer, why: Unfit) -> Value {
    let offer = &last.offer;
    let resources = offer.resources.iter().map(|resource| {
        let (kind, amount) = amount(&resource.amount);
        json!({"name": &*resource.name, "role": resource.reserved_for().as_str(), kind: amount})
    });
    let attributes = offer.agent.attributes.iter().map(|(name, text)| {
        let (kind, value) = attribute(text);
        json!({"name": name, kind: value})
    });
    json!({
        "offer": {
            "id": offer.id.as_str(),
            "agentId": offer.agent.id.as_str(),
            "hostname": offer.agent.host,
            "resources": resources.collect::<Vec<_>>(),
            "attributes": attributes.collect::<Vec<_>>(),
        },
        "reason": [why.name()],
        "timestamp": time::format(last.at.wall),
    })
}

/// An amount, with Marathon's name for its type.
fn amount(amount: &Amount) -> (&'static str, Value) {
    match amount {
        Amount::Scalar(number) => ("scalar", milli::to_json(*number)),
        Amount::Ranges(ranges) => ("ranges", ranges.pairs().iter().copied().map(range).collect()),
        Amount::Set(names) => ("set", json!(names)),
    }
}

fn range((begin, end): (u64, u64)) -> Value {
    json!({"begin": begin, "end": end})
}

/// The value of an agent's attribute with its type, which is recognized by the text: `2.5`, `[1-5]`, `{a,b}`.
fn attribute(text: &str) -> (&'static str, Value) {
    let inside = |open: char, close: char| text.strip_prefix(open)?.strip_suffix(close);
    let read_range = |range: &str| {
        let (begin, end) = range.split_once('-')?;
        Some((begin.trim().parse::<u64>().ok()?, end.trim().parse::<u64>().ok()?))
    };
    let ranges =
        inside('[', ']').and_then(|list| list.split(',').map(read_range).collect::<Option<Vec<_>>>());
    if let Some(ranges) = ranges {
        return ("ranges", ranges.into_iter().map(range).collect());
    }
    if let Some(names) = inside('{', '}') {
        return ("set", names.split(',').map(str::trim).collect());
    }
    match text.parse::<f64>().ok().and_then(Milli::from_f64) {
        Some(number) => ("scalar", milli::to_json(number)),
        None => ("text", text.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_keep_their_type() {
        for (text, kind, value) in [
            ("r1", "text", json!("r1")),
            ("2.5", "scalar", json!(2.5)),
            ("3", "scalar", json!(3)),
            ("[1-5,7-7]", "ranges", json!([{"begin": 1, "end": 5}, {"begin": 7, "end": 7}])),
            ("{a,b}", "set", json!(["a", "b"])),
            ("[a]", "text", json!("[a]")),
            ("nan", "text", json!("nan")),
        ] {
            assert_eq!(attribute(text), (kind, value), "{text}");
        }
    }
}

//! The JSON of an app's task statistics.

use model::{Milli, Moment};
use serde_json::{Map, Value, json};

use crate::logic::view::TaskCounts;
use crate::logic::{Goal, InstanceState, PathId, View};

impl View {
    pub(super) fn task_stats(&self, now: Moment, id: &PathId, goal: &Goal) -> Value {
        let instances = self.instances_of(id).map(|(_, instance)| &**instance);
        let shown: Vec<&InstanceState> = instances.filter(|instance| instance.is_shown(now)).collect();
        let part = |key: &str, belongs: &dyn Fn(&InstanceState) -> bool| {
            let part: Vec<&InstanceState> = shown.iter().copied().filter(|i| belongs(i)).collect();
            (!part.is_empty()).then(|| (key.to_owned(), json!({"stats": stats(now, &part)})))
        };
        let parts = [
            part("startedAfterLastScaling", &|i| i.record.launched >= goal.version),
            part("withLatestConfig", &|i| i.record.config == goal.config),
            part("withOutdatedConfig", &|i| i.record.config != goal.config),
            part("totalSummary", &|_| true),
        ];
        Value::Object(parts.into_iter().flatten().collect::<Map<_, _>>())
    }
}

/// The counts of these instances by state, and the average and median age of those that have started.
fn stats(now: Moment, instances: &[&InstanceState]) -> Value {
    let counts = TaskCounts::of(instances.iter().copied());
    let mut summary = json!({"counts": {
        "staged": counts.tasks_staged,
        "running": counts.tasks_running,
        "healthy": counts.tasks_healthy,
        "unhealthy": counts.tasks_unhealthy,
    }});
    let started = instances.iter().filter_map(|i| i.record.started);
    let mut ages: Vec<i64> =
        started.map(|started| (now.wall.micros() / 1000 - started.millis()).max(0)).collect();
    ages.sort_unstable();
    if let Some(median) = ages.get(ages.len() / 2) {
        let seconds = |millis: i64| Milli::from_millis(millis).as_f64();
        let average = ages.iter().sum::<i64>() / i64::try_from(ages.len()).unwrap_or(i64::MAX);
        summary["lifeTime"] = json!({"averageSeconds": seconds(average), "medianSeconds": seconds(*median)});
    }
    summary
}

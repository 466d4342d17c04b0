//! The charts of an app's requests at the ingress over the last hour, from the leading master.

use std::time::Duration;

use model::traffic::{
    AppTraffic, Failure, INSTANCE_REPLACED, TRAFFIC_PATH, TRAFFIC_POINTS, TRAFFIC_STEP, Traffic,
    format_latency,
};

use super::link;
use crate::amounts::number;
use crate::session::PageRequest;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Size of a chart in the units of its `viewBox`.
const WIDTH: u32 = 300;
const HEIGHT: f64 = 100.0;
const STEP_WIDTH: u32 = WIDTH / TRAFFIC_POINTS;
/// The height of the highest value.
const PEAK_HEIGHT: f64 = 90.0;
/// The least height of a part of a bar, so that rare errors are visible.
const MIN_HEIGHT: f64 = 2.0;
/// The parts of a bar from the bottom, in the order of [`classes`], each with its CSS class.
const SERIES: [(&str, &str); 4] =
    [("Succeeded", "s3"), ("4xx", "s1"), ("5xx of the app", "hot"), ("Ingress errors", "h-bad")];

#[derive(Default)]
pub struct Requests {
    /// None if there were no requests.
    pub charts: Option<Charts>,
    /// What is missing, and why.
    pub notes: Vec<String>,
}

pub struct Charts {
    /// The time that has records, in words.
    pub period: String,
    pub total: String,
    pub peak: String,
    pub series: Vec<Series>,
    /// The 95th percentile of the whole period.
    pub latency: String,
    pub peak_latency: String,
    /// SVG paths of the median and the 95th percentile.
    pub median_line: String,
    pub slow_line: String,
    /// A sentence for each cause of ingress errors.
    pub failures: Vec<String>,
    pub last_failure: String,
    /// Whether there were ingress errors in the last five minutes, apart from streams that an update has cut.
    pub is_failing: bool,
}

/// The requests with one result.
pub struct Series {
    pub name: &'static str,
    pub class: &'static str,
    pub total: String,
    /// An SVG path with its part of each bar.
    pub bars: String,
}

pub async fn read(request: &PageRequest, id: &str) -> Requests {
    let path = link(TRAFFIC_PATH, &[("path", id)]);
    match request.master().get_within::<AppTraffic>(&path, TIMEOUT).await {
        Ok(traffic) => Requests::new(&traffic),
        Err(why) => Requests { charts: None, notes: vec![format!("They are unknown. {}", why.text())] },
    }
}

impl Requests {
    pub fn new(traffic: &AppTraffic) -> Requests {
        let hour = &traffic.hour;
        let mut notes = Vec::new();
        let mut charts = None;
        if hour.requests > 0 {
            charts = Some(Charts::new(traffic));
        } else if hour.waited == 0 {
            notes.push(format!("None in {}.", hour.period()));
        }
        notes.extend(hour.waits());
        notes.extend(hour.incompleteness());
        Requests { charts, notes }
    }
}

impl Charts {
    fn new(traffic: &AppTraffic) -> Charts {
        let AppTraffic { recent, hour, points, last_failure, .. } = traffic;
        let peak = points.iter().map(|point| point.requests).max().unwrap_or(0);
        let peak_latency = points.iter().filter_map(|point| point.p95_ms).max();

        let series = SERIES.into_iter().zip(classes(hour)).zip(bars(points, peak));
        let series = series.map(|(((name, class), total), bars)| Series {
            name,
            class,
            total: number(total as f64),
            bars,
        });

        let in_words = |latency: Option<u32>| latency.map_or_else(|| "none".to_owned(), format_latency);
        Charts {
            period: hour.period(),
            total: number(hour.requests as f64),
            peak: number(peak as f64),
            series: series.collect(),
            latency: in_words(hour.p95_ms),
            peak_latency: in_words(peak_latency),
            median_line: line(points, |point| point.p50_ms, peak_latency.unwrap_or(1)),
            slow_line: line(points, |point| point.p95_ms, peak_latency.unwrap_or(1)),
            failures: hour.failures.iter().map(Failure::sentence).collect(),
            last_failure: last_failure.clone(),
            is_failing: recent.failures.iter().any(|failure| failure.cause != INSTANCE_REPLACED),
        }
    }
}

fn classes(traffic: &Traffic) -> [u64; 4] {
    [traffic.successes, traffic.client_errors, traffic.app_errors, traffic.ingress_errors]
}

/// The right edge of a point's step.
fn right_edge(point: &Traffic) -> u32 {
    WIDTH.saturating_sub(point.age / TRAFFIC_STEP * STEP_WIDTH)
}

/// The path of each series. Its parts are stacked on those of the series before it.
fn bars(points: &[Traffic], peak: u64) -> [String; 4] {
    let mut paths: [String; 4] = Default::default();
    for point in points {
        let mut bottom = HEIGHT;
        for (path, count) in paths.iter_mut().zip(classes(point)).filter(|(_, count)| *count > 0) {
            let top = bottom - (PEAK_HEIGHT * count as f64 / peak.max(1) as f64).max(MIN_HEIGHT);
            *path += &format!("M{} {bottom:.1}V{top:.1}h-{}V{bottom:.1}z", right_edge(point), STEP_WIDTH - 1);
            bottom = top;
        }
    }
    paths
}

/// A line that is level within each step. Steps without a measurement show as gaps.
fn line(points: &[Traffic], latency: fn(&Traffic) -> Option<u32>, peak: u32) -> String {
    let mut path = String::new();
    let mut end = None;
    for point in points {
        let Some(latency) = latency(point) else { continue };
        let x = right_edge(point);
        let y = HEIGHT - PEAK_HEIGHT * f64::from(latency) / f64::from(peak.max(1));
        let command = if end == Some(x) { 'L' } else { 'M' };
        path += &format!("{command}{x} {y:.1}h-{STEP_WIDTH}");
        end = x.checked_sub(STEP_WIDTH);
    }
    path
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_that_waited_are_shown_even_before_their_response() {
        let traffic = json!({"hour": {"seconds": 3600, "waited": 12}});

        let requests = Requests::new(&serde_json::from_value(traffic).unwrap());

        assert_eq!(requests.notes, ["12 requests waited for an instance in the last hour."]);
    }

    #[test]
    fn results_are_stacked_and_rare_errors_stay_visible() {
        let traffic = json!({"hour": {"requests": 1500, "missing": ["10.0.0.2"]}, "points": [
            {"age": 0, "requests": 1000, "successes": 999, "ingress_errors": 1, "p50_ms": 5, "p95_ms": 10},
            {"age": 60, "requests": 250, "client_errors": 250, "p50_ms": 5, "p95_ms": 5},
            {"age": 3540, "requests": 250, "app_errors": 250, "p50_ms": 10, "p95_ms": 10},
        ]});
        let Requests { charts, notes } = Requests::new(&serde_json::from_value(traffic).unwrap());
        let charts = charts.unwrap();
        let bars: Vec<&str> = charts.series.iter().map(|series| series.bars.as_str()).collect();
        assert_eq!(
            bars,
            [
                "M300 100.0V10.1h-4V100.0z",
                "M295 100.0V77.5h-4V100.0z",
                "M5 100.0V77.5h-4V100.0z",
                "M300 10.1V8.1h-4V10.1z"
            ]
        );
        assert_eq!(charts.slow_line, "M300 10.0h-5L295 55.0h-5M5 10.0h-5");
        assert!(notes.len() == 1 && notes[0].contains("10.0.0.2"), "{notes:?}");
    }
}

//! Benchmark: what it costs a large master when clients read its whole state, and how long that blocks its event loop.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coordination::HostPort;
use sdk::http::{HttpClient, HttpRequest};
use wire::v1;

use crate::figures::{Figures, millis, percentile};
use crate::stalls::{Span, StallMonitor};

const READ_COUNT: usize = 5;
/// A single disturbance decides the longest of a minute's turns, so the best of these rounds counts.
const ROUNDS: usize = 3;
/// The master keeps the longest turn of each minute.
const MINUTE: Duration = Duration::from_secs(60);
pub const LONGEST_TURN_AIM: Duration = Duration::from_micros(3500);

/// The longest recent turn of a master's event loop.
#[derive(Clone, Copy)]
struct Turn {
    took: Duration,
    /// Processor time of it in ms.
    ran: f64,
    /// Start and end.
    span: Span,
    /// The period that counts as recent.
    window: Duration,
}

/// Reads the whole state in each format while the master keeps working. Turns of its event loop before `since` don't
/// count.
pub async fn read_state(figures: &mut Figures, port: u16, since: Instant) -> Result<()> {
    let to: HostPort = format!("127.0.0.1:{port}").parse()?;
    let http = HttpClient::new();
    finish_minute(&http, &to, since).await?;

    let stalls = StallMonitor::start();
    let mut turns = Vec::new();
    for round in 0..ROUNDS {
        let began = Instant::now();
        for (name, text) in read_formats(&http, &to).await? {
            if round == 0 {
                figures.note(&format!("{name} of 10,000 agents and 100,000 tasks"), &text);
            }
        }
        turns.push(finish_minute(&http, &to, began).await?);
    }

    // A stall of the whole machine is not latency of the loop.
    let hold_up = |turn: &Turn| turn.took.saturating_sub(stalls.within(turn.span));
    turns.sort_by_key(hold_up);
    let (best, worst) = (turns[0], turns[ROUNDS - 1]);

    figures.peak("longest hold-up of the master's loop meanwhile", hold_up(&best), LONGEST_TURN_AIM);
    figures.note("of it on a processor", &format!("{:.2} ms", best.ran));
    figures.note("in addition, the machine stood still", &millis(stalls.within(best.span)));
    figures.note("longest hold-up in the worst round", &millis(hold_up(&worst)));
    figures.note("longest time for which the machine stood still meanwhile", &millis(stalls.longest()));
    Ok(())
}

/// Waits until the master has begun a new minute after `since`, and returns the longest turn of the minute before.
async fn finish_minute(http: &HttpClient, to: &HostPort, since: Instant) -> Result<Turn> {
    loop {
        let elapsed = since.elapsed();
        let turn = longest_turn(http, to).await?;
        // The window is the last whole minute and the current one.
        if turn.window.checked_sub(MINUTE).is_some_and(|current| current < elapsed) {
            return Ok(turn);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The name of each format, with the median time and the size of its response.
async fn read_formats(http: &HttpClient, to: &HostPort) -> Result<Vec<(&'static str, String)>> {
    let get_state = |media: wire::media::ContentType, content_type: &'static str| {
        let call =
            v1::master::Call { r#type: Some(v1::master::call::Type::GetState.into()), ..Default::default() };
        HttpRequest::post("/api/v1", content_type, wire::media::encode_message(media, &call))
            .header(http::header::ACCEPT, content_type)
    };
    let forms = [
        ("/state", HttpRequest::get("/state")),
        ("GET_STATE in JSON", get_state(wire::media::ContentType::Json, "application/json")),
        ("GET_STATE in protobuf", get_state(wire::media::ContentType::Protobuf, "application/x-protobuf")),
    ];

    let mut results = Vec::new();
    for (name, request) in forms {
        let request = HttpRequest { limit: 1 << 30, timeout: Duration::from_secs(120), ..request };
        let (mut times, mut size) = (Vec::new(), 0);
        for _ in 0..READ_COUNT {
            let started = Instant::now();
            let reply = http.send_request(to, &request).await?;
            ensure!(reply.status.is_success(), "{name}: {}", reply.message());
            times.push(started.elapsed());
            size = reply.body.len();
        }
        results.push((name, format!("{} ({} MB)", millis(percentile(&times, 50)), size >> 20)));
    }
    Ok(results)
}

async fn longest_turn(http: &HttpClient, to: &HostPort) -> Result<Turn> {
    let metrics = http.send_request(to, &HttpRequest::get("/metrics/snapshot")).await?;
    let metrics: serde_json::Value = serde_json::from_slice(&metrics.body)?;
    let of = |key: &str| metrics[key].as_f64().with_context(|| format!("the master has no metric {key}"));
    let took = Duration::try_from_secs_f64(of("tepui/loop/longest_ms")? / 1e3)?;
    let ran = of("tepui/loop/longest_ran_ms")?;
    let ended = Duration::try_from_secs_f64(of("tepui/loop/longest_at_secs")?)?;
    let span = (ended.saturating_sub(took), ended);
    let window = Duration::try_from_secs_f64(of("tepui/loop/longest_window_secs")?)?;
    Ok(Turn { took, ran, span, window })
}

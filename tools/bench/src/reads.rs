//! Benchmark: what it costs a large master when clients read its whole state, and how long that blocks its event loop.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coordination::HostPort;
use sdk::http::{HttpClient, HttpRequest};
use wire::v1;

use crate::figures::{Figures, millis, percentile};
use crate::stalls::{Span, StallMonitor};

const READ_COUNT: usize = 5;
pub const LONGEST_TURN_AIM: Duration = Duration::from_micros(3500);

/// The longest recent turn of a master's event loop.
#[derive(Clone, Copy, Default)]
struct Turn {
    /// Duration in ms.
    took: f64,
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
    while longest_turn(&http, &to).await?.window >= since.elapsed() {
        // Waits for two minutes at most.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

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

    let (stalls, mut longest) = (StallMonitor::start(), Turn::default());
    for (name, request) in forms {
        let request = HttpRequest { limit: 1 << 30, timeout: Duration::from_secs(120), ..request };
        let (mut times, mut size) = (Vec::new(), 0);
        for _ in 0..READ_COUNT {
            let started = Instant::now();
            let reply = http.send_request(&to, &request).await?;
            ensure!(reply.status.is_success(), "{name}: {}", reply.message());
            times.push(started.elapsed());
            size = reply.body.len();
        }

        let text = format!("{} ({} MB)", millis(percentile(&times, 50)), size >> 20);
        figures.note(&format!("{name} of 10,000 agents and 100,000 tasks"), &text);
        let turn = longest_turn(&http, &to).await?;
        longest = if turn.took > longest.took { turn } else { longest };
    }

    figures.peak(
        "longest hold-up of the master's loop meanwhile",
        Duration::try_from_secs_f64(longest.took / 1e3)?,
        LONGEST_TURN_AIM,
    );
    figures.note("of it on a processor", &format!("{:.2} ms", longest.ran));
    figures.note("of it the machine stood still", &millis(stalls.within(longest.span)));
    figures.note("longest time for which the machine stood still meanwhile", &millis(stalls.longest()));
    Ok(())
}

async fn longest_turn(http: &HttpClient, to: &HostPort) -> Result<Turn> {
    let metrics = http.send_request(to, &HttpRequest::get("/metrics/snapshot")).await?;
    let metrics: serde_json::Value = serde_json::from_slice(&metrics.body)?;
    let of = |key: &str| metrics[key].as_f64().with_context(|| format!("the master has no metric {key}"));
    let (took, ran) = (of("tepui/loop/longest_ms")?, of("tepui/loop/longest_ran_ms")?);
    let ended = Duration::try_from_secs_f64(of("tepui/loop/longest_at_secs")?)?;
    let span = (ended.saturating_sub(Duration::try_from_secs_f64(took / 1e3)?), ended);
    let window = Duration::try_from_secs_f64(of("tepui/loop/longest_window_secs")?)?;
    Ok(Turn { took, ran, span, window })
}

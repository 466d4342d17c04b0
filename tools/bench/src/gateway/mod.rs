//! Benchmark of the gateway's ingress: requests per second and latency, compared with the last release, and with nginx, haproxy,
//! Caddy and Traefik as reverse proxies for the same app. All keep their connections open, use as many threads as there are
//! processors, and share the processors with the client and with the app.
//!
//! A machine's speed drifts by more than the allowed loss against the release. So the measurements are short and take turns,
//! and each of this build is divided by the release's next to it.
//!
//! `TEST_RELEASED_BIN` and `TEPUI_BIN` replace the release's binary and the one under test. Both must be optimised.

mod bodies;
mod cases;
mod proxies;

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::certificates::Authority;
use integration::client::{Request, post};
use integration::cluster::binary;
use integration::test_env::TestEnv;
use integration::third_party::proxies_dir;
use integration::{Cluster, Gateway, Marathon};
use serde_json::json;

use self::proxies::{CADDY, HAPROXY, NGINX, TRAEFIK, start_caddy, start_haproxy, start_nginx, start_traefik};
use crate::cluster::{free_port, wait_until};
use crate::figures::{Figures, Limits, millis, percentile};
use crate::release::released_binary;

const TEPUI: &str = "tepui";
const RELEASE: &str = "the last release";
/// The order of a round's measurements. This build and the release each go first once.
const ROUND: [&str; 8] = [TEPUI, RELEASE, NGINX, CADDY, RELEASE, TEPUI, HAPROXY, TRAEFIK];
const ROUNDS: usize = 10;
/// Duration of a measurement, with the pause. wrk takes whole seconds.
const DURATION: Duration = Duration::from_secs(1);
/// Each client waits this long before its first request. Otherwise that request would wait while wrk computes the TLS
/// handshakes of the other clients, and wrk counts a long wait as many.
const PAUSE: Duration = Duration::from_millis(150);
/// Number of clients, each with one open request.
const CLIENTS: usize = 32;
/// Least part of the requests per second of the better of nginx and haproxy, and largest multiple of its 99th percentile.
const MIN_RATE_RATIO: Limits = Limits { aim: 0.8, bound: 0.6 };
const MAX_LATENCY_RATIO: Limits = Limits { aim: 1.3, bound: 2.0 };
const MIN_HAPROXY_RATIO: Limits = Limits { aim: 1.1, bound: 0.6 };
/// Least multiple of the requests per second of the better of Caddy and Traefik, over HTTP.
const MIN_CADDY_TRAEFIK_RATIO: Limits = Limits { aim: 2.0, bound: 1.5 };
/// Least part of the release's requests per second.
const MIN_RELEASE_RATIO: Limits = Limits { aim: 0.95, bound: 0.85 };

const PAGE_BYTES: usize = 1000;
/// The host name of the app. It leads to the loopback interface on every machine.
const HOST: &str = "localhost";
/// The app: a web server with one page.
const APP: &str = "daemon off; worker_processes auto; pid nginx.pid; error_log stderr;
events { worker_connections 1024; }
http {
    access_log off;
    keepalive_requests 100000000;
    server { listen ADDRESS reuseport; location / { return 200 'PAGE'; } }
}
";

/// The measurements of each proxy, in order.
type Samples = BTreeMap<&'static str, Vec<Load>>;

pub fn run(figures: &mut Figures) -> Result<()> {
    let release = released_binary()?;
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let app = start_app(&cluster, &marathon, "/app", HOST)?;

    let dir = cluster.path("proxies");
    fs::create_dir(&dir)?;
    let authority = Authority::new(&dir, "authority");
    let certificate = authority.issue(HOST, &format!("DNS:{HOST}"));

    let certificates = format!("--certificates={}", dir.join("authority").display());
    // Requests wait as in a cluster of `tepui server`.
    let flags = [certificates, "--ingress_wait=20secs".to_owned()];
    let start_gateway = |program: &Path| -> Result<Gateway> {
        // The client finds the ports by the app's host name.
        let addresses =
            [free_port()?, free_port()?, free_port()?].map(|port| (Ipv4Addr::LOCALHOST, port).into());
        Ok(Gateway::start_program(program, addresses, TestEnv::new(), &cluster, &marathon, &flags))
    };
    let gateway = start_gateway(&binary())?;
    let released_gateway = start_gateway(&release)?;
    let gateway_ports = |gateway: &Gateway| gateway.ingress_addresses().map(|address| address.port());

    let mut peers = vec![start_nginx(&dir, app, &certificate)?, start_haproxy(&dir, app, &[], &certificate)?];
    if proxies_dir().is_dir() {
        peers.push(start_caddy(&dir, app, &certificate)?);
        peers.push(start_traefik(&dir, app, &certificate)?);
    } else {
        figures.note("gateway: Caddy and Traefik", "skipped; install micromamba for deps.sh");
    }

    let mut ports =
        BTreeMap::from([(TEPUI, gateway_ports(&gateway)), (RELEASE, gateway_ports(&released_gateway))]);
    ports.extend(peers.iter().map(|peer| (peer.name, peer.ports)));
    for (name, [http, _]) in &ports {
        wait_until(&format!("the app's page through {name}"), || has_page(*http, HOST))?;
    }

    let script = dir.join("pause.lua");
    let pause = format!("calls <= {CLIENTS} and {} or 0", PAUSE.as_millis());
    fs::write(&script, format!("calls = 0\nfunction delay() calls = calls + 1; return {pause} end\n"))?;

    for (index, scheme) in ["http", "https"].into_iter().enumerate() {
        let mut samples = Samples::new();
        for name in ROUND.repeat(ROUNDS) {
            if let Some(ports) = ports.get(name) {
                let load = measure(&format!("{scheme}://{HOST}:{}/", ports[index]), &script).context(name)?;
                samples.entry(name).or_default().push(load);
            }
        }

        compare_with_nginx_and_haproxy(figures, scheme, &samples);
        if samples.contains_key(CADDY) {
            compare_with_caddy_and_traefik(figures, scheme, &samples);
        }
        compare_with_release(figures, &samples);
    }

    drop((peers, released_gateway));
    let sites = cases::start_sites(&cluster, &marathon)?;
    let haproxy = start_haproxy(&dir, app, &sites, &certificate)?;
    cases::run(figures, &dir, [gateway_ports(&gateway), haproxy.ports])
}

fn compare_with_nginx_and_haproxy(figures: &mut Figures, scheme: &str, samples: &Samples) {
    let [tepui, nginx, haproxy] = [TEPUI, NGINX, HAPROXY].map(|name| Load::median(&samples[name]));
    let text = format!("{:.0} (nginx: {:.0}, haproxy: {:.0})", tepui.rate, nginx.rate, haproxy.rate);
    figures.note(&format!("gateway, {scheme}: requests per second"), &text);
    let latencies = [nginx.latency, haproxy.latency].map(millis);
    let text = format!("{} (nginx: {}, haproxy: {})", millis(tepui.latency), latencies[0], latencies[1]);
    figures.note("the same: 99th percentile of the latency", &text);
    let better = if nginx.rate > haproxy.rate { nginx } else { haproxy };
    let rate = tepui.rate / better.rate;
    figures.at_least("requests per second: ratio to the better proxy", rate, MIN_RATE_RATIO);
    figures.at_least("requests per second: ratio to haproxy", tepui.rate / haproxy.rate, MIN_HAPROXY_RATIO);
    let latency = tepui.latency.as_secs_f64() / better.latency.as_secs_f64();
    figures.at_most("99th percentile: ratio to the same proxy", latency, MAX_LATENCY_RATIO);
}

fn compare_with_caddy_and_traefik(figures: &mut Figures, scheme: &str, samples: &Samples) {
    let [tepui, caddy, traefik] = [TEPUI, CADDY, TRAEFIK].map(|name| Load::median(&samples[name]).rate);
    figures.note("requests per second of Caddy and Traefik", &format!("{caddy:.0}, {traefik:.0}"));
    let what = "requests per second: ratio to the better of these";
    let ratio = tepui / caddy.max(traefik);
    if scheme == "http" {
        figures.at_least(what, ratio, MIN_CADDY_TRAEFIK_RATIO);
    } else {
        figures.note(what, &format!("{ratio:.2}"));
    }
}

fn compare_with_release(figures: &mut Figures, samples: &Samples) {
    let pairs = samples[TEPUI].iter().zip(&samples[RELEASE]);
    let mut ratios: Vec<f64> = pairs.map(|(tepui, release)| tepui.rate / release.rate).collect();
    ratios.sort_by(f64::total_cmp);
    let [lower, median, upper] = [1, 2, 3].map(|quarter| ratios[ratios.len() * quarter / 4]);
    let rate = Load::median(&samples[RELEASE]).rate;
    let text = format!("{rate:.0} (half of the ratios are between {lower:.2} and {upper:.2})");
    figures.note(&format!("requests per second of {RELEASE}"), &text);
    figures.at_least(&format!("requests per second: ratio to {RELEASE}"), median, MIN_RELEASE_RATIO);
}

/// Whether the app responds through this port. wrk would also count a redirect or an empty page.
fn has_page(port: u16, host: &str) -> bool {
    let reply = Request::new("GET", "/").header("Host", host).send((Ipv4Addr::LOCALHOST, port).into());
    reply.is_ok_and(|reply| reply.status == 200 && reply.body.len() == PAGE_BYTES)
}

/// Starts the app with these host names, and returns the address of its only instance.
fn start_app(cluster: &Cluster, marathon: &Marathon, id: &str, hosts: &str) -> Result<SocketAddr> {
    let template = cluster.path("app.conf");
    fs::write(&template, APP.replace("PAGE", &"x".repeat(PAGE_BYTES)))?;
    let command = format!(
        "sed \"s/ADDRESS/$HOST:$PORT0/\" {} >app.conf; exec /usr/sbin/nginx -p $PWD/ -c $PWD/app.conf",
        template.display()
    );
    deploy(marathon, id, &command, hosts)
}

fn deploy(marathon: &Marathon, id: &str, command: &str, hosts: &str) -> Result<SocketAddr> {
    let app = json!({
        "id": id, "cmd": command, "cpus": 2, "mem": 256, "portDefinitions": [{"port": 0}],
        "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": hosts},
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let tasks = marathon.wait_running(id, 1);
    let host = tasks[0]["host"].as_str().context("the app has no host")?;
    Ok(format!("{host}:{}", tasks[0]["ports"][0]).parse()?)
}

/// The result of a measurement.
#[derive(Clone, Copy)]
struct Load {
    /// Responses per second.
    rate: f64,
    /// 99th percentile.
    latency: Duration,
}

impl Load {
    /// The median of each value.
    fn median(samples: &[Load]) -> Load {
        let mut rates: Vec<f64> = samples.iter().map(|load| load.rate).collect();
        rates.sort_by(f64::total_cmp);
        let latencies: Vec<Duration> = samples.iter().map(|load| load.latency).collect();
        Load { rate: rates[rates.len() / 2], latency: percentile(&latencies, 50) }
    }
}

/// Sends requests with wrk, which takes far less processor time for one than any proxy.
fn measure(url: &str, script: &Path) -> Result<Load> {
    let mut command = Command::new("wrk");
    command.args(["--latency", "--threads=1", &format!("--connections={CLIENTS}")]);
    let output = command
        .arg("--script")
        .arg(script)
        .arg(format!("--duration={}s", DURATION.as_secs()))
        .arg(url)
        .output()
        .context("wrk")?;
    let text = String::from_utf8(output.stdout)?;
    let is_clean = !text.contains("Non-2xx") && !text.contains("Socket errors");
    ensure!(output.status.success() && is_clean, "{url}: requests failed:\n{text}");
    parse(&text).with_context(|| format!("an unknown output of wrk:\n{text}"))
}

/// Reads the output of wrk.
fn parse(text: &str) -> Option<Load> {
    let value = |name: &str| text.lines().find_map(|line| Some(line.trim().strip_prefix(name)?.trim()));
    let latency = value("99%")?;
    let (number, unit) = latency.split_at(latency.find(|letter: char| letter.is_ascii_alphabetic())?);
    let seconds = match unit {
        "us" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        _ => return None,
    };
    let latency = Duration::from_secs_f64(number.parse::<f64>().ok()? * seconds);
    // wrk stops up to 0.1 s late, and its rate includes the pause.
    let (requests, _) = text.lines().find_map(|line| line.trim().split_once(" requests in "))?;
    let requests: f64 = requests.parse().ok()?;
    let elapsed = requests / value("Requests/sec:")?.parse::<f64>().ok()?;
    Some(Load { rate: requests / (elapsed - PAUSE.as_secs_f64()), latency })
}

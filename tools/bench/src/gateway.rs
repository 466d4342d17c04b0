//! Benchmark of the gateway's ingress: requests per second and latency, compared with nginx and haproxy as
//! reverse proxies for the same app. All three keep their connections open, use as many threads as there are processors,
//! and share the processors with the client and with the app.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::certificates::{Authority, Certificate};
use integration::client::post;
use integration::test_env::TestEnv;
use integration::{Cluster, Gateway, Marathon};
use serde_json::json;

use crate::cluster::{Process, free_port, wait_for_port};
use crate::figures::{Figures, millis, percentile};

/// Number of measurements of each proxy, in turn, and their duration in seconds.
const ROUNDS: usize = 5;
const ROUND_SECONDS: usize = 4;
/// Each client waits this long before its first request. Otherwise that request would wait while wrk computes the TLS
/// handshakes of the other clients, and wrk counts a long wait as many.
const PAUSE_SECONDS: usize = 1;
/// Number of clients, each with one open request.
const CLIENTS: usize = 32;
/// Least part of the better proxy's requests per second, and largest multiple of its 99th percentile.
const MIN_RATE_RATIO: f64 = 0.8;
const MAX_LATENCY_RATIO: f64 = 1.3;

/// The host name of the app. It leads to the loopback interface on every machine.
const HOST: &str = "localhost";
/// The app: a web server with one page of 1,000 bytes.
const APP: &str = "daemon off; worker_processes auto; pid nginx.pid; error_log stderr;
events { worker_connections 1024; }
http {
    access_log off;
    keepalive_requests 100000000;
    server { listen ADDRESS reuseport; location / { return 200 'PAGE'; } }
}
";

pub fn run(figures: &mut Figures) -> Result<()> {
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let app = start_app(&cluster, &marathon)?;
    let dir = cluster.path("proxies");
    fs::create_dir(&dir)?;
    let authority = Authority::new(&dir, "authority");
    let certificate = authority.issue(HOST, &format!("DNS:{HOST}"));
    let directory = format!("--certificates={}", dir.join("authority").display());
    // The client finds the doors by the app's host name.
    let addresses = [free_port()?, free_port()?, free_port()?].map(|port| (Ipv4Addr::LOCALHOST, port).into());
    let gateway = Gateway::start_at(addresses, TestEnv::new(), &cluster, &marathon, &[directory]);
    let nginx = start_nginx(&dir, app, &certificate)?;
    let haproxy = start_haproxy(&dir, app, &certificate)?;
    let doors = gateway.ingress_addresses().map(|door| door.port());

    let script = dir.join("pause.lua");
    let pause = format!("calls <= {CLIENTS} and {PAUSE_SECONDS} * 1000 or 0");
    fs::write(&script, format!("calls = 0\nfunction delay() calls = calls + 1; return {pause} end\n"))?;

    for (index, scheme) in ["http", "https"].into_iter().enumerate() {
        let ports = [doors[index], nginx.ports[index], haproxy.ports[index]];
        let mut samples: [Vec<Load>; 3] = Default::default();
        for _ in 0..ROUNDS {
            for (port, samples) in ports.iter().zip(&mut samples) {
                samples.push(measure(&format!("{scheme}://{HOST}:{port}/"), &script)?);
            }
        }
        let [tepui, nginx, haproxy] = samples.map(|samples| Load::median(&samples));
        let text = format!("{:.0} (nginx: {:.0}, haproxy: {:.0})", tepui.rate, nginx.rate, haproxy.rate);
        figures.note(&format!("gateway, {scheme}: requests per second"), &text);
        let latencies = [nginx.latency, haproxy.latency].map(millis);
        let text = format!("{} (nginx: {}, haproxy: {})", millis(tepui.latency), latencies[0], latencies[1]);
        figures.note("the same: 99th percentile of the latency", &text);
        let better = if nginx.rate > haproxy.rate { nginx } else { haproxy };
        let rate = tepui.rate / better.rate;
        figures.at_least("requests per second: ratio to the better proxy", rate, "", MIN_RATE_RATIO);
        let latency = tepui.latency.as_secs_f64() / better.latency.as_secs_f64();
        figures.at_most("99th percentile: ratio to the same proxy", latency, "", MAX_LATENCY_RATIO);
    }
    Ok(())
}

/// Starts the app with the host name and returns the address of its only instance.
fn start_app(cluster: &Cluster, marathon: &Marathon) -> Result<SocketAddr> {
    let template = cluster.path("app.conf");
    fs::write(&template, APP.replace("PAGE", &"x".repeat(1000)))?;
    let command = format!(
        "sed \"s/ADDRESS/$HOST:$PORT0/\" {} >app.conf; exec /usr/sbin/nginx -p $PWD/ -c $PWD/app.conf",
        template.display()
    );
    let app = json!({
        "id": "/app", "cmd": command, "cpus": 4, "mem": 256, "portDefinitions": [{"port": 0}],
        "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": HOST},
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let tasks = marathon.wait_running("/app", 1);
    let host = tasks[0]["host"].as_str().context("the app has no host")?;
    Ok(format!("{host}:{}", tasks[0]["ports"][0]).parse()?)
}

/// A proxy and its ports for HTTP and HTTPS.
struct Proxy {
    ports: [u16; 2],
    _process: Process,
}

impl Proxy {
    fn start(command: &mut Command, ports: [u16; 2], log: &Path) -> Result<Proxy> {
        let process = Process::start(command, log)?;
        for port in ports {
            wait_for_port(port).with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        }
        Ok(Proxy { ports, _process: process })
    }
}

fn start_nginx(dir: &Path, app: SocketAddr, certificate: &Certificate) -> Result<Proxy> {
    let [http, https] = [free_port()?, free_port()?];
    let configuration = format!(
        "daemon off; worker_processes auto; pid {}/nginx.pid; error_log stderr;
events {{ worker_connections 1024; }}
http {{
    access_log off;
    keepalive_requests 100000000;
    upstream app {{ server {app}; keepalive {CLIENTS}; keepalive_requests 100000000; }}
    server {{
        listen 127.0.0.1:{http}; listen 127.0.0.1:{https} ssl;
        ssl_certificate {}; ssl_certificate_key {};
        location / {{
            proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection '';
            proxy_set_header Host $host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
            proxy_set_header X-Forwarded-Proto $scheme;
        }}
    }}
}}
",
        dir.display(),
        certificate.cert.display(),
        certificate.key.display(),
    );
    let file = dir.join("nginx.conf");
    fs::write(&file, configuration)?;
    let mut command = Command::new("/usr/sbin/nginx");
    Proxy::start(command.arg("-c").arg(&file), [http, https], &dir.join("nginx.log"))
}

fn start_haproxy(dir: &Path, app: SocketAddr, certificate: &Certificate) -> Result<Proxy> {
    let [http, https] = [free_port()?, free_port()?];
    // It reads certificate and key from one file.
    let pair = dir.join("pair.pem");
    fs::write(&pair, [fs::read(&certificate.cert)?, fs::read(&certificate.key)?].concat())?;
    let configuration = format!(
        "global
    maxconn 2000
defaults
    mode http
    option forwardfor
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend ingress
    bind 127.0.0.1:{http}
    bind 127.0.0.1:{https} ssl crt {}
    http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
    default_backend app
backend app
    server app {app}
",
        pair.display()
    );
    let file = dir.join("haproxy.cfg");
    fs::write(&file, configuration)?;
    let mut command = Command::new("/usr/sbin/haproxy");
    Proxy::start(command.arg("-f").arg(&file), [http, https], &dir.join("haproxy.log"))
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
    let seconds = PAUSE_SECONDS + ROUND_SECONDS;
    let output = command
        .arg("--script")
        .arg(script)
        .arg(format!("--duration={seconds}s"))
        .arg(url)
        .output()
        .context("wrk")?;
    let text = String::from_utf8(output.stdout)?;
    let is_clean = !text.contains("Non-2xx") && !text.contains("Socket errors");
    ensure!(output.status.success() && is_clean, "{url}: requests failed:\n{text}");
    let load = parse(&text).with_context(|| format!("an unknown output of wrk:\n{text}"))?;
    Ok(Load { rate: load.rate * seconds as f64 / ROUND_SECONDS as f64, ..load })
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
    Some(Load { rate: value("Requests/sec:")?.parse().ok()?, latency })
}

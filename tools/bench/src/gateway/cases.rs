//! Compares the ingress with haproxy beyond small pages on open connections. Both have 1,000 further routes then.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use integration::{Cluster, Marathon};

use super::{HOST, bodies, deploy, has_page, start_app};
use crate::cluster::wait_until;
use crate::figures::{Figures, Limits};

const MIN_RATIO: Limits = Limits { aim: 0.8, bound: 0.4 };
const ROUNDS: usize = 5;
const ROUTES: usize = 1000;
const BODIES_HOST: &str = "bodies.example";

/// A command of wrk or h2load. Its URL is added.
struct Case {
    name: String,
    command: String,
    is_tls: bool,
    path: String,
}

fn site_name(number: usize) -> String {
    format!("site{number}.example")
}

/// Returns the host names besides [`HOST`], with the addresses of their apps.
pub fn start_sites(cluster: &Cluster, marathon: &Marathon) -> Result<Vec<(String, SocketAddr)>> {
    let names: Vec<String> = (1..=ROUTES).map(site_name).collect();
    let pages = start_app(cluster, marathon, "/sites", &names.join(","))?;
    // This process serves the port of that task.
    let bodies = deploy(marathon, "/bodies", "exec sleep 3600", BODIES_HOST)?;
    bodies::serve(bodies)?;

    let routes = names.into_iter().map(|name| (name, pages)).chain([(BODIES_HOST.to_owned(), bodies)]);
    Ok(routes.collect())
}

/// `ports` has those of HTTP and HTTPS, first of the ingress and then of haproxy.
pub fn run(figures: &mut Figures, dir: &Path, ports: [[u16; 2]; 2]) -> Result<()> {
    for [http, _] in ports {
        wait_until("the last site's page", || has_page(http, &site_name(ROUTES)))?;
    }

    for case in cases(dir)? {
        let mut samples = Vec::new();
        for _ in 0..ROUNDS {
            samples.push([measure(&case, dir, ports[0])?, measure(&case, dir, ports[1])?]);
        }
        samples.sort_by(|left, right| (left[0] / left[1]).total_cmp(&(right[0] / right[1])));

        let [tepui, haproxy] = samples[ROUNDS / 2];
        figures.note(
            &format!("gateway, {}: requests per second", case.name),
            &format!("{tepui:.1} (haproxy: {haproxy:.1})"),
        );
        figures.at_least("the same: ratio to haproxy", tepui / haproxy, MIN_RATIO);
    }
    Ok(())
}

fn cases(dir: &Path) -> Result<Vec<Case>> {
    let script = format!(
        "requests = {{}}; turn = 0
function init() for n = 1, {ROUTES} do requests[n] = wrk.format('GET', '/', {{Host = 'site' .. n .. '.example'}}) end end
function request() turn = turn % {ROUTES} + 1; return requests[turn] end
"
    );
    fs::write(dir.join("routes.lua"), script)?;
    fs::write(dir.join("close.lua"), "wrk.headers['Connection'] = 'close'")?;

    let case = |name: &str, command: &str, is_tls| Case {
        name: name.to_owned(),
        command: command.to_owned(),
        is_tls,
        path: String::new(),
    };
    let mut cases = vec![
        case("new connections with TLS", "wrk -t1 -c32 -d1s -s close.lua", true),
        case("HTTP/2", "h2load -c4 -m8 -D1", true),
        case("1,000 routes", "wrk -t1 -c32 -d1s -s routes.lua", false),
    ];

    for (size, bytes, load) in [("100 kB", 100_000, "-c8 -D1"), ("100 MB", 100_000_000, "-c2 -n4")] {
        File::create(dir.join(bytes.to_string()))?.set_len(bytes)?;
        for (protocol, flag, is_tls) in [("HTTP/1.1", "--h1", false), ("HTTP/2 with TLS", "", true)] {
            let command = format!("h2load {load} {flag} -H:authority:{BODIES_HOST}");
            let download = case(&format!("downloads of {size}, {protocol}"), &command, is_tls);
            cases.push(Case { path: bytes.to_string(), ..download });
            cases.push(case(
                &format!("uploads of {size}, {protocol}"),
                &format!("{command} -d{bytes}"),
                is_tls,
            ));
        }
    }
    Ok(cases)
}

/// Returns the requests per second.
fn measure(case: &Case, dir: &Path, [http, https]: [u16; 2]) -> Result<f64> {
    let (scheme, port) = if case.is_tls { ("https", https) } else { ("http", http) };
    let mut words = case.command.split(' ').filter(|word| !word.is_empty());
    let mut command = Command::new(words.next().context("there is no command")?);
    let output = command
        .args(words)
        .arg(format!("{scheme}://{HOST}:{port}/{}", case.path))
        .current_dir(dir)
        .output()?;

    let text = String::from_utf8(output.stdout)?;
    let wrk_rate = text.lines().find_map(|line| line.strip_prefix("Requests/sec:"));
    let h2load_rate = text.split_once(" req/s,").and_then(|(before, _)| before.rsplit(' ').next());
    let is_clean = if wrk_rate.is_some() {
        !text.contains("Non-2xx") && !text.contains("Socket errors")
    } else {
        text.contains(" 0 failed, 0 errored") && text.contains(" 0 3xx, 0 4xx, 0 5xx")
    };
    ensure!(is_clean, "{}: requests failed:\n{text}", case.name);
    Ok(wrk_rate.or(h2load_rate).context("there is no rate")?.trim().parse()?)
}

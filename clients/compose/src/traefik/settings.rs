//! Reads the flags and the ports of a Traefik service.

use std::collections::BTreeMap;

use super::parse_switch;
use crate::problem::quote;
use crate::{Location, Node, Problem};

/// The port of the ingress that takes the place of an entry point.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listener {
    Http,
    Https,
}

#[derive(Default)]
pub(super) struct EntryPoint {
    at: Location,
    /// Its port in the container.
    port: Option<u16>,
    /// The name or address of the entry point to which it redirects.
    redirect: Option<String>,
    pub listener: Option<Listener>,
    /// Whether all of its routers have TLS.
    pub has_tls: bool,
}

#[derive(Default)]
pub(super) struct Settings {
    reads_labels: bool,
    /// The opposite of `exposedByDefault`.
    pub hides_by_default: bool,
    /// By their names in lower case.
    pub entry_points: BTreeMap<String, EntryPoint>,
    /// On the HTTP port, routers up to this priority lose to a redirect to HTTPS.
    pub redirect_priority: Option<usize>,
    pub has_dashboard: bool,
    pub orders_certificates: bool,
}

impl Settings {
    pub fn read(traefik: &Node, obstacles: &mut Vec<Problem>) -> Settings {
        let mut settings = Settings::default();
        let words =
            traefik.list("command").iter().map(|word| (word.as_str().unwrap_or_default().trim(), &word.at));
        let mut words = words.skip_while(|(word, _)| *word == "traefik").peekable();
        while let Some((word, at)) = words.next() {
            let (flag, value) = word.split_once('=').unwrap_or_else(|| {
                let value = words.next_if(|(next, _)| !next.starts_with('-'));
                (word, value.map_or("true", |(value, _)| value))
            });
            if settings.add(&flag.trim_start_matches('-').to_ascii_lowercase(), value, at).is_none() {
                obstacles.push(at.problem(format!("the flag {} or its value is not supported", quote(flag))));
            }
        }

        if settings.reads_labels {
            settings.assign_listeners(traefik, obstacles);
            settings.read_redirect(obstacles);
        } else {
            obstacles.push(traefik.at.problem("its command lacks --providers.docker"));
        }
        settings
    }

    /// The allow-list of flags. `None` if the flag or its value isn't in it.
    fn add(&mut self, flag: &str, value: &str, at: &Location) -> Option<()> {
        let segments: Vec<&str> = flag.split('.').collect();
        match segments.as_slice() {
            ["providers", "docker", option @ ..] => {
                self.reads_labels = true;
                match option {
                    [] if parse_switch(value)? => {}
                    ["exposedbydefault"] => self.hides_by_default = !parse_switch(value)?,
                    ["endpoint"] if value.starts_with("unix://") => {}
                    ["network" | "watch"] => {}
                    _ => return None,
                }
            }
            ["entrypoints", name, option @ ..] => {
                let entry_point = self.entry_points.entry((*name).to_owned()).or_default();
                entry_point.at = at.clone();
                entry_point.add(option, value)?;
            }
            ["certificatesresolvers", _, "acme", ..] => self.orders_certificates = true,
            ["api", ..] => self.has_dashboard |= parse_switch(value) != Some(false),
            ["log" | "accesslog" | "ping" | "global", ..] | ["serverstransport", "insecureskipverify"] => {}
            _ => return None,
        }
        Some(())
    }

    /// Each entry point must be as public as the ingress, and on one of its ports.
    fn assign_listeners(&mut self, traefik: &Node, obstacles: &mut Vec<Problem>) {
        if self.entry_points.is_empty() {
            // Traefik: this is its default.
            let default = EntryPoint { at: traefik.at.clone(), port: Some(80), ..EntryPoint::default() };
            self.entry_points.insert("http".to_owned(), default);
        }

        let mut listeners = BTreeMap::new();
        for port in traefik.list("ports").iter().filter(|port| port.text("protocol") == Some("tcp")) {
            let listener = match (port.text("host_ip").unwrap_or_default(), port.text("published")) {
                ("" | "0.0.0.0", Some("80")) => Listener::Http,
                ("" | "0.0.0.0", Some("443")) => Listener::Https,
                _ => continue,
            };
            listeners.insert(port.get("target").and_then(Node::as_i64), listener);
        }

        for (name, entry_point) in &mut self.entry_points {
            entry_point.listener = listeners.remove(&entry_point.port.map(i64::from));
            if entry_point.listener.is_none() {
                let why = format!(
                    "its entry point {} isn't published on port 80 or 443 of all addresses",
                    quote(name)
                );
                obstacles.push(entry_point.at.problem(why));
            }
        }
        self.entry_points.retain(|_, entry_point| entry_point.listener.is_some());
    }

    fn read_redirect(&mut self, obstacles: &mut Vec<Problem>) {
        for entry_point in self.entry_points.values() {
            let Some(target) = &entry_point.redirect else { continue };
            let listener = self.entry_points.get(target).and_then(|target| target.listener);
            if entry_point.listener == Some(Listener::Http)
                && (target == ":443" || listener == Some(Listener::Https))
            {
                self.redirect_priority = Some(usize::MAX);
            } else {
                obstacles.push(entry_point.at.problem("its redirect doesn't lead from port 80 to port 443"));
            }
        }
    }
}

impl EntryPoint {
    fn add(&mut self, option: &[&str], value: &str) -> Option<()> {
        match option {
            ["address"] => {
                let port = value.trim_start_matches("0.0.0.0").trim_end_matches("/tcp").strip_prefix(':')?;
                self.port = Some(port.parse().ok()?);
            }
            ["http", "redirections", "entrypoint", "to"] => self.redirect = Some(value.to_ascii_lowercase()),
            ["http", "redirections", "entrypoint", "scheme"] if value == "https" => {}
            ["http", "redirections", "entrypoint", "permanent"] | ["http3", ..] => {}
            ["http", "tls"] => self.has_tls = parse_switch(value)?,
            ["http", "tls", key, ..] if *key == "certresolver" || key.starts_with("domains") => {
                self.has_tls = true;
            }
            _ => return None,
        }
        Some(())
    }
}

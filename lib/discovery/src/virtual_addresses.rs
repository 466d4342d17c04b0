//! Polls the leading master for the named VIPs, such as `web.marathon`, because no event reports them. It
//! polls when a subscription starts, when a task has a VIP name without an address, and periodically.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use backoff::Backoff;
use coordination::HostPort;
use http::StatusCode;
use http_client::{HttpClient, HttpRequest};
use model::overview::VirtualAddresses;
use model::virtual_addresses::{VirtualName, of_task};
use model::{FrameworkId, error_chain};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use wire::v1;

use crate::logic::{Event, Snapshot};

/// Initial backoff while waiting for the master to assign an address.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Framework names by id. They are part of VIP names.
#[derive(Debug, Default)]
pub(crate) struct FrameworkNames(BTreeMap<FrameworkId, String>);

impl FrameworkNames {
    pub(crate) fn new(state: &Snapshot) -> FrameworkNames {
        let names = state.frameworks.iter().map(|(id, framework)| (id.clone(), framework.name.clone()));
        FrameworkNames(names.collect())
    }

    pub(crate) fn follow(&mut self, event: &Event) {
        match event {
            Event::FrameworkAdded(id, framework) => _ = self.0.insert(id.clone(), framework.name.clone()),
            Event::FrameworkRemoved(id) => _ = self.0.remove(id),
            _ => {}
        }
    }

    /// The names of a task's VIPs.
    pub(crate) fn virtual_names(&self, task: &v1::Task) -> Vec<String> {
        let framework = self.0.get(task.framework_id.value.as_str());
        let Some(framework) = framework else { return Vec::new() };
        let name = |name| match name {
            VirtualName::Named(name) => Some(name),
            VirtualName::Fixed(_) => None,
        };
        let ports = of_task(framework, task.discovery.as_deref(), task.labels.as_ref());
        ports.into_iter().filter_map(|(port, _)| name(port.name)).collect()
    }
}

/// Sends the named VIPs to an event loop for the duration of a subscription.
pub(crate) struct VirtualAddressPoller {
    pub client: HttpClient,
    pub leader: HostPort,
    pub events: mpsc::Sender<Event>,
    /// Interval of requests while all names have addresses.
    pub refresh: Duration,
    /// Receives the VIP names of each new task.
    pub names: mpsc::UnboundedReceiver<Vec<String>>,
}

impl VirtualAddressPoller {
    /// Never returns.
    pub(crate) async fn run(mut self) {
        let mut schedule = Schedule::new(self.refresh);
        let mut next_poll = Instant::now();
        let mut last_warning = None;
        loop {
            tokio::select! {
                () = sleep_until(next_poll) => {
                    let pause = self.update(&mut schedule).await.unwrap_or_else(|why| {
                        if last_warning.as_ref() != Some(&why) {
                            tracing::warn!(master = %self.leader, why, "failed to fetch the VIPs; keeping the known ones");
                            last_warning = Some(why);
                        }
                        schedule.next_pause()
                    });
                    next_poll = Instant::now() + pause;
                }
                Some(names) = self.names.recv() => {
                    if let Some(pause) = schedule.add(names) {
                        next_poll = next_poll.min(Instant::now() + pause);
                    }
                }
            }
        }
    }

    /// Sends the present addresses to the event loop. Returns the time until the next request.
    async fn update(&self, schedule: &mut Schedule) -> Result<Duration, String> {
        let answer = self.request().await?;
        let pause = schedule.on_answer(answer.as_ref());
        // This fails only if the event loop has exited, and this task with it.
        let _ = self.events.send(Event::VirtualAddresses(answer.unwrap_or_default())).await;
        Ok(pause)
    }

    /// Fetches all named VIPs. Returns `None` if the master doesn't support VIPs.
    async fn request(&self) -> Result<Option<BTreeMap<String, IpAddr>>, String> {
        let request = HttpRequest { timeout: REQUEST_TIMEOUT, ..HttpRequest::get("/virtual_addresses") };
        let response = self.client.send_request(&self.leader, &request).await;
        let response = response.map_err(|error| error_chain(&error))?;
        match response.status {
            StatusCode::OK => {
                let answer = serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
                Ok(named(answer))
            }
            // Apache Mesos.
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(format!("{status}: {}", response.message())),
        }
    }
}

/// The addresses by name, or `None` if VIPs are disabled.
fn named(answer: VirtualAddresses) -> Option<BTreeMap<String, IpAddr>> {
    let named = answer.addresses.into_iter().filter(|row| !row.name.is_empty());
    let addresses = named.filter_map(|row| Some((row.name, row.address.parse().ok()?))).collect();
    (!answer.range.is_empty()).then_some(addresses)
}

/// Decides when the next request is sent.
#[derive(Debug)]
struct Schedule {
    refresh: Duration,
    /// Pause before the next request for the missing names.
    pause: Duration,
    /// Names of tasks without an address.
    missing: BTreeSet<String>,
    /// Names with an address.
    known: BTreeSet<String>,
    /// Whether VIPs are disabled on the master.
    is_off: bool,
}

impl Schedule {
    fn new(refresh: Duration) -> Schedule {
        Schedule {
            refresh,
            pause: MIN_PAUSE,
            missing: BTreeSet::new(),
            known: BTreeSet::new(),
            is_off: false,
        }
    }

    /// Adds the names of a task. Returns the time until the next request; none if the names don't need one.
    fn add(&mut self, mut names: Vec<String>) -> Option<Duration> {
        names.retain(|name| !self.known.contains(name));
        if names.is_empty() || self.is_off {
            return None;
        }
        self.missing.extend(names);
        self.pause = MIN_PAUSE;
        Some(self.pause)
    }

    /// Records the master's addresses, `None` if it has no VIPs. Returns the time until the next request.
    fn on_answer(&mut self, answer: Option<&BTreeMap<String, IpAddr>>) -> Duration {
        self.is_off = answer.is_none();
        self.known = answer.into_iter().flat_map(BTreeMap::keys).cloned().collect();
        self.missing.retain(|name| !self.known.contains(name));
        if self.is_off || self.missing.is_empty() {
            self.missing.clear();
            self.pause = MIN_PAUSE;
            return self.refresh;
        }
        self.next_pause()
    }

    /// Returns the current pause, and doubles it for the next time, up to the refresh interval.
    fn next_pause(&mut self) -> Duration {
        let pause = self.pause.min(self.refresh);
        if pause == self.refresh {
            // The backoff has reached the refresh interval, so stop waiting for the missing names. Regular polling continues.
            self.missing.clear();
        }
        self.pause = Backoff::new(MIN_PAUSE, self.refresh).after(pause);
        pause
    }
}

#[cfg(test)]
mod tests {
    use model::overview::VirtualAddress;

    use super::*;
    use crate::logic::Framework;

    const REFRESH: Duration = Duration::from_secs(60);

    fn answer(names: &[&str]) -> Option<BTreeMap<String, IpAddr>> {
        Some(names.iter().map(|name| ((*name).to_owned(), IpAddr::from([11, 0, 0, 1]))).collect())
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn vip_names_are_polled_until_they_have_an_address() {
        let mut schedule = Schedule::new(REFRESH);
        let [web, both] = [answer(&["web.marathon"]), answer(&["web.marathon", "db.marathon"])];
        assert_eq!(schedule.on_answer(web.as_ref()), REFRESH);
        assert_eq!((schedule.add(names(&[])), schedule.add(names(&["web.marathon"]))), (None, None));
        assert_eq!(schedule.add(names(&["web.marathon", "db.marathon"])), Some(MIN_PAUSE));
        let pauses = [(); 3].map(|()| schedule.on_answer(web.as_ref()).as_millis());
        assert_eq!(pauses, [100, 200, 400]);
        assert_eq!(schedule.next_pause().as_millis(), 800, "after a failure");
        assert_eq!(schedule.on_answer(both.as_ref()), REFRESH);
        assert_eq!(schedule.add(names(&["db.marathon"])), None);
    }

    #[test]
    fn requests_for_unassigned_vip_names_eventually_stop() {
        let mut schedule = Schedule::new(REFRESH);
        schedule.add(names(&["web.marathon"]));
        let pauses: Vec<Duration> = (0..12).map(|_| schedule.on_answer(answer(&[]).as_ref())).collect();
        assert!(pauses[9] < REFRESH && pauses[10..] == [REFRESH; 2], "{pauses:?}");
        assert!(schedule.missing.is_empty());
        assert_eq!((schedule.on_answer(None), schedule.add(names(&["web.marathon"]))), (REFRESH, None));
    }

    #[test]
    fn named_vips_are_parsed() {
        let row = |name: &str, address: &str| VirtualAddress {
            name: name.to_owned(),
            address: address.to_owned(),
            ..VirtualAddress::default()
        };
        let addresses = vec![
            row("web.marathon", "11.0.0.1"),
            row("web.marathon", "11.0.0.1"),
            row("", "11.0.0.9"),
            row("new.marathon", "unknown"),
        ];
        let all = VirtualAddresses { range: "11.0.0.0/8".to_owned(), addresses };
        assert_eq!(named(all), answer(&["web.marathon"]));
        assert_eq!(named(VirtualAddresses::default()), None);
    }

    #[test]
    fn vip_names_end_with_the_framework_name() {
        let labels = |key: &str, value: &str| {
            let label = v1::Label { key: key.to_owned(), value: Some(value.to_owned()) };
            Some(v1::Labels { labels: vec![label] })
        };
        let port = |value| v1::Port { number: 80, labels: labels("VIP_0", value), ..v1::Port::default() };
        let ports = v1::Ports { ports: vec![port("/web:80"), port("11.0.0.9:80")] };
        let discovery = v1::DiscoveryInfo { ports: Some(ports), ..v1::DiscoveryInfo::default() };
        let mut task = v1::Task {
            framework_id: v1::FrameworkId { value: "F".to_owned() },
            discovery: Some(Box::new(discovery)),
            ..v1::Task::default()
        };
        let mut frameworks = FrameworkNames::default();
        assert!(frameworks.virtual_names(&task).is_empty());
        let framework = Framework { name: "marathon".to_owned(), ..Framework::default() };
        frameworks.follow(&Event::FrameworkAdded("F".into(), framework));
        assert_eq!(frameworks.virtual_names(&task), ["web.marathon"]);
        task.discovery = None;
        assert!(frameworks.virtual_names(&task).is_empty());
    }
}

//! The HTTP client that the Marathon and Chronos clients share: leader lookup, failover and warnings.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::responses::{Response, parse};
use api::{ErrorBody, ErrorCode};
use coordination::{HostPort, MasterLocator};
use http::header::WARNING;
use http::{HeaderName, Method, StatusCode};
use http_client::{HttpClient, HttpError, HttpRequest, HttpResponse};
use model::overview::{PODS_AS_APPS, STOP_TIMEOUT_PARAMETER};
use serde::de::IgnoredAny;
use serde_json::Value;

use super::identify::wrong_server;
use super::{LEADER_TIMEOUT, MASTER_PREFIX, Master, Masters, json_request};
use crate::delegated::Server;
use crate::error::{Error, Result, error_code};
use crate::reads::{decoration, send_with_retry};
use crate::text::visible;

api::responses! {
    /// Marathon's `/v2/info`, or Chronos' `/info`.
    struct Info {
        #[serde(rename = "frameworkId")]
        framework_id: String,
        /// Only from Chronos.
        master: String,
        marathon_config: MarathonConfig,
        problem: String,
        policy: Policy,
    }
    /// Marathon's `/v2/apps/{id}/versions?embed=changes`.
    struct VersionHistory { changes: Vec<model::overview::VersionChanges> }
    struct MarathonConfig { master: String }
    struct Policy { networks: Vec<IgnoredAny> }
}

/// A reason why a scheduler refuses a definition.
#[derive(Debug)]
pub struct Rejected {
    /// The path of the field in the request; empty or `/` if the reason isn't about one.
    pub path: String,
    /// The id of the app or pod; empty if the scheduler names none.
    pub id: String,
    pub text: String,
    pub code: Option<ErrorCode>,
}

impl Rejected {
    /// The reasons in an error response; only `message` if it has none by field.
    pub(super) fn all(response: &HttpResponse, message: String) -> Vec<Rejected> {
        let code = error_code(response);
        let body = parse::<ErrorBody>(&response.body).unwrap_or_default();
        let details = body.by_field();
        if details.is_empty() {
            return vec![Rejected { path: String::new(), id: body.id, text: message, code }];
        }
        details
            .into_iter()
            .map(|detail| Rejected {
                text: visible(&detail.texts().join("; ")),
                path: detail.path,
                id: body.id.clone(),
                code,
            })
            .collect()
    }
}

/// Whether a status means that the request's content is refused, and not that the server is unavailable.
pub(super) fn is_rejection(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 403 | 409 | 422)
}

/// The leading master of a scheduler, and the scheduler's framework id there.
#[derive(Clone, Debug)]
pub struct Registration {
    pub master: Master,
    pub framework: String,
}

#[derive(Debug)]
pub struct SchedulerClient {
    http: HttpClient,
    locator: SchedulerLocator,
    /// The address that responded last.
    last_address: Mutex<Option<HostPort>>,
    /// `Marathon` or `Chronos`. In lower case it is also the name of the address flag and of the command that starts
    /// the scheduler.
    name: &'static str,
    /// Why the address may be that of another cluster. Changes are then refused. Reads cause a warning once the scheduler
    /// responds, because some commands merely probe whether a scheduler exists.
    doubt: Option<String>,
    /// Shows a warning to the user.
    warn: fn(&str),
    /// Stands in for the master that the scheduler reports.
    master: Option<Master>,
    /// Replaces the grace period of the tasks that its requests stop.
    stop_timeout: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SchedulerLocator {
    /// One of these addresses. Schedulers that don't lead forward requests to the leader.
    At(Vec<HostPort>),
    /// The leader in ZooKeeper, by the URL of the scheduler's `--zk`.
    Ensemble(MasterLocator),
}

impl SchedulerLocator {
    /// Parses a ZooKeeper URL or a comma-separated list of `host:port`.
    pub fn parse(text: &str) -> Option<SchedulerLocator> {
        let text = text.trim();
        if let Ok(ensemble @ MasterLocator::Ensemble(_)) = text.parse() {
            return Some(SchedulerLocator::Ensemble(ensemble));
        }
        let addresses = text.split(',').map(|address| address.trim().parse().ok());
        Some(SchedulerLocator::At(addresses.collect::<Option<_>>()?))
    }
}

impl SchedulerClient {
    pub fn new(
        name: &'static str,
        http: HttpClient,
        locator: SchedulerLocator,
        doubt: Option<String>,
        warn: fn(&str),
    ) -> SchedulerClient {
        SchedulerClient {
            http,
            locator,
            last_address: Mutex::default(),
            name,
            doubt,
            warn,
            master: None,
            stop_timeout: None,
        }
    }

    /// Makes this the scheduler's master, whichever address the scheduler reports.
    #[must_use]
    pub fn with_master(self, master: Master) -> SchedulerClient {
        SchedulerClient { master: Some(master), ..self }
    }

    /// Sets the grace period of the tasks that later requests stop.
    pub fn set_stop_timeout(&mut self, timeout: Duration) {
        self.stop_timeout = Some(timeout);
    }

    /// Silences the warnings in responses, for callers that take them from a dry run, where they can name the workload.
    #[must_use]
    pub fn without_warnings(&self) -> SchedulerClient {
        let last_address = self.last_address().clone();
        let quiet = SchedulerClient::new(
            self.name,
            self.http.clone(),
            self.locator.clone(),
            self.doubt.clone(),
            |_| (),
        );
        SchedulerClient {
            last_address: Mutex::new(last_address),
            master: self.master.clone(),
            stop_timeout: self.stop_timeout,
            ..quiet
        }
    }

    /// Sends a request, and prints the warnings in its response.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<HttpResponse> {
        if let Some(doubt) = &self.doubt
            && method != Method::GET
        {
            return Err(Error::WrongServer(doubt.clone()));
        }

        let mut path = path.to_owned();
        if let Some(timeout) = self.stop_timeout
            && method != Method::GET
        {
            let separator = if path.contains('?') { '&' } else { '?' };
            path = format!("{path}{separator}{STOP_TIMEOUT_PARAMETER}={}", timeout.as_millis());
        }

        let path = path.as_str();
        let request = body.map_or_else(|| HttpRequest::get(path), |body| json_request(path, body));
        // Only Marathon knows this header.
        let (name, value) = PODS_AS_APPS;
        let request = HttpRequest { method, ..request }.header(HeaderName::from_static(name), value);

        let mut connect_errors = Vec::new();
        for address in self.addresses().await? {
            match send_with_retry(&self.http, &address, &request).await {
                Ok(response) => {
                    let is_first_response = self.last_address().is_none();
                    if is_first_response
                        && response.status == StatusCode::NOT_FOUND
                        && let Some(why) = wrong_server(&self.http, &address, self.name).await
                    {
                        return Err(Error::WrongServer(why));
                    }

                    // The warning about the address is printed at the first response.
                    if self.last_address().replace(address).is_none() {
                        self.doubt.iter().for_each(|doubt| (self.warn)(&format!("warning: {doubt}")));
                    }
                    report_warnings(&response, self.warn);
                    return Ok(response);
                }
                // The request was not sent, so the next address can get it.
                Err(HttpError::Connect { source, .. }) => connect_errors.push((address, source)),
                Err(error) => {
                    return Err(Error::NoResponse { server: self.name, address, error: error.into() });
                }
            }
        }

        *self.last_address() = None;
        Err(Error::NoServer { server: self.name, attempts: connect_errors })
    }

    /// A client for each known address of the scheduler, for requests that each process answers itself.
    pub async fn servers(&self) -> Vec<Server> {
        match self.addresses().await {
            Ok(addresses) => {
                addresses.into_iter().map(|address| Server::at(address, self.http.clone())).collect()
            }
            Err(_) => vec![Server::without_leader(self.http.clone())],
        }
    }

    fn last_address(&self) -> MutexGuard<'_, Option<HostPort>> {
        self.last_address.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Addresses to try, beginning with the one that responded last.
    async fn addresses(&self) -> Result<Vec<HostPort>> {
        let last_address = self.last_address().clone();
        match &self.locator {
            SchedulerLocator::At(configured) => {
                let others =
                    configured.iter().filter(|address| last_address.as_ref() != Some(address)).cloned();
                Ok(last_address.clone().into_iter().chain(others).collect())
            }
            SchedulerLocator::Ensemble(_) if last_address.is_some() => Ok(last_address.into_iter().collect()),
            SchedulerLocator::Ensemble(ensemble) => {
                let leader = ensemble.find(LEADER_TIMEOUT).await.map_err(|_| Error::NoLeadingScheduler {
                    server: self.name,
                    ensemble: ensemble.to_string(),
                });
                Ok(vec![leader?])
            }
        }
    }

    /// The problem that stops the scheduler from working, as it reports it. None if there is no problem, and from the
    /// original Marathon and Chronos.
    pub async fn problem(&self) -> Option<String> {
        let response = decoration(self.send(Method::GET, "/v2/info?embed=problem", None).await)?;
        let Info { problem, .. } = parse(&response.body).ok()?;
        (!problem.is_empty()).then(|| format!("{}: {}", self.name, visible(&problem)))
    }

    /// Finds the scheduler's leading master. `masters` overrides `reported`, the masters' address that the scheduler uses.
    pub async fn registration(
        &self,
        framework: String,
        reported: &str,
        masters: Option<Masters>,
    ) -> Result<Registration> {
        if let Some(master) = self.master.clone() {
            return Ok(Registration { master, framework });
        }

        let reported = || {
            // With a gateway, the masters are reached through it too, whatever address the scheduler reports.
            let locator = match self.http.gateway() {
                Some(gateway) => Ok(MasterLocator::At(gateway.clone())),
                None => reported.parse::<MasterLocator>().map_err(|why| Error::UnknownMaster(why.into())),
            };
            locator.map(|locator| Masters { http: self.http.with_prefix(MASTER_PREFIX), locator })
        };
        let masters = masters.map_or_else(reported, Ok)?;
        Ok(Registration { master: masters.leader().await?, framework })
    }

    pub fn parse<T: Response>(&self, response: &HttpResponse) -> Result<T> {
        parse(&response.body).map_err(|why| {
            Error::unexpected(format_args!("{} is not a {} server", response.from, self.name), why)
        })
    }
}

fn report_warnings(response: &HttpResponse, warn: fn(&str)) {
    for warning in response.headers.get_all(WARNING).iter().filter_map(|value| value.to_str().ok()) {
        warn(&format!("warning: {}", visible(warning_text(warning))));
    }
}

/// The text in a header such as `299 - "text"`.
pub(crate) fn warning_text(header: &str) -> &str {
    let quoted = header.split_once('"').and_then(|(_, rest)| rest.rsplit_once('"'));
    quoted.map_or(header, |(text, _)| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_scheduler_that_may_be_of_another_cluster_gets_no_change() {
        let doubt = Some("give --marathon".to_owned());
        let client = SchedulerClient::new(
            "Marathon",
            HttpClient::new(),
            SchedulerLocator::At(Vec::new()),
            doubt,
            |_| (),
        );

        for client in [client.without_warnings(), client] {
            assert!(matches!(
                client.send(Method::DELETE, "/v2/apps/a", None).await,
                Err(Error::WrongServer(_))
            ));
            assert!(matches!(
                client.send(Method::GET, "/v2/apps/a", None).await,
                Err(Error::NoServer { .. })
            ));
        }
    }

    #[test]
    fn warning_header_text_is_extracted() {
        assert_eq!(warning_text("299 - \"No agent fits\""), "No agent fits");
        assert_eq!(warning_text("other"), "other");
    }

    #[test]
    fn scheduler_is_located_by_address_list_or_zookeeper() {
        let shown = |text: &str| match SchedulerLocator::parse(text)? {
            SchedulerLocator::At(all) => {
                Some(all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
            }
            SchedulerLocator::Ensemble(url) => Some(url.to_string()),
        };
        for (text, expected) in [
            ("h:1", Some("h:1")),
            (" http://h:1/, g:2", Some("h:1 g:2")),
            ("zk://h:2181/marathon", Some("zk://h:2181/marathon")),
            ("zk://h:2181", None),
            ("h:1,", None),
            ("h", None),
            ("", None),
        ] {
            assert_eq!(shown(text).as_deref(), expected, "{text}");
        }
    }
}

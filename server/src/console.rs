//! Builds the web console for the master, the schedulers and the gateway, which don't depend on it themselves.

use std::net::SocketAddr;
use std::time::Duration;

use command_line::invocation::CommandError;
use coordination::{HostPort, Leader, LeaderDetector as _, MasterLocator, Standalone, without_login};
use model::flags::Setting;
use scheduling::ServiceConfig;
use sdk::http::HttpClient;
use security::{ClientTls, TlsSettings};
use serving::Pages;
use tokio::sync::watch;
use web_console::{ConsoleHost, ConsoleSettings, Server};

/// Time after which ZooKeeper expires the gateway's session if the gateway is silent.
const ZOOKEEPER_SESSION: Duration = Duration::from_secs(10);

/// An HTTP client without credentials: requests carry those of the user who views the pages. None, with a warning, if
/// the TLS settings can't be used for outgoing connections; the server then runs without its console.
pub fn client(tls: Option<&TlsSettings>) -> Option<HttpClient> {
    match tls.cloned().map(ClientTls::load).transpose() {
        Ok(tls) => {
            let client = HttpClient::secured(tls, None);
            background::Loops::start_detached("certificate reload", client.follow_files());
            Some(client)
        }
        Err(error) => {
            tracing::warn!("the web console is off: {}", sdk::scheduler::error_chain(&error));
            None
        }
    }
}

/// The scheduler in `--marathon` or `--chronos`, if given. `host:port` uses TLS if the master does; `http://…` and
/// `https://…` decide it.
pub fn scheduler(
    flag: &Setting<Option<String>>,
    client: &HttpClient,
    tls: Option<&TlsSettings>,
) -> Result<Option<Server>, CommandError> {
    let Some(text) = flag.text().filter(|text| !text.trim().is_empty()) else { return Ok(None) };
    let refused = |why: &str| CommandError::from(flag.invalid_value(&without_login(text), why));
    let expected = "expected host:port or http(s)://host:port, without credentials";
    let (address, client) = match text.trim().trim_end_matches('/').split_once("://") {
        None => (text.trim(), client.clone()),
        Some(("http", address)) => (address, HttpClient::new()),
        Some(("https", address)) if tls.is_some() => (address, client.clone()),
        Some(("https", _)) => return Err(refused("this needs --ssl_enabled and --ssl_ca_file")),
        Some(_) => return Err(refused(expected)),
    };
    let address: HostPort = address.parse().map_err(|_| refused(expected))?;
    Ok(Some(Server::new(Standalone::at(address).leader(), client)))
}

/// The console of a master, which also shows this Marathon and Chronos.
pub fn of_master(
    config: &master::Config,
    leader: watch::Receiver<Option<Leader>>,
    client: HttpClient,
    [marathon, chronos]: [Option<Server>; 2],
) -> Pages {
    web_console::pages(ConsoleSettings {
        cluster_service: None,
        view: None,
        port: config.listen.port,
        is_encrypted: config.tls.is_some(),
        host: ConsoleHost::Cluster,
        cluster: config.cluster.clone().unwrap_or_default(),
        master: Server::new(leader, client),
        marathon,
        chronos,
    })
}

/// Adds a console to a scheduler. `address` is the scheduler's own address, once it is known.
pub fn add_to_scheduler(
    service: &mut ServiceConfig,
    host: ConsoleHost,
    address: watch::Receiver<Option<Leader>>,
) {
    let Some(client) = client(service.http.tls.as_ref()) else { return };
    let server = Some(Server::new(address, client));
    let (marathon, chronos) = if host == ConsoleHost::Chronos { (None, server) } else { (server, None) };

    let leader = leading_master(&service.master, service.zk_session_timeout);
    let pages = web_console::pages(ConsoleSettings {
        cluster_service: None,
        view: None,
        port: service.http.port,
        is_encrypted: service.http.tls.is_some(),
        host,
        cluster: String::new(),
        // Requests to masters use the scheduler's TLS, but the credentials of the user who views the pages.
        master: Server::new(leader, service.client.without_login()),
        marathon,
        chronos,
    });
    service.set_console(pages);
}

/// The leading master, as long as this process runs.
fn leading_master(masters: &MasterLocator, session_timeout: Duration) -> watch::Receiver<Option<Leader>> {
    let masters = masters.detector(session_timeout);
    let leader = masters.leader();
    background::spawn(async move {
        // Dropping the detector would end the updates about leaders.
        let _detector = masters;
        std::future::pending::<()>().await;
    });
    leader
}

/// Adds a console to a gateway. It shows the Marathon and the Chronos in the flags.
pub fn with_gateway_console(
    config: gateway::Config,
    flags: &gateway::Flags,
) -> Result<gateway::Config, CommandError> {
    let tls = config.tls.as_ref();
    let Some(client) = client(tls) else { return Ok(config) };
    let scheduler_in = |flag| scheduler(flag, &client, tls);
    let [marathon, chronos] = [scheduler_in(&flags.marathon)?, scheduler_in(&flags.chronos)?];
    let pages = web_console::pages(ConsoleSettings {
        cluster_service: None,
        view: None,
        port: config.port,
        is_encrypted: tls.is_some(),
        host: ConsoleHost::Cluster,
        cluster: flags.cluster.non_empty().unwrap_or_default().to_owned(),
        master: Server::new(leading_master(&config.master, ZOOKEEPER_SESSION), client),
        marathon,
        chronos,
    });
    Ok(config.with_console(pages))
}

/// The address at which the console reaches a server of this process.
pub fn own_address(address: SocketAddr) -> Option<Leader> {
    let host = serving::address::advertised_ip(address.ip()).to_string();
    Some(HostPort { host, port: address.port() }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_scheduler_url_is_reported_without_credentials() {
        for (text, shown) in [
            ("http://user:hush@host:8080", "--marathon=…@host:8080: expected host:port"),
            ("user:hu@sh@host:8080/", "--marathon=…@host:8080/: expected host:port"),
            ("https://user:hush@host:8080", "--marathon=…@host:8080: this needs --ssl_enabled"),
            ("ftp://user:hush@host", "--marathon=…@host: expected host:port"),
            ("here", "--marathon=here: expected host:port"),
        ] {
            let mut flags = gateway::Flags::default();
            flags.marathon.set(text);
            let refused = scheduler(&flags.marathon, &HttpClient::new(), None);
            let Err(CommandError::Usage(why)) = refused else { panic!("{text} is not refused") };
            assert!(why.to_string().starts_with(shown), "{why}");
        }
    }
}

//! Resolves the addresses, TLS settings and credentials of all clients, from the context or from flags.

use authority::Ports;
use client::{Chronos, MASTER_PREFIX, Marathon, Master, Masters, SchedulerClient, SchedulerLocator};
use coordination::{HostPort, MasterLocator, MasterLocatorError};
use http_client::HttpClient;
use model::flags::Setting;
use security::credentials::{Credential, read_one};
pub use security::flags::ConnectionFlags;
use security::{AuthHeader, ClientTls};

use crate::context::{ContextFlag, remote_address_source};
use crate::flags::Flags;
pub use crate::flags::JsonFlag;
use crate::invocation::{CommandError, block_on, failed, usage};
use crate::print;

model::flags! {
    pub struct MasterFlag {
        master: model::shared_flags::Master,
        context: ContextFlag,
    }

    /// `--master` of commands that otherwise get the address from a scheduler.
    pub struct OptionalMasterFlag {
        /// Master as host:port or ZooKeeper URL, used to locate agents. Default: the scheduler's master.
        master: Option<String>,
    }

    pub struct MarathonFlag {
        /// Marathon as a comma-separated list of host:port, or its --zk: zk://host1:2181,…/path.
        marathon: String = "127.0.0.1:8080",
        context: ContextFlag,
    }

    pub struct ChronosFlag {
        /// Chronos as a comma-separated list of host:port, or its ZooKeeper URL: zk://host1:2181,…/path.
        chronos: String = "127.0.0.1:4400",
        context: ContextFlag,
    }

    pub struct MasterClientFlags {
        master: MasterFlag,
        json: JsonFlag,
        connection: ConnectionFlags,
    }

    pub struct MarathonClientFlags {
        marathon: MarathonFlag,
        json: JsonFlag,
        connection: ConnectionFlags,
    }

    pub struct ChronosClientFlags {
        chronos: ChronosFlag,
        json: JsonFlag,
        connection: ConnectionFlags,
    }
}

/// The source of a command's clients. Each method reads only the flags that it needs.
#[derive(Clone, Copy)]
pub struct Connection<'a> {
    flags: &'a Flags,
}

impl Connection<'_> {
    pub fn new(flags: &Flags) -> Connection<'_> {
        Connection { flags }
    }

    pub fn masters(self) -> Result<Masters, CommandError> {
        Ok(Masters { locator: self.master_locator()?, http: self.http()? })
    }

    /// None without `--master`.
    pub fn optional_masters(self) -> Result<Option<Masters>, CommandError> {
        self.flags.typed::<OptionalMasterFlag>().master.text().map(|_| self.masters()).transpose()
    }

    /// For signing in, before the user has credentials.
    pub fn anonymous_masters(self) -> Result<Masters, CommandError> {
        Ok(Masters {
            locator: self.master_locator()?,
            http: HttpClient::secured(self.tls()?, None).with_level(),
        })
    }

    pub fn marathon(self) -> Result<Marathon, CommandError> {
        self.scheduler(
            "Marathon",
            "/marathon",
            |ports| ports.marathon,
            &self.flags.typed::<MarathonFlag>().marathon,
        )
        .map(Marathon)
    }

    pub fn chronos(self) -> Result<Chronos, CommandError> {
        self.scheduler(
            "Chronos",
            "/service/chronos",
            |ports| ports.chronos,
            &self.flags.typed::<ChronosFlag>().chronos,
        )
        .map(Chronos)
    }

    /// A client for a scheduler: through the context, else on the local server, else at the address in `flag`.
    /// `prefix` is the scheduler's path at a gateway, and `port` selects its port on a server.
    fn scheduler(
        self,
        name: &'static str,
        prefix: &'static str,
        port: fn(&Ports) -> u16,
        flag: &Setting<String>,
    ) -> Result<SchedulerClient, CommandError> {
        let warn = |warning: &str| print::note(warning);
        if let Some(context) = &self.flags.context {
            let locator = SchedulerLocator::At(vec![context.gateway()]);
            return Ok(SchedulerClient::new(name, self.http()?.with_prefix(prefix), locator, None, warn));
        }

        if let Some(server) = &self.flags.local_server {
            let address = HostPort { host: server.master.host.clone(), port: port(&server.ports) };
            return Ok(SchedulerClient::new(
                name,
                self.http()?,
                SchedulerLocator::At(vec![address]),
                None,
                warn,
            ));
        }

        let default = flag.default_text();
        let expected =
            format!("expected host:port without credentials, such as {default}, or zk://host1:2181,…/path");
        let shown = coordination::without_login(flag.text());
        let locator =
            SchedulerLocator::parse(flag.text()).ok_or_else(|| flag.invalid_value(&shown, expected))?;
        Ok(SchedulerClient::new(name, self.http()?, locator, self.doubt_of_default(flag), warn))
    }

    /// A client and an address for `/cluster/` and `/v2/`; none unless the cluster is one of `tepui server`.
    pub fn cluster_service(self) -> Result<Option<(HttpClient, HostPort)>, CommandError> {
        let address = match (&self.flags.context, &self.flags.local_server) {
            (Some(context), _) => context.gateway(),
            (None, Some(server)) => HostPort { host: server.master.host.clone(), port: server.ports.cluster },
            (None, None) => return Ok(None),
        };
        // The empty prefix replaces that of the master, which `http` sets for a gateway.
        Ok(Some((self.http()?.with_prefix(""), address)))
    }

    pub fn master_locator(self) -> Result<MasterLocator, CommandError> {
        if let Some(context) = &self.flags.context {
            return Ok(MasterLocator::At(context.gateway()));
        }
        if let Some(server) = &self.flags.local_server {
            return Ok(MasterLocator::At(server.master.clone()));
        }
        let MasterFlag { master, .. } = self.flags.typed();
        if let Some(doubt) = self.doubt_of_default(&master) {
            return Err(usage(doubt));
        }
        let text = master.text();
        let invalid =
            |why: MasterLocatorError| master.invalid_value(&MasterLocator::hide_login(text), why.reason());
        Ok(text.parse().map_err(invalid)?)
    }

    /// A message if `flag` has its default while another flag or variable names a remote host: a server on this host may
    /// belong to another cluster.
    fn doubt_of_default(self, flag: &Setting<String>) -> Option<String> {
        let source = remote_address_source(self.flags)?;
        if flag.is_given() {
            return None;
        }
        Some(format!(
            "{source} names another host, but --{} is not set; give it, since {} may belong to another cluster",
            flag.name(),
            flag.text()
        ))
    }

    /// A command's HTTP client for the masters, with the TLS settings and credentials.
    pub fn http(self) -> Result<HttpClient, CommandError> {
        self.daemon_http().map(HttpClient::with_level)
    }

    /// The same for a daemon, which no server refuses for its protocol level.
    pub fn daemon_http(self) -> Result<HttpClient, CommandError> {
        if let Some(server) = &self.flags.local_server {
            return Ok(server.client.clone());
        }
        if let Some(client) = self.flags.context_client.get() {
            return Ok(client.clone());
        }

        let header = self.given_credentials()?;
        let Some(context) = &self.flags.context else { return Ok(HttpClient::secured(self.tls()?, header)) };
        let client = context.client(header).map_err(failed)?.with_prefix(MASTER_PREFIX);
        Ok(self.flags.context_client.get_or_init(|| client).clone())
    }

    /// Reads `--credential` or `--token_file`.
    pub fn given_credentials(self) -> Result<Option<AuthHeader>, CommandError> {
        let ConnectionFlags { credential, token_file, .. } = self.flags.typed();
        match (credential.get()?, token_file.get()?) {
            (Some(_), Some(_)) => Err(usage("give --credential or --token_file, not both")),
            (Some(path), None) => {
                AuthHeader::of_credential(credential.name(), path).map(Some).map_err(failed)
            }
            (None, Some(path)) => AuthHeader::of_token(token_file.name(), path).map(Some).map_err(failed),
            (None, None) => Ok(None),
        }
    }

    pub fn tls(self) -> Result<Option<ClientTls>, CommandError> {
        self.flags.typed::<ConnectionFlags>().tls.settings()?.map(ClientTls::load).transpose().map_err(failed)
    }

    pub fn credential(self) -> Result<Option<Credential>, CommandError> {
        let ConnectionFlags { credential, .. } = self.flags.typed();
        credential.get()?.map(|path| read_one(credential.name(), &path)).transpose().map_err(failed)
    }
}

/// Connects to the leading master and runs `work`.
pub fn with_master<T>(
    flags: &Flags,
    work: impl AsyncFnOnce(Master) -> anyhow::Result<T>,
) -> Result<T, CommandError> {
    let masters = Connection::new(flags).masters()?;
    block_on(async { work(masters.leader().await.map_err(failed)?).await.map_err(failed) })
}

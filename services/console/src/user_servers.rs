//! The clients that the crate `stack` needs, with the credentials of a page's user.

use client::delegated::{RequestError, Server};
use client::{Chronos, Marathon, Master, Masters, SchedulerClient, SchedulerLocator};
use coordination::{HostPort, MasterLocator};
use futures_util::stream::{self, StreamExt as _};
use sdk::http::HttpClient;
use stack::logic::network::port_holders::Servers;
use stack::logic::planner::losses::Accepted;
use stack::registry::Registry;
use stack::rollout::restore::Restorer;
use stack::volumes::jobs::JobSource;
use stack::volumes::session::Session;
use stack::{Clients, progress};

use crate::session::PageRequest;

type Connection = (HttpClient, HostPort);

/// The servers that led when the request arrived. It outlives the request.
pub struct UserServers {
    master: Connection,
    marathon: Option<Connection>,
    chronos: Option<Connection>,
    cluster_service: Option<Connection>,
    servers: Servers,
}

impl UserServers {
    pub fn of(request: &PageRequest) -> Result<UserServers, RequestError> {
        let connect = |server: Option<Server>| server.map(|server| server.connection()).transpose();
        let view = request.console.settings.view.as_ref();
        Ok(UserServers {
            master: request.master().connection()?,
            marathon: connect(request.marathon().ok())?,
            chronos: connect(request.chronos().ok())?,
            cluster_service: connect(request.cluster())?,
            servers: view.map(|view| Servers::of(&view.borrow())).unwrap_or_default(),
        })
    }

    fn master(&self) -> Master {
        Master::new(&self.master.0, self.master.1.clone())
    }

    /// Without a connection, its requests fail as those to an absent scheduler do.
    fn scheduler(&self, name: &'static str, connection: Option<&Connection>) -> SchedulerClient {
        let http = connection.unwrap_or(&self.master).0.clone();
        let locator =
            SchedulerLocator::At(connection.map(|(_, address)| address.clone()).into_iter().collect());
        SchedulerClient::new(name, http, locator, None, |text| progress::note(text))
            .with_master(self.master())
    }

    fn marathon(&self) -> Marathon {
        Marathon(self.scheduler("Marathon", self.marathon.as_ref()))
    }

    pub fn jobs(&self) -> JobSource {
        let chronos = Chronos(self.scheduler("Chronos", self.chronos.as_ref()));
        JobSource { chronos, is_expected: self.chronos.is_some() }
    }

    pub async fn clients(&self) -> anyhow::Result<Clients> {
        let registry = match self.cluster_service.clone() {
            Some((http, address)) => Some(Registry::new(http, address)),
            None => Registry::probe(self.master.0.clone(), self.master.1.clone()).await?,
        };
        Ok(Clients {
            marathon: self.marathon(),
            chronos: self.jobs().chronos,
            master: self.master(),
            registry,
            servers: self.servers.clone(),
            checkout: None,
            is_joined: self.cluster_service.is_some(),
            is_chronos_optional: self.chronos.is_none(),
        })
    }

    pub async fn session(&self) -> anyhow::Result<Session> {
        let (http, address) = self.master.clone();
        let masters = Masters { http, locator: MasterLocator::At(address) };
        Box::pin(Session::connect(self.marathon(), masters, || Ok(stream::pending().boxed_local()))).await
    }

    pub async fn with_restorer<T>(
        &self,
        name: &str,
        work: impl AsyncFnOnce(&Restorer<'_>) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let clients = &self.clients().await?;
        let session = &self.session().await?;
        let jobs = &|| Ok(self.jobs());
        let restorer = Restorer { clients, session, jobs, name, accepted: Accepted::default(), to: None };
        Box::pin(work(&restorer)).await
    }
}

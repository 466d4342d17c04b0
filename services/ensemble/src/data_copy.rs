//! Reads the data of a stopped member without a quorum: a standalone ZooKeeper serves a copy of it to this process.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use coordination::HostPort;

use crate::logic::configuration::MemberSettings;
use crate::logic::{Answer, Settings};
use crate::service::data_dir::{DATA, DataDir, has_data};
use crate::service::java::{self, JavaProcess};
use crate::service::probe::Probe;
use crate::service::supervisor::OPTIONS;
use crate::{CertificateError, EnsembleError, EnsembleTls, Installation, Tunnel};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum DataCopyError {
    #[error("{} has no data; use another server, or restore a backup", .0.display())]
    NoData(PathBuf),
    #[error("failed to start ZooKeeper on a temporary copy of its data; check the free space in TMPDIR")]
    Io(#[from] io::Error),
    #[error("ZooKeeper failed to load this server's data ({0}); use another server, or restore a backup")]
    Exited(String),
    #[error(transparent)]
    Directory(#[from] EnsembleError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
}

/// The standalone server. Dropping it kills it.
#[derive(Debug)]
pub struct DataCopy {
    _process: JavaProcess,
    tunnel: Tunnel,
}

impl DataCopy {
    /// Copies `data_dir` into `scratch` and waits until the server has loaded it. It requires mTLS like a member.
    pub async fn start(
        data_dir: &Path,
        scratch: &Path,
        ca_key: &str,
        installation: &Installation,
    ) -> Result<DataCopy, DataCopyError> {
        if !has_data(data_dir) {
            return Err(DataCopyError::NoData(data_dir.to_owned()));
        }

        let original = DataDir::open(data_dir)?;
        let copy = DataDir::open(&scratch.join("data"))?;
        fs::create_dir(copy.path().join(DATA))?;
        for entry in fs::read_dir(original.path().join(DATA))? {
            let entry = entry?;
            fs::copy(entry.path(), copy.path().join(DATA).join(entry.file_name()))?;
        }

        // Picks a free port. The listener is closed again at once, so that ZooKeeper can bind it.
        let client = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let tls = EnsembleTls::issue(&scratch.join("tls"), ca_key, client.ip())?;

        let settings = Settings {
            tick: None,
            snapshots: 3,
            listens_everywhere: false,
            is_secure: true,
            others: tls.settings().into_iter().collect(),
        };
        let directory = copy.path().to_string_lossy();
        let configuration = scratch.join("zoo.cfg");
        fs::write(
            &configuration,
            settings.text(MemberSettings { data_dir: &directory, client: Some(client), members: None }),
        )?;

        let command = java::command(
            &installation.java,
            &installation.class_path,
            &OPTIONS.map(str::to_owned),
            &configuration,
        );
        // ZooKeeper also logs errors that it survives. The one that makes it exit is returned below.
        let mut process = JavaProcess::start(command, None).await?;

        let server = HostPort { host: client.ip().to_string(), port: client.port() };
        let probe = Probe { tls: Some(tls.clone()) };
        while !matches!(probe.status(&server).await, Some(Answer::Serving(_))) {
            if let Ok(exit) = tokio::time::timeout(POLL_INTERVAL, process.ended()).await {
                return Err(DataCopyError::Exited(exit.description));
            }
        }

        Ok(DataCopy { _process: process, tunnel: Tunnel::open(tls, move || Some(server.clone()))? })
    }

    /// The address for clients in this process.
    pub fn address(&self) -> SocketAddr {
        self.tunnel.address()
    }
}

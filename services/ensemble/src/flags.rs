//! Flags of `tepui ensemble` and its subcommands.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

model::shared_flags! {
    /// ZooKeeper's data directory. It contains cluster secrets.
    pub DataDir: PathBuf = "/var/lib/tepui/ensemble",
    /// Client port of servers that are listed without one.
    pub ClientPort: u16 = "2181",
}

model::flags! {
    /// Flags of `tepui ensemble`.
    pub struct Flags {
        /// All servers of the ensemble, identical on each of them: m1,m2,m3. To override a server's ports,
        /// write host:client-port or host:quorum-port:election-port.
        servers: String = "127.0.0.1",
        /// This server's id: its position in --servers, starting at 1. By default it is derived from this
        /// host's names and addresses.
        id: Option<u8>,
        data_dir: DataDir,
        client_port: ClientPort,
        /// Port on which the leader listens for followers.
        quorum_port: u16 = "2888",
        /// Port for leader election.
        election_port: u16 = "3888",
        /// IP address to listen on for clients; 0.0.0.0 means all. It must be reachable from the other
        /// servers too. [default: the address in --servers]
        client_address: Option<IpAddr>,
        /// Listen for the other servers on all addresses. Needed if the address in --servers is not local to
        /// this host, for example behind NAT.
        quorum_listen_on_all_ips: bool,
        /// JVM heap size. ZooKeeper keeps all of its data in memory.
        heap_size: String = "512MB",
        /// ZooKeeper's tickTime. Session timeouts are then 2 to 20 times as long, and a silent leader is given up after 5
        /// ticks. [default: 500ms, with sessions of up to 40secs, and 12 ticks]
        tick_time: Option<Duration>,
        /// Number of snapshots to keep in --data_dir, at least 3.
        snapshots: u32 = "5",
        /// Additional zoo.cfg settings: name=value;name=value. For example 4lw.commands.whitelist=* or
        /// maxClientCnxns=0.
        zookeeper_settings: Option<String>,
        /// Additional JVM options, separated by spaces.
        java_options: Option<String>,
        /// Path of the java executable. [default: the installed one]
        java: Option<PathBuf>,
        /// Directory of an unpacked ZooKeeper release. [default: the installed one]
        zookeeper: Option<PathBuf>,
        /// Minimum level of ZooKeeper's own log messages: info, warn or error.
        zookeeper_log_level: String = "info",
        /// Write a daily backup to this directory.
        backup_dir: Option<PathBuf>,
        /// Number of daily backups to keep.
        backups: usize = "7",
        /// Serve the HTTP API.
        http_on: bool = "true",
        /// IP address of the read-only HTTP API.
        http_address: IpAddr = "127.0.0.1",
        /// Port of the HTTP API; 0 picks a free one.
        http_port: u16 = "8181",
        /// Require authentication for the HTTP API: user:password, or the path of a credentials file, which
        /// is reloaded when it changes.
        http_credentials: Option<String>,
    }

    /// Flags of `tepui ensemble status`.
    pub struct StatusFlags {
        /// Servers to query, as for `tepui ensemble`. [default: the members in this host's --data_dir]
        servers: Option<String>,
        data_dir: DataDir,
        client_port: ClientPort,
    }

    /// Flags of `tepui ensemble backup`.
    pub struct BackupFlags {
        data_dir: DataDir,
    }

    /// Flags of `tepui ensemble restore`.
    pub struct RestoreFlags {
        data_dir: DataDir,
        /// Replace existing data. The old data is kept next to it.
        force: bool,
    }

    /// Flags of `tepui ensemble replace`.
    pub struct ReplaceFlags {
        data_dir: DataDir,
        /// IP address on which the new server listens for clients; 0.0.0.0 means all. [default: the address
        /// of NEW]
        client_address: Option<IpAddr>,
    }
}

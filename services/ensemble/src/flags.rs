//! Flags of `tepui ensemble` and its subcommands.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

model::shared_flags! {
    /// Directory of ZooKeeper's data. It contains secrets of the cluster.
    pub DataDir: PathBuf = "/var/lib/tepui/ensemble",
    /// Port for clients, of servers that are listed without one.
    pub ClientPort: u16 = "2181",
}

model::flags! {
    /// Flags of `tepui ensemble`.
    pub struct Flags {
        /// All servers of the ensemble, the same list on each of them: m1,m2,m3. A server can have ports of its own, as
        /// host:client-port or host:quorum-port:election-port.
        servers: String = "127.0.0.1",
        /// Number of this server: its place in --servers, from 1. By default it is found by this host's names and
        /// addresses.
        id: Option<u8>,
        data_dir: DataDir,
        client_port: ClientPort,
        /// Port on which the leading server listens for the others.
        quorum_port: u16 = "2888",
        /// Port for the election of the leading server.
        election_port: u16 = "3888",
        /// IP address on which to listen for clients; 0.0.0.0 stands for all. The other servers must reach it, too.
        /// [default: the address in --servers]
        client_address: Option<IpAddr>,
        /// Listen for the other servers on all addresses. Needed if this host doesn't have the address in --servers
        /// itself, as behind NAT.
        quorum_listen_on_all_ips: bool,
        /// Memory for the server's data; all of it is kept in memory.
        heap_size: String = "512MB",
        /// ZooKeeper's tickTime. Session timeouts are 2 to 20 times as long.
        tick_time: Duration = "2secs",
        /// Number of snapshots to keep in --data_dir, at least 3.
        snapshots: u32 = "5",
        /// Further lines for zoo.cfg: name=value;name=value. For example 4lw.commands.whitelist=* or maxClientCnxns=0.
        zookeeper_settings: Option<String>,
        /// Further options of Java, separated by blanks.
        java_options: Option<String>,
        /// Java's program. [default: the one of this host]
        java: Option<PathBuf>,
        /// Directory of an unpacked release of ZooKeeper. [default: the one of this host]
        zookeeper: Option<PathBuf>,
        /// Lowest level of ZooKeeper's own messages in the log: info, warn or error.
        zookeeper_log_level: String = "info",
        /// Make a backup in this directory each day.
        backup_dir: Option<PathBuf>,
        /// Number of daily backups to keep.
        backups: usize = "7",
        /// Serve the HTTP API.
        http_on: bool = "true",
        /// IP address of the HTTP API, which only shows states.
        http_address: IpAddr = "127.0.0.1",
        /// Port of the HTTP API; 0 takes any free one.
        http_port: u16 = "8181",
        /// Require a login for the HTTP API: user:password, or the path of a file with logins, which may change.
        http_credentials: Option<String>,
    }

    /// Flags of `tepui ensemble status`.
    pub struct StatusFlags {
        /// Servers to query, as for `tepui ensemble`. [default: those of this host's --data_dir]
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
        /// Replace the data that is there. The old data is kept beside it.
        force: bool,
    }

    /// Flags of `tepui ensemble replace`.
    pub struct ReplaceFlags {
        data_dir: DataDir,
        /// IP address on which the new server listens for clients; 0.0.0.0 stands for all. [default: the address of
        /// NEW]
        client_address: Option<IpAddr>,
    }
}

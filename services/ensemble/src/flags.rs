//! Flags of `tepui ensemble` and its subcommands.

use model::flags::FlagType::{Bool, Duration, Number, Path, Text};
use model::flags::{Flag, option, switch};

const DATA_DIR: Flag = Flag::new(
    "data_dir",
    Path,
    Some("/var/lib/tepui/ensemble"),
    "Directory of ZooKeeper's data. It contains secrets of the cluster.",
);
const CLIENT_PORT: Flag = Flag::new(
    "client_port",
    Number,
    Some("2181"),
    "Port for clients, of servers that are listed without one.",
);

/// Flags of `tepui ensemble`.
pub const FLAGS: &[Flag] = &[
    Flag::new(
        "servers",
        Text,
        Some("127.0.0.1"),
        "All servers of the ensemble, the same list on each of them: m1,m2,m3. A server can have ports of its own, as \
         host:client-port or host:quorum-port:election-port.",
    ),
    option(
        "id",
        Number,
        "Number of this server: its place in --servers, from 1. By default it is found by this host's names and addresses.",
    ),
    DATA_DIR,
    CLIENT_PORT,
    Flag::new(
        "quorum_port",
        Number,
        Some("2888"),
        "Port on which the leading server listens for the others.",
    ),
    Flag::new("election_port", Number, Some("3888"), "Port for the election of the leading server."),
    option(
        "client_address",
        Text,
        "IP address on which to listen for clients; 0.0.0.0 stands for all. The other servers must reach it, too. [default: \
         the address in --servers]",
    ),
    switch(
        "quorum_listen_on_all_ips",
        "Listen for the other servers on all addresses. Needed if this host doesn't have the address in --servers itself, \
         as behind NAT.",
    ),
    Flag::new("heap_size", Text, Some("512MB"), "Memory for the server's data; all of it is kept in memory."),
    Flag::new(
        "tick_time",
        Duration,
        Some("2secs"),
        "ZooKeeper's tickTime. Session timeouts are 2 to 20 times as long.",
    ),
    Flag::new("snapshots", Number, Some("5"), "Number of snapshots to keep in --data_dir, at least 3."),
    option(
        "zookeeper_settings",
        Text,
        "Further lines for zoo.cfg: name=value;name=value. For example 4lw.commands.whitelist=* or maxClientCnxns=0.",
    ),
    option("java_options", Text, "Further options of Java, separated by blanks."),
    option("java", Path, "Java's program. [default: the one of this host]"),
    option(
        "zookeeper",
        Path,
        "Directory of an unpacked release of ZooKeeper. [default: the one of this host]",
    ),
    Flag::new(
        "zookeeper_log_level",
        Text,
        Some("info"),
        "Lowest level of ZooKeeper's own messages in the log: info, warn or error.",
    ),
    option("backup_dir", Path, "Make a backup in this directory each day."),
    Flag::new("backups", Number, Some("7"), "Number of daily backups to keep."),
    Flag::new("http_on", Bool, Some("true"), "Serve the HTTP API."),
    Flag::new(
        "http_address",
        Text,
        Some("127.0.0.1"),
        "IP address of the HTTP API, which only shows states.",
    ),
    Flag::new("http_port", Number, Some("8181"), "Port of the HTTP API; 0 takes any free one."),
    option(
        "http_credentials",
        Text,
        "Require a login for the HTTP API: user:password, or the path of a file with logins, which may change.",
    ),
];

/// Flags of `tepui ensemble status`.
pub const STATUS_FLAGS: &[Flag] = &[
    option(
        "servers",
        Text,
        "Servers to query, as for `tepui ensemble`. [default: those of this host's --data_dir]",
    ),
    DATA_DIR,
    CLIENT_PORT,
];

/// Flags of `tepui ensemble backup`.
pub const BACKUP_FLAGS: &[Flag] = &[DATA_DIR];

/// Flags of `tepui ensemble restore`.
pub const RESTORE_FLAGS: &[Flag] =
    &[DATA_DIR, switch("force", "Replace the data that is there. The old data is kept beside it.")];

/// Flags of `tepui ensemble replace`.
pub const REPLACE_FLAGS: &[Flag] = &[
    DATA_DIR,
    option(
        "client_address",
        Text,
        "IP address on which the new server listens for clients; 0.0.0.0 stands for all. [default: the address of NEW]",
    ),
];

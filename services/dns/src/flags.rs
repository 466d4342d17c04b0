//! Flags of `tepui dns`. Each has the name of a key of Mesos-DNS' configuration file. Keys whose words run together
//! there have underscores here: `refreshSeconds` is `--refresh_seconds`.

use std::net::IpAddr;
use std::path::PathBuf;

use model::shared_flags as shared;
use security::tls::flags::TlsFlags;

model::flags! {
    /// Flags of `tepui dns`, besides those for its authentication at the master.
    pub struct Flags {
        /// Mesos-DNS configuration file (config.json). Flags override it, and unset values default as in
        /// Mesos-DNS: port 53 on all addresses.
        config: Option<PathBuf>,
        /// Master as host:port, or the ZooKeeper URL that the masters use: zk://host1:2181,…/path.
        master: String = "127.0.0.1:5050",
        /// All masters as host:port, separated by commas, for the names master0, master1 and so on. Without
        /// --master, the leader is found among them.
        masters: Option<String>,
        state_file: shared::StateFile,
        /// IP address to listen on.
        listener: IpAddr = "127.0.0.1",
        /// Port to listen on, for UDP and TCP; 0 picks a free one.
        port: u16 = "8053",
        /// Answer DNS queries.
        dns_on: bool = "true",
        /// IP address of the HTTP API, which shows the names of all tasks.
        http_listener: IpAddr = "127.0.0.1",
        /// Port of the HTTP API; 0 picks a free one.
        http_port: u16 = "8123",
        /// Serve the HTTP API.
        http_on: bool = "true",
        /// Require authentication for the HTTP API: user:password, or the path of a credentials file, which
        /// is reloaded when it changes.
        http_credentials: Option<String>,
        /// Let the HTTP API list all names.
        enumeration_on: bool = "true",
        /// Domain of all names.
        domain: String = "mesos",
        /// TTL of records in seconds.
        ttl: i32 = "60",
        /// Upstream DNS servers for other domains, as ip or ip:port, separated by commas. [default: this
        /// host's resolvers]
        resolvers: Option<String>,
        /// DNS servers for single domains: domain=ip,ip;domain=ip:port.
        zone_resolvers: Option<String>,
        /// Forward queries for other domains.
        external_on: bool = "true",
        /// Timeout for each upstream server in seconds.
        timeout: u64 = "5",
        /// Sources of a task's addresses, in order of preference: netinfo (container), host (agent), mesos
        /// and docker (labels of old agents).
        ip_sources: String = "netinfo,mesos,host",
        /// Limit labels to 24 characters, starting with a letter (RFC 952).
        enforce_rfc952: bool,
        /// Weight of SRV records.
        srv_record_default_weight: u16 = "1",
        /// Set the TC bit on truncated UDP responses, so that clients retry over TCP.
        set_truncate_bit: bool = "true",
        /// Set the RA (recursion available) bit on responses.
        recurse_on: bool = "true",
        /// Interval in seconds at which the schedulers' host names are resolved again. All other records are
        /// updated immediately.
        refresh_seconds: u64 = "60",
        /// Name of this server. [default: ns1 in --domain]
        soa_mname: Option<String>,
        /// Email address of the domain's administrator. [default: root@ns1 in --domain]
        soa_rname: Option<String>,
        /// REFRESH of the SOA record.
        soa_refresh: i32 = "60",
        /// RETRY of the SOA record.
        soa_retry: i32 = "600",
        /// EXPIRE of the SOA record.
        soa_expire: i32 = "86400",
        /// Negative caching TTL in seconds.
        soa_minttl: i32 = "60",
        tls: TlsFlags,
    }
}

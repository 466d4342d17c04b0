//! Flags of `tepui dns`. Each has the name of a key of Mesos-DNS' configuration file. Keys whose words run together
//! there have underscores here: `refreshSeconds` is `--refresh_seconds`.

use std::net::IpAddr;
use std::path::PathBuf;

use model::shared_flags as shared;
use security::tls::flags::TlsFlags;

model::flags! {
    /// Flags of `tepui dns`, besides those for its authentication at the master.
    pub struct Flags {
        /// Configuration of Mesos-DNS (config.json). Other flags win over what it says, and what neither says is as in
        /// Mesos-DNS: port 53 on all addresses.
        config: Option<PathBuf>,
        /// Master as host:port, or the ZooKeeper URL that the masters use: zk://host1:2181,…/path.
        master: String = "127.0.0.1:5050",
        /// All masters as host:port, separated by commas, for the names master0, master1 and so on. Without --master
        /// the leading one is looked for among them.
        masters: Option<String>,
        state_file: shared::StateFile,
        /// IP address to listen on.
        listener: IpAddr = "127.0.0.1",
        /// Port to listen on, UDP and TCP; 0 takes any.
        port: u16 = "8053",
        /// Answer DNS queries.
        dns_on: bool = "true",
        /// IP address of the HTTP API, which shows the names of all tasks.
        http_listener: IpAddr = "127.0.0.1",
        /// Port of the HTTP API; 0 takes any.
        http_port: u16 = "8123",
        /// Serve the HTTP API.
        http_on: bool = "true",
        /// Require a login for the HTTP API: user:password, or the path of a file with logins, which may change.
        http_credentials: Option<String>,
        /// Let the HTTP API list all names.
        enumeration_on: bool = "true",
        /// Domain of all names.
        domain: String = "mesos",
        /// Seconds for which clients may keep records.
        ttl: i32 = "60",
        /// DNS servers for names of other domains, as ip or ip:port, separated by commas. [default: those of this host]
        resolvers: Option<String>,
        /// DNS servers for single domains: domain=ip,ip;domain=ip:port.
        zone_resolvers: Option<String>,
        /// Answer for other domains at all.
        external_on: bool = "true",
        /// Seconds to wait for each of these servers.
        timeout: u64 = "5",
        /// Where the addresses of tasks come from; the first that has any counts: netinfo (container), host (agent),
        /// mesos and docker (labels of old agents).
        ip_sources: String = "netinfo,mesos,host",
        /// Cut names to 24 characters that begin with a letter.
        enforce_rfc952: bool,
        /// Weight of services (SRV records).
        srv_record_default_weight: u16 = "1",
        /// Tell clients when an answer by UDP is cut, so that they ask by TCP.
        set_truncate_bit: bool = "true",
        /// Tell clients that recursion is possible.
        recurse_on: bool = "true",
        /// Seconds after which the host names of schedulers are looked up again. All else follows at once.
        refresh_seconds: u64 = "60",
        /// Name of this server. [default: ns1 in --domain]
        soa_mname: Option<String>,
        /// Mail address of who is responsible for the domain. [default: root@ns1 in --domain]
        soa_rname: Option<String>,
        /// REFRESH of the SOA record.
        soa_refresh: i32 = "60",
        /// RETRY of the SOA record.
        soa_retry: i32 = "600",
        /// EXPIRE of the SOA record.
        soa_expire: i32 = "86400",
        /// Seconds for which clients may remember that there is no such name.
        soa_minttl: i32 = "60",
        tls: TlsFlags,
    }
}

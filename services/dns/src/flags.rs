//! Flags of `tepui dns`. Each has the name of a key of Mesos-DNS' configuration file. Keys whose words run together
//! there have underscores here: `refreshSeconds` is `--refresh_seconds`.

use model::flags::FlagType::{Bool, Number, Path, Text};
use model::flags::{Flag, option};

/// Flags of `tepui dns`, besides those of its connection to the master. None has a default here, so that a
/// configuration file can set the flags that the command line leaves out.
pub const FLAGS: &[Flag] = &[
    option(
        "config",
        Path,
        "Configuration of Mesos-DNS (config.json). Other flags win over what it says, and what neither says is as in \
         Mesos-DNS: port 53 on all addresses.",
    ),
    option(
        "master",
        Text,
        "Master as host:port, or the ZooKeeper URL that the masters use: zk://host1:2181,…/path. [default: 127.0.0.1:5050]",
    ),
    option(
        "masters",
        Text,
        "All masters as host:port, separated by commas, for the names master0, master1 and so on. Without --master the \
         leading one is looked for among them.",
    ),
    model::shared_flags::STATE_FILE,
    option("listener", Text, "IP address to listen on. [default: 127.0.0.1]"),
    option("port", Number, "Port to listen on, UDP and TCP; 0 takes any. [default: 8053]"),
    option("dns_on", Bool, "Answer DNS queries. [default: true]"),
    option(
        "http_listener",
        Text,
        "IP address of the HTTP API, which shows the names of all tasks. [default: 127.0.0.1]",
    ),
    option("http_port", Number, "Port of the HTTP API; 0 takes any. [default: 8123]"),
    option("http_on", Bool, "Serve the HTTP API. [default: true]"),
    option(
        "http_credentials",
        Text,
        "Require a login for the HTTP API: user:password, or the path of a file with logins, which may change.",
    ),
    option("enumeration_on", Bool, "Let the HTTP API list all names. [default: true]"),
    option("domain", Text, "Domain of all names. [default: mesos]"),
    option("ttl", Number, "Seconds for which clients may keep records. [default: 60]"),
    option(
        "resolvers",
        Text,
        "DNS servers for names of other domains, as ip or ip:port, separated by commas. [default: those of this host]",
    ),
    option("zone_resolvers", Text, "DNS servers for single domains: domain=ip,ip;domain=ip:port."),
    option("external_on", Bool, "Answer for other domains at all. [default: true]"),
    option("timeout", Number, "Seconds to wait for each of these servers. [default: 5]"),
    option(
        "ip_sources",
        Text,
        "Where the addresses of tasks come from; the first that has any counts: netinfo (container), host (agent), mesos \
         and docker (labels of old agents). [default: netinfo,mesos,host]",
    ),
    option("enforce_rfc952", Bool, "Cut names to 24 characters that begin with a letter. [default: false]"),
    option("srv_record_default_weight", Number, "Weight of services (SRV records). [default: 1]"),
    option(
        "set_truncate_bit",
        Bool,
        "Tell clients when an answer by UDP is cut, so that they ask by TCP. [default: true]",
    ),
    option("recurse_on", Bool, "Tell clients that recursion is possible. [default: true]"),
    option(
        "refresh_seconds",
        Number,
        "Seconds after which the host names of schedulers are looked up again. All else follows at once. [default: 60]",
    ),
    option("soa_mname", Text, "Name of this server. [default: ns1 in --domain]"),
    option(
        "soa_rname",
        Text,
        "Mail address of who is responsible for the domain. [default: root@ns1 in --domain]",
    ),
    option("soa_refresh", Number, "REFRESH of the SOA record. [default: 60]"),
    option("soa_retry", Number, "RETRY of the SOA record. [default: 600]"),
    option("soa_expire", Number, "EXPIRE of the SOA record. [default: 86400]"),
    option(
        "soa_minttl",
        Number,
        "Seconds for which clients may remember that there is no such name. [default: 60]",
    ),
];

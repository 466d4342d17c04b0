//! Flags of `tepui gateway`, besides those about TLS and the gateway's own login at the masters.

use model::flags::FlagType::{Duration, Number, Path, Text};
use model::flags::{Flag, option, switch};
use model::shared_flags::{CLUSTER, IP, MASTER, credentials};

use crate::ingress;

/// Flags for operators.
const OPERATORS: &[Flag] = &[
    MASTER,
    option(
        "marathon",
        Text,
        "Marathon behind /marathon/ and /service/marathon/, as host:port or http(s)://host:port. [default: the framework of \
         this name]",
    ),
    option(
        "chronos",
        Text,
        "Chronos behind /service/chronos/, as host:port or http(s)://host:port. [default: the framework of this name]",
    ),
    option("dns", Text, "HTTP API of the name server behind /mesos_dns/, such as 127.0.0.1:8123."),
    option("ensemble", Text, "HTTP API of a ZooKeeper server behind /exhibitor/, as host:port."),
    CLUSTER,
    model::shared_flags::STATE_FILE,
    IP,
    Flag::new("http_port", Number, Some("8000"), "Port for operators; 0 takes any free port."),
    option(
        "hostname",
        Text,
        "Host name by which browsers reach this gateway if it listens on localhost, such as behind another proxy.",
    ),
    credentials("credentials"),
    option(
        "jwt_secret_key",
        Path,
        "Accept the cluster's tokens as logins: the file with their key, as the master has it.",
    ),
    option(
        "token_key",
        Path,
        "File with the key of login tokens, made if it is missing. Gateways with the same file accept each other's tokens. \
         Without it tokens end with this process.",
    ),
    Flag::new("token_lifetime", Duration, Some("5days"), "Time after which users must log in again."),
    option(
        "trusted_services",
        Text,
        "Paths of the apps whose pages at /service/NAME/ run without a sandbox, such as /infra,/tools/ci; / includes \
         frameworks. Such a page can act with the rights of whoever opens it. [default: none]",
    ),
    option(
        "trusted_proxies",
        Text,
        "Networks of the load balancers in front of this gateway, such as 10.0.0.0/24,10.0.1.7. Their X-Forwarded-* and \
         Forwarded headers are accepted; those of other clients are removed. [default: none]",
    ),
    Flag::new(
        "response_timeout",
        Duration,
        Some("60secs"),
        "Timeout for an app to begin its response, up to 24days. An app's label TEPUI_RESPONSE_TIMEOUT replaces it.",
    ),
    option(
        "audit_log",
        Path,
        "File with a line of JSON for each sign-in, failed sign-in and sign-out. Default: none is written.",
    ),
    serving::audit::SIZE_FLAG,
    switch(
        "insecure",
        "Accept connections from other hosts without a login: anyone who can connect can run programs on the agents.",
    ),
];

/// Flags of `tepui gateway`.
pub const FLAGS: &[Flag] = &joined::<{ OPERATORS.len() + ingress::FLAGS.len() }>(OPERATORS, ingress::FLAGS);

const fn joined<const N: usize>(first: &[Flag], second: &[Flag]) -> [Flag; N] {
    let (mut all, mut at) = ([first[0]; N], 0);
    while at < N {
        all[at] = if at < first.len() { first[at] } else { second[at - first.len()] };
        at += 1;
    }
    all
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_flag_is_there_once() {
        let names: BTreeSet<&str> = FLAGS.iter().map(|flag| flag.name).collect();
        assert_eq!(names.len(), OPERATORS.len() + ingress::FLAGS.len());
        assert!(names.contains("token_key") && names.contains("ingress_http_port"));
    }
}

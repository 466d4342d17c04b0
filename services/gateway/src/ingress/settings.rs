//! Settings of the ingress ports, parsed from flags.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use model::flags::BadFlag;
use model::resources::Ranges;

use super::IngressFlags;
use super::acme::{AcmeSettings, DnsDomains, DnsHook, ExternalAccount};
use super::outcomes::AccessLogSettings;

/// Ingress ports, and their certificates.
#[derive(Clone, Debug, PartialEq)]
pub struct IngressSettings {
    pub(super) ip: IpAddr,
    /// Another address for HTTP and the ports of apps, at which containers reach a gateway on the loopback address.
    pub(crate) second_ip: Option<IpAddr>,
    /// Port for HTTP; 0 for any free one, none for no such port.
    pub(super) http_port: Option<u16>,
    pub(super) https_port: Option<u16>,
    /// Ports that apps may open.
    pub(super) tcp_ports: Ranges,
    /// Whether trusted proxies use the PROXY protocol.
    pub(super) has_proxy_protocol: bool,
    pub(super) drain_timeout: Duration,
    /// The part of an app's outage during which its requests wait.
    pub(super) wait: Duration,
    pub(super) access_log: Option<AccessLogSettings>,
    /// Apps of this group can be reached.
    pub(crate) group: String,
    /// Directory with certificates.
    pub(super) certificates: Option<PathBuf>,
    pub(super) acme: Option<AcmeSettings>,
    /// Key file of the CA for host names that have no other certificate.
    pub(crate) ca_key: Option<PathBuf>,
    pub(crate) cluster_store: Option<super::ClusterStore>,
    /// Host names of the operators' port that get certificates like those of apps.
    pub(crate) console_names: Vec<String>,
}

impl IngressSettings {
    pub(crate) fn disable_acme(&mut self) {
        self.acme = None;
    }

    /// Reads the flags; none if there is no ingress port.
    pub fn from_flags(
        flags: &IngressFlags,
        has_trusted_proxies: bool,
    ) -> Result<Option<IngressSettings>, BadFlag> {
        let settings = IngressSettings {
            ip: flags.ingress_address.get()?,
            second_ip: None,
            http_port: flags.ingress_http_port.get()?,
            https_port: flags.ingress_https_port.get()?,
            tcp_ports: tcp_ports(flags)?,
            has_proxy_protocol: flags.ingress_proxy_protocol.get()?,
            drain_timeout: flags.ingress_drain_timeout.get()?,
            wait: flags.ingress_wait.get()?,
            access_log: AccessLogSettings::from_flags(flags)?,
            group: flags.ingress_group.non_empty().trim().to_owned(),
            certificates: flags.certificates.path(),
            acme: acme(flags)?,
            ca_key: None,
            cluster_store: None,
            console_names: Vec::new(),
        };

        if settings.has_proxy_protocol && !has_trusted_proxies {
            let why = "needs --trusted_proxies, the networks of the load balancers";
            return Err(flags.ingress_proxy_protocol.invalid_value("true", why));
        }
        if settings.https_port.is_none() {
            let why = "certificates need --ingress_https_port, too";
            flags.certificates.refuse(why)?;
            flags.acme_directory.refuse(why)?;
        }

        let has_ports =
            settings.http_port.is_some() || settings.https_port.is_some() || !settings.tcp_ports.is_empty();
        Ok(has_ports.then_some(settings))
    }

    pub(super) fn has_port(&self, port: u16) -> bool {
        [self.http_port, self.https_port].contains(&Some(port))
            || self.tcp_ports.contains(&Ranges::one(port.into(), port.into()))
    }
}

fn tcp_ports(flags: &IngressFlags) -> Result<Ranges, BadFlag> {
    let text = flags.ingress_tcp_ports.text().unwrap_or_default();
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: u16 = first.trim().parse().ok()?;
        let last: u16 = last.trim().parse().ok()?;
        (0 < first && first <= last).then_some((first.into(), last.into()))
    };
    let ranges: Option<Vec<(u64, u64)>> = parts.map(range).collect();
    let why = "expected ports and ranges such as 6379,10000-10100";
    ranges.map(Ranges::from_pairs).ok_or_else(|| flags.ingress_tcp_ports.invalid(why))
}

fn acme(flags: &IngressFlags) -> Result<Option<AcmeSettings>, BadFlag> {
    let Some(directory) = flags.acme_directory.non_empty() else {
        let why = "needs --acme_directory, too";
        flags.acme_email.refuse(why)?;
        flags.acme_ca_file.refuse(why)?;
        flags.acme_eab_key_id.refuse(why)?;
        flags.acme_eab_key_file.refuse(why)?;
        flags.acme_dns_domains.refuse(why)?;
        flags.acme_dns_hook.refuse(why)?;
        return Ok(None);
    };

    if !directory.starts_with("https://") || directory.parse::<http::Uri>().is_err() {
        let why = "expected the URL of a directory, such as https://acme-v02.api.letsencrypt.org/directory";
        return Err(flags.acme_directory.invalid(why));
    }
    let email = flags.acme_email.non_empty();
    if email.is_some_and(|email| !email.contains('@') || email.contains(char::is_whitespace)) {
        return Err(flags.acme_email.invalid("expected a mail address such as ops@shop.example"));
    }

    Ok(Some(AcmeSettings {
        directory: directory.to_owned(),
        email: email.map(str::to_owned),
        dir: flags.acme_dir.non_empty().into(),
        ca_file: flags.acme_ca_file.path(),
        external_account: external_account(flags)?,
        dns_hook: dns_hook(flags)?,
    }))
}

/// Checks that this process can run `--acme_dns_hook`, if it is given. A gateway starts even if it can't.
pub fn check_dns_hook(flags: &IngressFlags) -> Result<(), BadFlag> {
    let Some(hook) = dns_hook(flags)? else { return Ok(()) };
    hook.check()
        .map(drop)
        .map_err(|error| flags.acme_dns_hook.invalid(format!("{error}; {}", DnsHook::REMEDY)))
}

fn dns_hook(flags: &IngressFlags) -> Result<Option<DnsHook>, BadFlag> {
    let Some(domains) = flags.acme_dns_domains.non_empty() else {
        flags.acme_dns_hook.refuse("needs --acme_dns_domains, too")?;
        return Ok(None);
    };
    let why =
        "expected domains such as shop.example,lab.example, without a *: each includes all names below it";
    let domains = DnsDomains::parse(domains).ok_or_else(|| flags.acme_dns_domains.invalid(why))?;
    let Some(program) = flags.acme_dns_hook.non_empty() else {
        return Err(flags.acme_dns_domains.invalid("needs --acme_dns_hook, too"));
    };
    Ok(Some(DnsHook { program: program.into(), domains }))
}

fn external_account(flags: &IngressFlags) -> Result<Option<ExternalAccount>, BadFlag> {
    match (flags.acme_eab_key_id.non_empty(), flags.acme_eab_key_file.non_empty()) {
        (None, None) => Ok(None),
        (Some(id), None) => Err(flags.acme_eab_key_id.invalid_value(id, "needs --acme_eab_key_file, too")),
        (None, Some(file)) => {
            Err(flags.acme_eab_key_file.invalid_value(file, "needs --acme_eab_key_id, too"))
        }
        (Some(id), Some(file)) => {
            let account = ExternalAccount { key_id: id.trim().to_owned(), key_file: file.into() };
            account.read_key().map_err(|error| flags.acme_eab_key_file.invalid_value(file, error))?;
            Ok(Some(account))
        }
    }
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Option<IngressSettings>, BadFlag> {
        let mut values = FlagValues::default();
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        IngressSettings::from_flags(&IngressFlags::from(&values), false)
    }

    #[test]
    fn flags_are_read() {
        assert_eq!(with(&[]), Ok(None));
        let settings = with(&[("ingress_http_port", "80")]).unwrap().unwrap();
        assert_eq!((settings.http_port, settings.https_port, settings.acme), (Some(80), None, None));
        assert_eq!(settings.group, "external");
        let settings = with(&[
            ("ingress_https_port", "0"),
            ("ingress_tcp_ports", "6379, 10000-10100"),
            ("certificates", "/etc/letsencrypt/live"),
            ("acme_directory", "https://127.0.0.1:14000/dir"),
            ("acme_email", "ops@shop.example"),
        ]);
        let settings = settings.unwrap().unwrap();
        assert_eq!(settings.tcp_ports.pairs(), [(6379, 6379), (10_000, 10_100)]);
        let acme = settings.acme.unwrap();
        assert_eq!((acme.email.as_deref(), acme.ca_file), (Some("ops@shop.example"), None));
        assert_eq!(acme.dir, PathBuf::from("/var/lib/tepui/acme"));
    }

    #[test]
    fn dns_hook_and_domains_need_each_other() {
        let refused_flag = |domains, hook| {
            let flags = [
                ("ingress_https_port", "0"),
                ("acme_directory", "https://127.0.0.1:14000/dir"),
                ("acme_dns_domains", domains),
                ("acme_dns_hook", hook),
            ];
            with(&flags).unwrap_err().flag
        };
        assert_eq!(refused_flag("shop.example", ""), "acme_dns_domains");
        assert_eq!(refused_flag("*.shop.example", "/bin/true"), "acme_dns_domains");
        assert_eq!(refused_flag("", "/bin/true"), "acme_dns_hook");
    }

    #[test]
    fn missing_dns_hook_fails_its_check_but_not_the_start() {
        let mut values = model::flags::FlagValues::default();
        values.set("ingress_https_port", "0");
        values.set("acme_directory", "https://127.0.0.1:14000/dir");
        check_dns_hook(&IngressFlags::from(&values)).unwrap();
        values.set("acme_dns_domains", "shop.example");
        values.set("acme_dns_hook", "/missing/hook");
        let flags = IngressFlags::from(&values);
        assert!(acme(&flags).unwrap().unwrap().dns_hook.is_some());
        assert_eq!(check_dns_hook(&flags).unwrap_err().flag, "acme_dns_hook");
    }

    #[test]
    fn errors_name_the_flag() {
        for (name, value) in [
            ("ingress_address", "shop.example"),
            ("ingress_http_port", "http"),
            ("ingress_tcp_ports", "7-6"),
            ("ingress_tcp_ports", "0"),
            ("ingress_access_log_max_size", "1KB"),
            ("ingress_proxy_protocol", "true"),
            ("certificates", "/x"),
            ("acme_directory", "http://shop.example/dir"),
            ("acme_directory", "https://shop.example/dir"),
            ("acme_email", "ops@shop.example"),
        ] {
            let mut flags = vec![("ingress_http_port", "80")];
            flags.push((name, value));
            assert_eq!(with(&flags).unwrap_err().flag, name, "{value}");
        }
    }
}

//! Settings of the ingress ports, parsed from flags.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use model::flags::{BadFlag, FlagValues, invalid_flag};
use model::resources::Ranges;
use serving::address::ip_flag;

use super::acme::{AcmeSettings, ExternalAccount};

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
    /// Apps of this group can be reached.
    pub(super) group: String,
    /// Directory with certificates.
    pub(super) certificates: Option<PathBuf>,
    pub(super) acme: Option<AcmeSettings>,
}

impl IngressSettings {
    /// Reads [`FLAGS`](super::FLAGS); none if there is no ingress port.
    pub fn from_flags(values: &FlagValues) -> Result<Option<IngressSettings>, BadFlag> {
        let path = |name: &str| values.non_empty(name).map(PathBuf::from);
        let settings = IngressSettings {
            ip: ip_flag(values, "ingress_address")?,
            second_ip: None,
            http_port: values.number("ingress_http_port")?,
            https_port: values.number("ingress_https_port")?,
            tcp_ports: tcp_ports(values)?,
            has_proxy_protocol: values.bool("ingress_proxy_protocol")?,
            drain_timeout: values.duration_or("ingress_drain_timeout", 30)?,
            group: values.non_empty("ingress_group").unwrap_or("external").trim().to_owned(),
            certificates: path("certificates"),
            acme: acme(values)?,
        };
        if settings.has_proxy_protocol && values.non_empty("trusted_proxies").is_none() {
            let why = "needs --trusted_proxies, the networks of the load balancers";
            return Err(invalid_flag("ingress_proxy_protocol", "true", why));
        }
        if settings.https_port.is_none() {
            for name in ["certificates", "acme_directory"] {
                if let Some(value) = values.non_empty(name) {
                    return Err(invalid_flag(name, value, "certificates need --ingress_https_port, too"));
                }
            }
        }
        let has_ports =
            settings.http_port.is_some() || settings.https_port.is_some() || !settings.tcp_ports.is_empty();
        Ok(has_ports.then_some(settings))
    }
}

fn tcp_ports(values: &FlagValues) -> Result<Ranges, BadFlag> {
    let text = values.text("ingress_tcp_ports").unwrap_or_default();
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (u16, u16) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        (0 < first && first <= last).then_some((first.into(), last.into()))
    };
    let ranges: Option<Vec<(u64, u64)>> = parts.map(range).collect();
    let why = "expected ports and ranges such as 6379,10000-10100";
    ranges.map(Ranges::from_pairs).ok_or_else(|| invalid_flag("ingress_tcp_ports", text, why))
}

fn acme(values: &FlagValues) -> Result<Option<AcmeSettings>, BadFlag> {
    let Some(directory) = values.non_empty("acme_directory") else {
        for name in ["acme_email", "acme_ca_file", "acme_eab_key_id", "acme_eab_key_file"] {
            if let Some(value) = values.non_empty(name) {
                return Err(invalid_flag(name, value, "needs --acme_directory, too"));
            }
        }
        return Ok(None);
    };
    if !directory.starts_with("https://") || directory.parse::<http::Uri>().is_err() {
        let why = "expected the URL of a directory, such as https://acme-v02.api.letsencrypt.org/directory";
        return Err(invalid_flag("acme_directory", directory, why));
    }
    let email = values.non_empty("acme_email");
    if let Some(email) = email.filter(|email| !email.contains('@') || email.contains(char::is_whitespace)) {
        return Err(invalid_flag("acme_email", email, "expected a mail address such as ops@shop.example"));
    }
    let path = |name: &str| values.non_empty(name).map(PathBuf::from);
    Ok(Some(AcmeSettings {
        directory: directory.to_owned(),
        email: email.map(str::to_owned),
        dir: path("acme_dir").unwrap_or_else(|| PathBuf::from("/var/lib/tepui/acme")),
        ca_file: path("acme_ca_file"),
        external_account: external_account(values)?,
    }))
}

fn external_account(values: &FlagValues) -> Result<Option<ExternalAccount>, BadFlag> {
    match (values.non_empty("acme_eab_key_id"), values.non_empty("acme_eab_key_file")) {
        (None, None) => Ok(None),
        (Some(id), None) => Err(invalid_flag("acme_eab_key_id", id, "needs --acme_eab_key_file, too")),
        (None, Some(file)) => Err(invalid_flag("acme_eab_key_file", file, "needs --acme_eab_key_id, too")),
        (Some(id), Some(file)) => {
            let account = ExternalAccount { key_id: id.trim().to_owned(), key_file: file.into() };
            account
                .read_key()
                .map_err(|error| invalid_flag("acme_eab_key_file", file, &error.to_string()))?;
            Ok(Some(account))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Option<IngressSettings>, BadFlag> {
        let mut values = FlagValues::defaults(super::super::FLAGS);
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        IngressSettings::from_flags(&values)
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
    fn refusals_name_the_flag() {
        for (name, value) in [
            ("ingress_address", "shop.example"),
            ("ingress_http_port", "http"),
            ("ingress_tcp_ports", "7-6"),
            ("ingress_tcp_ports", "0"),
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

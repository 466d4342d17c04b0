//! Chooses the host name of an agent without `--hostname`.
//!
//! tepui's own choice is the machine's name, if that resolves to the agent's address. Mesos takes the name that the
//! address resolves to, which usually includes the domain. Constraints and `$HOST` depend on it, so a new agent on a
//! Mesos configuration does the same. A registered agent keeps the name that it got by either rule.

use std::net::{IpAddr, ToSocketAddrs as _};

use model::flags::BadFlag;
use serving::address;

use crate::config::Config;
use crate::flags::Flags;

/// The inputs of Mesos' choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MesosNaming {
    /// Whether the agent runs on a Mesos configuration.
    is_preferred: bool,
    /// The address in the flags, unless they leave it open.
    ip: Option<IpAddr>,
    has_lookup: bool,
}

impl MesosNaming {
    /// Reads the address flags, ignoring the default of `--ip`. `is_preferred` is set on a Mesos configuration.
    pub fn from_flags(flags: &Flags, is_preferred: bool) -> Result<MesosNaming, BadFlag> {
        let listen_ip = if flags.ip.is_given() { Some(flags.ip.get()?) } else { None };
        let ip = flags.advertise_ip.get()?.or(listen_ip).filter(|ip| !ip.is_unspecified());
        Ok(MesosNaming { is_preferred, ip, has_lookup: flags.hostname_lookup.get()? })
    }

    /// The name that Mesos would choose. None if Mesos would fail to start, or would only find the loopback address of
    /// a host that has others. Blocks.
    pub fn look_up(self) -> Option<String> {
        let ip = self.ip.or_else(address_of_machine)?;
        let name = if self.has_lookup { runtime::reverse_lookup(ip)? } else { ip.to_string() };
        (self.ip.is_some() || !is_loopback(&name)).then_some(name)
    }
}

/// Mesos: without an address in the flags, the first IPv4 address of the machine's name.
fn address_of_machine() -> Option<IpAddr> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    // The resolver needs a port, whose value doesn't matter.
    (name.trim(), 0).to_socket_addrs().ok()?.map(|address| address.ip()).find(IpAddr::is_ipv4)
}

fn is_loopback(name: &str) -> bool {
    name.split('.').next() == Some("localhost") || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Chooses the agent's host name; `--hostname` always wins. `registered` is the name in its checkpoint.
pub(crate) async fn choose(config: &Config, registered: Option<&str>) -> String {
    let ip = config.endpoint().ip();
    let default_name = match (&config.listen.hostname, config.host_ip) {
        (Some(name), _) => return name.clone(),
        (None, Some(ip)) => return ip.to_string(),
        (None, None) if config.listen.hostname_lookup => {
            address::name_of(ip).await.unwrap_or_else(|| ip.to_string())
        }
        (None, None) => ip.to_string(),
    };
    let naming = config.mesos_naming;
    let registered = registered.map(str::to_owned);
    let fallback = default_name.clone();
    let decide_name = move || decide(default_name, registered, ip, naming.is_preferred, || naming.look_up());
    background::spawn_blocking(decide_name).await.unwrap_or(fallback)
}

/// Decides between tepui's default name, the registered name and that of Mesos, which is only looked up if it matters.
fn decide(
    default_name: String,
    registered: Option<String>,
    ip: IpAddr,
    prefers_mesos: bool,
    look_up_mesos_name: impl FnOnce() -> Option<String>,
) -> String {
    let Some(registered) = registered else {
        return if prefers_mesos { look_up_mesos_name().unwrap_or(default_name) } else { default_name };
    };

    // A registered name is outdated if it merely stood for an address that the agent no longer has.
    let is_outdated = match registered.parse::<IpAddr>() {
        Ok(former_ip) => former_ip != ip,
        Err(_) => is_loopback(&registered) && !ip.is_loopback(),
    };

    // On a Mesos configuration the name also survives a DNS outage.
    let keeps_without_lookup = prefers_mesos && !is_outdated;
    if registered == default_name
        || keeps_without_lookup
        || look_up_mesos_name().as_ref() == Some(&registered)
    {
        return registered;
    }
    default_name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_agents_on_a_mesos_configuration_take_its_name_and_registered_ones_keep_theirs() {
        const FULL: Option<&str> = Some("a1.example.com");
        for (registered, prefers_mesos, mesos_name, expected) in [
            (None, true, FULL, "a1.example.com"),
            (None, true, None, "a1"),
            (None, false, FULL, "a1"),
            // Registered by an earlier release.
            (Some("a1"), true, FULL, "a1"),
            (Some("10.0.0.11"), true, FULL, "10.0.0.11"),
            (FULL, true, None, "a1.example.com"),
            // The configuration was converted.
            (FULL, false, FULL, "a1.example.com"),
            // The host has a new name or address, which the agent's logic accepts or refuses.
            (Some("a0"), false, FULL, "a1"),
            (Some("10.0.0.9"), true, FULL, "a1"),
            (Some("localhost"), true, FULL, "a1"),
        ] {
            let ip = IpAddr::from([10, 0, 0, 11]);
            let look_up = || mesos_name.map(str::to_owned);
            let name = decide("a1".to_owned(), registered.map(str::to_owned), ip, prefers_mesos, look_up);
            assert_eq!(name, expected, "{registered:?} {prefers_mesos} {mesos_name:?}");
        }
    }

    #[test]
    fn without_a_lookup_the_name_is_the_advertised_address() {
        let mut flags = Flags::default();
        flags.ip.set("10.0.0.1");
        flags.advertise_ip.set("10.0.0.2");
        flags.hostname_lookup.set(false);
        assert_eq!(MesosNaming::from_flags(&flags, true).unwrap().look_up().as_deref(), Some("10.0.0.2"));
    }
}

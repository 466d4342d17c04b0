//! IP forwarding between the host's interfaces, which containers need to reach other hosts. It is enabled for single
//! interfaces only, and [`separate`] prevents the host from routing between them.
use std::fs;
use std::io;
use std::path::Path;

use rustix::io::Errno;

use crate::kernel::links::DEVICES;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, INET, Transaction, Verdict};
use crate::nat;

const IPV4: &str = "/proc/sys/net/ipv4";
const IPV6: &str = "/proc/sys/net/ipv6/conf";

/// Value that tepui writes to `forwarding` of an interface. Any number but 0 enables it; others write 1, so 2 marks the
/// interfaces that tepui has changed.
const OURS: &str = "2";

/// External interfaces on which forwarding is enabled only for containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Forwarding {
    ipv4: Vec<String>,
    ipv6: Vec<String>,
    /// External interfaces on which an operator has enabled IPv4 forwarding.
    enabled_by_operator: Vec<String>,
    /// Containers can have IPv6.
    pub(super) has_ipv6: bool,
}

impl Forwarding {
    /// Determines the forwarding that containers need on this host.
    pub(super) fn needed() -> io::Result<Self> {
        let (ipv6, has_ipv6) = ipv6();
        let (ipv4, enabled_by_operator) = ipv4()?;
        Ok(Self { ipv4, ipv6, enabled_by_operator, has_ipv6 })
    }

    /// Enables forwarding on these external interfaces and on the containers' interfaces, wherever it is off.
    pub(super) fn turn_on(&self) -> io::Result<()> {
        for device in &self.ipv4 {
            change(&forwarding(device), "0", OURS)?;
        }
        for device in &self.ipv6 {
            change(&force_forwarding(device), "0", "1")?;
        }
        // Disabling forwarding for the whole host also disables it for the containers' interfaces.
        for device in names()?.iter().filter(|name| name.starts_with(DEVICES)) {
            change(&forwarding(device), "0", "1")?;
        }
        Ok(())
    }
}

/// Prevents the host from forwarding packets between external interfaces, where forwarding is enabled only for
/// containers. Tables of earlier versions lack these chains.
pub(super) fn separate(filter: &Netlink, table: &str, outside: &Forwarding) -> Result<(), Errno> {
    let mut transaction = Transaction::new(INET, table);
    // Replaces the rules of earlier versions, which `nft -f` rejects.
    nat::masquerade(&mut transaction);

    transaction.base_chain("outside", "filter", Hook::Forward, 0);
    transaction.flush("outside");
    // A packet that arrives on one of `devices` jumps to `chain`, which drops it if it also leaves through one.
    for (family, chain, devices) in
        [(nftables::IPV4, "onward4", &outside.ipv4), (nftables::IPV6, "onward6", &outside.ipv6)]
    {
        transaction.chain(chain);
        transaction.flush(chain);
        for device in devices {
            // With br_netfilter, packets between the ports of a bridge pass here, too.
            if Path::new("/sys/class/net").join(device).join("bridge").exists() {
                transaction.rule("outside", |rule| {
                    rule.family(family).received_by(device).sent_by(device).end(Verdict::Accept);
                });
            }
            transaction
                .rule("outside", |rule| rule.family(family).received_by(device).end(Verdict::Jump(chain)));
            transaction.rule(chain, |rule| rule.sent_by(device).end(Verdict::Drop));
        }
    }

    for device in &outside.enabled_by_operator {
        transaction.rule("onward4", |rule| rule.sent_by(device).end(Verdict::Drop));
    }
    transaction.commit(filter)
}

/// Gives a new interface the forwarding of another one, without waiting for the agent's next repair.
pub(crate) fn copy_setting(from: &str, to: &str) -> io::Result<()> {
    if read(&forwarding(from))? == "0" { Ok(()) } else { change(&forwarding(to), "0", OURS) }
}

/// Disables forwarding on all interfaces where it was enabled only for containers.
pub(crate) fn turn_off() -> io::Result<()> {
    names()?.iter().try_for_each(|device| change(&forwarding(device), OURS, "0"))?;
    ipv6().0.iter().try_for_each(|device| change(&force_forwarding(device), "1", "0"))
}

/// Path of an interface's sysctl for IPv4 forwarding.
fn forwarding(device: &str) -> String {
    format!("{IPV4}/conf/{device}/forwarding")
}

/// Path of an interface's sysctl for IPv6 forwarding.
fn force_forwarding(device: &str) -> String {
    format!("{IPV6}/{device}/force_forwarding")
}

/// External interfaces that need forwarding for containers, and those on which an operator has enabled it. Both lists
/// are empty if the host forwards IPv4 anyway.
fn ipv4() -> io::Result<(Vec<String>, Vec<String>)> {
    if read(&format!("{IPV4}/ip_forward"))? != "0" {
        return Ok((Vec::new(), Vec::new()));
    }
    let mut devices = names()?;
    devices.retain(|name| !["all", "default", "lo"].contains(&name.as_str()) && !name.starts_with(DEVICES));
    let is_ours =
        |name: &String| read(&forwarding(name)).is_ok_and(|value| ["0", OURS].contains(&value.as_str()));
    Ok(devices.into_iter().partition(is_ours))
}

/// Names of all interfaces, sorted, with `all` and `default`.
pub(crate) fn names() -> io::Result<Vec<String>> {
    let path = format!("{IPV4}/conf");
    let entries = fs::read_dir(&path).map_err(|error| named(&path, &error))?;
    let mut names: Vec<String> =
        entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    Ok(names)
}

/// Returns the interfaces that need IPv6 forwarding, and whether containers can have IPv6. That is so if the host has
/// IPv6, and forwarding is enabled already or can be enabled for single interfaces (Linux 6.17). It is never enabled
/// for all interfaces here: the host would then ignore router advertisements, and might lose its own route.
fn ipv6() -> (Vec<String>, bool) {
    let devices = ipv6_devices();
    if read(&format!("{IPV6}/all/forwarding")).is_ok_and(|on| on != "0") {
        return (Vec::new(), !devices.is_empty());
    }
    let can_force_forwarding = |device: &String| fs::exists(force_forwarding(device)).unwrap_or(false);
    if !devices.is_empty() && devices.iter().all(can_force_forwarding) {
        (devices, true)
    } else {
        (Vec::new(), false)
    }
}

fn read(path: &str) -> io::Result<String> {
    fs::read_to_string(path).map(|text| text.trim().to_owned()).map_err(|error| named(path, &error))
}

/// Sets a sysctl to `to` if it is `from`. Ignores interfaces that have been removed meanwhile.
fn change(path: &str, from: &str, to: &str) -> io::Result<()> {
    match read(path) {
        Ok(value) if value == from => fs::write(path, to).map_err(|error| named(path, &error)),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Prefixes an error with the path.
fn named(path: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path}: {error}"))
}

/// The host's interfaces by which others can reach it over IPv6.
pub(crate) fn ipv6_devices() -> Vec<String> {
    devices_with_ipv6(&fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default())
}

/// External interfaces with an address that is valid beyond their link. Lines of `if_inet6` hold address, index, prefix
/// length, scope, flags and name.
fn devices_with_ipv6(table: &str) -> Vec<String> {
    let device = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // Scope `00` is global.
        let [_, _, _, "00", _, name] = fields[..] else { return None };
        (name != "lo" && !name.starts_with(DEVICES)).then(|| name.to_owned())
    };
    let mut devices: Vec<String> = table.lines().filter_map(device).collect();
    devices.sort();
    devices.dedup();
    devices
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn interfaces_with_forwarding_already_enabled_are_detected() {
        on_another_host(|| {
            let made = std::process::Command::new("ip")
                .args(["link", "add", "own", "type", "veth", "peer", "name", "routed"])
                .status()
                .unwrap();
            assert!(made.success());
            fs::write(format!("{IPV4}/ip_forward"), "0").unwrap();
            fs::write(forwarding("routed"), "1").unwrap();
            let needed = Forwarding::needed().unwrap();
            assert!(needed.ipv4.contains(&"own".to_owned()), "{needed:?}");
            assert_eq!(needed.enabled_by_operator, ["routed"]);
        });
    }

    #[test]
    fn external_interfaces_are_identified_by_global_addresses() {
        let table = "\
fd000000000000000000000000000002 04 40 00 82     eth0
00000000000000000000000000000001 01 80 10 80       lo
fe8000000000000000fc00fffe000001 04 40 20 80     eth0
fd746570756900000000000000ad70001 07 80 00 82 tepui0ad70002
fe80000000000000004200fffe000001 05 40 20 80  docker0
";
        assert_eq!(devices_with_ipv6(table), ["eth0"]);
        assert!(devices_with_ipv6("").is_empty());
    }
}

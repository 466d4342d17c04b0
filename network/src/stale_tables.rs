//! Removes tables that belong to no agent. A host that saves its ruleset loads them again at boot, where they would
//! redirect ports and VIPs to containers that are gone. Routes aren't saved with them, so a table without its route is
//! stale.
use std::net::Ipv4Addr;

use rustix::io::Errno;

use crate::bridge::host::ISOLATION;
use crate::dns::redirect;
use crate::error::{Error, lacks_nftables};
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, INET, IPV4};
use crate::kernel::routes;
use crate::nat;
use crate::vip::table as vip;

/// Removes stale tables, except the agent's own `vip_table`, which serves until the master has sent the addresses.
/// Another agent that is just creating its table restores it.
pub(crate) fn remove_stale_tables(vip_table: &str) -> Result<(), Error> {
    match remove(vip_table) {
        Err(errno) if errno == Errno::PERM || lacks_nftables(errno) => Ok(()),
        removed => removed.map_err(Error::of("remove a stale nftables table")),
    }
}

fn remove(vip_table: &str) -> Result<(), Errno> {
    let filter = Netlink::netfilter()?;
    // List the tables before the routes: an agent reserves its range before it creates its table.
    let port_tables = nftables::tables(&filter, INET)?;
    let vip_tables = nftables::tables(&filter, IPV4)?;
    let routes = routes::all(&Netlink::route()?)?;
    for name in port_tables {
        // A table is named after its agent's range, or after the address of its DNS forwarder.
        let address = name.trim_end_matches(ISOLATION).strip_prefix(nat::TABLES);
        let Some(first) = address.and_then(|address| address.parse::<Ipv4Addr>().ok()) else { continue };
        let mut ranges = routes.iter().filter_map(routes::Route::reserved);
        if !ranges.any(|range| range.network() == first || redirect::table(range.first()) == name) {
            nftables::delete_table(&filter, INET, &name)?;
        }
    }
    if routes.iter().any(routes::Route::is_for_vips) {
        return Ok(());
    }
    let mut stale = vip_tables.iter().filter(|name| name.starts_with(vip::TABLES) && **name != vip_table);
    stale.try_for_each(|name| nftables::delete_table(&filter, IPV4, name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;

    use super::*;
    use crate::bridge::{VethNetwork, host::HostNetwork};
    use crate::ports::{PortMapping, Protocol, TransportAddress};
    use crate::testing::on_another_host;
    use crate::vip::table::{Instances, VipChanges, VipTable};

    fn nft(script: &str) -> String {
        let done = Command::new("nft").arg(script).output().unwrap();
        assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }

    /// Sets a VIP with this backend for each protocol, and one without any.
    fn set_backend(vips: &mut VipTable, backend: &str) {
        let service =
            |protocol, port| TransportAddress { address: Ipv4Addr::new(11, 0, 0, 1), protocol, port };
        let used = Instances { backends: [backend.parse().unwrap()].into(), ..Default::default() };
        let services = [
            (service(Protocol::Tcp, 80), Some(used.clone())),
            (service(Protocol::Udp, 80), Some(used)),
            (service(Protocol::Tcp, 81), Some(Instances::default())),
        ];
        let range = "11.0.0.0/8".parse().ok();
        vips.apply(VipChanges { range, is_complete: true, services: services.into() });
        vips.maintain(&[]).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn a_saved_ruleset_loads_and_its_stale_tables_are_replaced() {
        testkit::require_programs(&["nft"]);
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = format!("flush ruleset; include \"{}\"", file.path().display());
        on_another_host(|| {
            nft(
                "add table ip filter; add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }",
            );
            let mut host = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
            let port = PortMapping { protocol: Protocol::Tcp, host_port: 31_000, container_port: 80 };
            let container = VethNetwork { ipv6: true, ..host.veth(None, |_| false, vec![port]).unwrap() };
            host.restrict_vxlan(4789, BTreeSet::from([Ipv4Addr::new(192, 0, 2, 7)])).unwrap();
            host.maintain([container.published()]).unwrap();
            let mut vips = VipTable::new("before", None);
            set_backend(&mut vips, "192.0.2.8:8000");
            let saved = nft("list ruleset");
            std::fs::write(file.path(), &saved).unwrap();
            remove_stale_tables(&VipTable::new("other", None).name).unwrap();
            assert_eq!(nft("list ruleset"), saved, "the tables are in use");

            // The operator reloads the firewall after the container has ended and the backend has changed.
            set_backend(&mut vips, "192.0.2.9:8000");
            nft(&load);
            assert!(nft("list ruleset").contains("31000"));
            host.maintain([]).unwrap();
            vips.maintain(&[]).unwrap();
            let listed = nft("list ruleset");
            assert!(!listed.contains("31000") && !listed.contains("192.0.2.8"), "{listed}");
        });
        // The host after a reboot.
        on_another_host(|| {
            nft(&load);
            remove_stale_tables(&VipTable::new("after", None).name).unwrap();
            assert_eq!(nft("list tables"), "table ip filter\n");
        });
    }
}

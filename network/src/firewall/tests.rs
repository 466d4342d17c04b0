//! Tests against rules that nft and iptables have written.

use super::*;
use crate::dns::redirect::listener;
use crate::testing::{on_another_host, shell};

const NFTABLES: &str =
    "nft 'add table inet mine; add chain inet mine in { type filter hook input priority 0; policy drop; }
    add rule inet mine in iif lo accept; add rule inet mine in ct state established,related accept'";
const IPTABLES: &str = "iptables-nft -P INPUT DROP; iptables-nft -A INPUT -i lo -j ACCEPT
    iptables-nft -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT";

#[test]
#[ignore = "needs root"]
fn blocked_ports_are_found_until_the_advised_command_has_run() {
    testkit::require_programs(&["nft", "iptables-nft"]);
    let nft = |rule: &str| format!("{NFTABLES}; nft 'add rule inet mine in {rule}'");
    let iptables = |rule: &str| format!("{IPTABLES}; iptables-nft -A INPUT {rule}");
    on_another_host(|| {
        let blocked = || blocked_ports(None, &[NeededPorts::vxlan(4789, Some([192, 0, 2, 7].into()))]);
        for (rules, is_open) in [
            (nft("udp dport { 53, 4000-5000 } accept"), true),
            (nft("udp dport { 53, 4000-4788 } accept"), false),
            (nft("udp dport vmap { 53 : drop, 4789 : accept }"), true),
            (nft("udp dport vmap { 53 : accept, 4789 : drop }"), false),
            (nft("tcp dport 4789 accept"), false),
            (nft("ip saddr 192.0.2.0/29 accept"), true),
            (nft("ip saddr 192.0.2.8/29 udp dport 4789 accept"), false),
            (iptables("-s 192.0.2.0/24 -p udp -m multiport --dports 53,4700:4800 -j ACCEPT"), true),
            (iptables("-p udp -m multiport --dports 1:53,4800 -j ACCEPT"), false),
            (iptables("-p udp --sport 67 --dport 68 -j ACCEPT"), false),
            (nft("ip saddr 192.0.2.8 ip daddr 192.0.2.1 accept"), false),
            (iptables("-p udp ! --dport 4789 -j ACCEPT"), false),
            ("ip6tables-nft -P INPUT DROP".to_owned(), true),
        ] {
            shell(&format!("nft flush ruleset; {rules}"));
            assert_eq!(blocked().is_empty(), is_open, "{rules}");
            for obstacle in blocked() {
                shell(&obstacle.remedy().split('`').nth(1).unwrap().replace("iptables", "iptables-nft"));
            }
            assert_eq!(blocked(), [], "{rules}");
        }
        shell(&nft("ip saddr 192.0.2.0/24 accept"));
        assert_eq!(
            closed_ports(None, &[NeededPorts::vxlan(4789, None)]).len(),
            1,
            "only some clients are allowed"
        );
    });
}

#[test]
#[ignore = "needs root"]
fn exceptions_follow_the_operators_rules_and_are_removed() {
    testkit::require_programs(&["nft", "iptables-nft"]);
    on_another_host(|| {
        let filter = Netlink::netfilter().unwrap();
        shell(&format!(
            "{NFTABLES}; {IPTABLES}; iptables-nft -N last; iptables-nft -A last -j DROP
            iptables-nft -A FORWARD -s 192.0.2.7 -j DROP; iptables-nft -A FORWARD -j last"
        ));
        let before = shell("nft list ruleset");
        // Earlier versions put them first.
        shell("iptables-nft -I FORWARD -o tepui+ -j ACCEPT; iptables-nft -I FORWARD -i tepui+ -j ACCEPT");
        let admit = || {
            admit_containers(&filter).unwrap();
            admit_dns(&filter, listener([10, 215, 0, 1].into())).unwrap();
            shell("nft --handle list ruleset")
        };
        let first = admit();
        assert_eq!(first.matches("127.215.0.0/16").count(), 2, "{first}");
        assert_eq!(admit(), first);
        let forward = shell("iptables-nft -S FORWARD").replace("\n-A FORWARD", ",");
        let expected = "-s 192.0.2.7/32 -j DROP, -i tepui+ -j ACCEPT, -o tepui+ -j ACCEPT, -j last\n";
        assert!(forward.ends_with(expected), "{forward}");
        crate::clean_host().unwrap();
        assert_eq!(shell("nft list ruleset"), before);
    });
}

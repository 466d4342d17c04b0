//! The built-in seccomp policy: which system calls a container may make. An operator's own is a [`Profile`].
//!
//! There are three verdicts. Calls that the tables of [`calls`] allow are executed. Calls that they deny (ways out of
//! the container, and parts of the kernel that no container needs) return EPERM, so that a program reports "not
//! permitted". All others, mostly calls newer than these tables, return ENOSYS, so that a C library falls back to an
//! older call (clone3(2) is among them on purpose: its flags lie in memory, where a filter can't see them).
//!
//! A condition compares all 64 bits of an argument, and only names the values that are allowed. The kernel uses 32 bits
//! of most, so a rule that denies `socket(38)` would let `socket(0x1_0000_0026)` pass.
//!
//! [`Filter`] builds and loads the program within a millisecond; libseccomp would take some 15 ms at every start.

use std::collections::{BTreeMap, BTreeSet};

use crate::spec::Capability;

mod architectures;
mod calls;
mod filter;
mod profile;
mod rules;
#[cfg(test)]
mod tests;

pub use filter::Filter;
pub use profile::{Profile, ProfileError};
use rules::Decision;

/// The flags of clone(2) that create a namespace: cgroup, mnt, uts, ipc, user, pid, net. (A new time namespace can only
/// be requested by clone3 and unshare.)
const NEW_NAMESPACES: [u32; 7] =
    [0x0200_0000, 0x0002_0000, 0x0400_0000, 0x0800_0000, 0x1000_0000, 0x2000_0000, 0x4000_0000];

/// Allowed socket families: unix, IPv4, IPv6, netlink. Not alg (38, CVE-2026-31431), vsock (40: the hypervisor), nor
/// the many for which a kernel loads a module on demand.
const FAMILIES: [u32; 4] = [1, 2, 10, 16];
/// Raw packets; the kernel checks the capability as well.
const PACKET_FAMILY: u32 = 17;
const UNIX_FAMILY: u32 = 1;

/// Allowed execution domains: Linux, 32-bit Linux, both with the old version number, and the query for the current one.
const PERSONALITIES: [u32; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// Verdict on a system call.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SyscallAction {
    Allow,
    /// EPERM.
    Deny,
    /// Allowed if the first argument is one of these, otherwise EPERM.
    AllowValues(Vec<u32>),
    /// The same with ENOSYS for other values.
    AllowKnownValues(Vec<u32>),
    /// Allowed if the lower half of the first argument has none of these bits, otherwise EPERM.
    DenyBits(u32),
    /// What the rules of a profile say.
    Custom(Decision),
}

/// The policy for a container with these bounding capabilities: a verdict by name; missing calls return ENOSYS.
fn verdicts(bounding: &BTreeSet<Capability>) -> BTreeMap<&'static str, SyscallAction> {
    let held: BTreeSet<String> = bounding.iter().map(ToString::to_string).collect();
    let mut by_name = BTreeMap::new();
    let mut set = |names: &[&'static str], verdict: SyscallAction| {
        by_name.extend(names.iter().map(|name| (*name, verdict.clone())));
    };
    set(calls::ALLOWED, SyscallAction::Allow);
    set(calls::DENIED, SyscallAction::Deny);
    // A call may belong to several capabilities: first all are denied, then those of the held capabilities are allowed.
    for (_, names) in calls::BY_CAPABILITY {
        set(names, SyscallAction::Deny);
    }
    for (_, names) in calls::BY_CAPABILITY.iter().filter(|(capability, _)| held.contains(*capability)) {
        set(names, SyscallAction::Allow);
    }
    set(&["clone"], clone(held.contains("CAP_SYS_ADMIN")));
    set(&["socket"], socket(held.contains("CAP_NET_RAW")));
    // The kernel creates the sockets of a family before it reports that the family doesn't support pairs, so the
    // families are restricted here as well.
    set(&["socketpair"], SyscallAction::AllowValues(vec![UNIX_FAMILY]));
    set(&["personality"], SyscallAction::AllowKnownValues(PERSONALITIES.to_vec()));
    by_name
}

/// Without a namespace flag clone(2) creates threads and processes. With one, this policy requires CAP_SYS_ADMIN: the
/// kernel would let any user create a user namespace, and in it reach the rest of its attack surface.
fn clone(has_sys_admin: bool) -> SyscallAction {
    if has_sys_admin {
        return SyscallAction::Allow;
    }
    SyscallAction::DenyBits(NEW_NAMESPACES.iter().fold(0, |all, bit| all | bit))
}

/// The verdict on socket(2): only the usual families, and `AF_PACKET` with `CAP_NET_RAW`.
fn socket(has_net_raw: bool) -> SyscallAction {
    SyscallAction::AllowValues(FAMILIES.into_iter().chain(has_net_raw.then_some(PACKET_FAMILY)).collect())
}

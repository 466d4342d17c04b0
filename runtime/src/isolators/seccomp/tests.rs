//! Tests the tables against libseccomp's, and the filter against the kernel, with real system calls through
//! each ABI.

use std::collections::BTreeSet;
use std::process::Command;

use super::architectures::Architecture;
use super::calls::{ALLOWED, BY_CAPABILITY, CONDITIONAL, DENIED, UNLISTED};
use super::*;
use crate::kernel::probe::{Outcome, SyscallAbi, probe};

const PERM: Outcome = Outcome::Returned(-(libc::EPERM as i64));
const NOSYS: Outcome = Outcome::Returned(-(libc::ENOSYS as i64));
const BADF: Outcome = Outcome::Returned(-(libc::EBADF as i64));

const NATIVE: Architecture = Architecture::SUPPORTED[0];
/// All architectures, with libseccomp's names for them.
const ARCHITECTURES: [(Architecture, &str); 4] = [
    (Architecture::X86_64, "x86_64"),
    (Architecture::X86, "x86"),
    (Architecture::Aarch64, "aarch64"),
    (Architecture::Arm, "arm"),
];

fn capabilities(names: &[&str]) -> BTreeSet<Capability> {
    names.iter().map(|name| name.parse().unwrap()).collect()
}

fn by_capability() -> BTreeSet<&'static str> {
    BY_CAPABILITY.iter().flat_map(|(_, names)| names.iter().copied()).collect()
}

fn listed() -> BTreeSet<&'static str> {
    [ALLOWED, DENIED, CONDITIONAL, UNLISTED].into_iter().flatten().copied().chain(by_capability()).collect()
}

/// Asks libseccomp for the name of a system call number.
fn libseccomp_name(architecture: &str, number: u32) -> Option<String> {
    let mut resolver = Command::new("scmp_sys_resolver");
    let output = resolver.args(["-a", architecture, &number.to_string()]).output().unwrap();
    let name = String::from_utf8(output.stdout).unwrap().trim().to_owned();
    (output.status.success() && name != "UNKNOWN").then_some(name)
}

#[test]
fn every_syscall_name_exists_on_some_architecture() {
    for name in listed() {
        assert!(ARCHITECTURES.iter().any(|(architecture, _)| architecture.number(name).is_some()), "{name}");
    }
}

#[test]
fn no_syscall_is_listed_in_two_tables() {
    let mut seen = BTreeSet::new();
    let plain = [ALLOWED, DENIED, CONDITIONAL, UNLISTED].into_iter().flatten().copied();
    for name in plain.chain(by_capability()) {
        assert!(seen.insert(name), "{name}");
    }
}

#[test]
fn every_capability_name_is_valid() {
    for (capability, _) in BY_CAPABILITY {
        assert_eq!(capability.parse::<Capability>().unwrap().to_string(), *capability);
    }
}

#[test]
#[ignore = "needs scmp_sys_resolver"]
fn every_native_syscall_has_a_rule() {
    testkit::require_programs(&["scmp_sys_resolver"]);
    let listed = listed();
    let names = (0..600).filter_map(|number| libseccomp_name(std::env::consts::ARCH, number));
    let forgotten: Vec<String> = names.filter(|name| !listed.contains(name.as_str())).collect();
    assert!(forgotten.is_empty(), "{forgotten:?}");
}

#[test]
fn capabilities_allow_their_system_calls() {
    let verdict = |held: &[&str], name: &str| verdicts(&capabilities(held)).remove(name).unwrap();
    assert_eq!(verdict(&[], "chroot"), SyscallAction::Deny);
    assert_eq!(verdict(&["CAP_SYS_CHROOT"], "chroot"), SyscallAction::Allow);
    assert_eq!(verdict(&["CAP_BPF"], "bpf"), SyscallAction::Allow);
    assert_eq!(verdict(&["CAP_SYS_ADMIN"], "clone"), SyscallAction::Allow);
    for never in ["io_uring_setup", "keyctl", "userfaultfd", "kexec_load", "socketcall"] {
        assert_eq!(verdict(&["CAP_SYS_ADMIN", "CAP_SYS_BOOT"], never), SyscallAction::Deny, "{never}");
    }
    let SyscallAction::AllowValues(families) = verdict(&["CAP_NET_RAW"], "socket") else { panic!() };
    assert!(families.contains(&PACKET_FAMILY));
}

/// Makes a call under the default filter.
fn filtered(abi: SyscallAbi, number: i64, args: [u64; 5]) -> Outcome {
    let filter = Filter::of(&Capability::defaults());
    probe(&|| filter.load().is_ok(), abi, number, args)
}

fn number(name: &str, arch: Architecture) -> i64 {
    arch.number(name).unwrap_or_else(|| panic!("{arch:?} has no call {name}")).into()
}

/// Arguments with which an allowed call does nothing, and which a denied one never evaluates.
const NOTHING: [u64; 5] = [0; 5];

fn first(argument: u64) -> [u64; 5] {
    [argument, 0, 0, 0, 0]
}

fn check(abi: SyscallAbi, arch: Architecture, cases: &[(&str, [u64; 5], Outcome)]) {
    for (name, args, expected) in cases {
        let got = filtered(abi, number(name, arch), *args);
        assert_eq!(got, *expected, "{name} {args:x?} by {abi:?}");
    }
}

#[test]
fn k14_denied_native_syscalls_fail() {
    for name in DENIED.iter().copied().chain(by_capability()).filter(|name| *name != "chroot") {
        if let Some(number) = NATIVE.number(name) {
            assert_eq!(filtered(SyscallAbi::Native, number.into(), NOTHING), PERM, "{name}");
        }
    }
}

#[test]
fn k14_namespaces_cannot_be_made() {
    let mut cases =
        vec![("unshare", first(0x1000_0000), PERM), ("setns", NOTHING, PERM), ("clone3", NOTHING, NOSYS)];
    for bit in NEW_NAMESPACES.map(u64::from) {
        cases.push(("clone", first(bit | 17), PERM));
    }
    cases.push(("clone", first(u64::from(NEW_NAMESPACES[4]) | 1 << 40 | 17), PERM));
    check(SyscallAbi::Native, NATIVE, &cases);
}

#[test]
fn k14_only_usual_socket_families_can_be_opened() {
    let number = number("socket", NATIVE);
    for family in 0..64u64 {
        let got = filtered(SyscallAbi::Native, number, [family, 0x8_0002, 0, 0, 0]);
        assert_eq!(got == PERM, !FAMILIES.map(u64::from).contains(&family), "family {family}: {got:?}");
        assert_ne!(got, NOSYS, "family {family}");
        // The filter compares 64 bits, the kernel uses 32 of them.
        let got = filtered(SyscallAbi::Native, number, [family | 1 << 32, 0x8_0002, 0, 0, 0]);
        assert_eq!(got, PERM, "family {family} in the lower half");
    }
    let pair = |family: u64| [family, 1, 0, 0, 0];
    let fault = Outcome::Returned(-(libc::EFAULT as i64));
    let cases = [
        ("socketpair", pair(1), fault),
        ("socketpair", pair(38), PERM),
        ("socketpair", pair(40), PERM),
        ("socketpair", pair(0), PERM),
        ("socketpair", pair(1 << 32 | 38), PERM),
        ("socket", [17, 3, 0, 0, 0], PERM),
        ("socket", [38, 5, 0, 0, 0], PERM),
        ("socket", [40, 1, 0, 0, 0], PERM),
        ("socket", [1 << 32 | 38, 5, 0, 0, 0], PERM),
    ];
    check(SyscallAbi::Native, NATIVE, &cases);
}

#[test]
fn allowed_calls_reach_the_kernel() {
    let cases = [
        ("close", first(9999), BADF),
        ("fstat", first(9999), BADF),
        ("fsync", first(9999), BADF),
        ("personality", first(0xffff_ffff), Outcome::Returned(0)),
        ("personality", first(0x8), Outcome::Returned(0)),
        ("personality", first(0x4_0000), NOSYS),
        ("personality", first(1 << 32 | 0x8), NOSYS),
        ("kill", [0x7fff_ffff, 0, 0, 0, 0], Outcome::Returned(-(libc::ESRCH as i64))),
        ("sched_yield", NOTHING, Outcome::Returned(0)),
    ];
    check(SyscallAbi::Native, NATIVE, &cases);
}

#[test]
fn unknown_syscalls_return_enosys() {
    for number in [600, 1000, 9999, 0x3fff_ffff] {
        assert_eq!(filtered(SyscallAbi::Native, number, NOTHING), NOSYS, "{number}");
    }
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    //! The other system call ABIs of a 64-bit x86 kernel.

    use super::*;

    #[test]
    #[ignore = "needs 32-bit system calls"]
    fn k14_the_filter_covers_32_bit_calls() {
        const GETPID: i64 = 20;
        let unfiltered = probe(&|| true, SyscallAbi::Int80, GETPID, NOTHING);
        assert_ne!(unfiltered, NOSYS, "this kernel runs no 32-bit system calls");
        let mut cases = vec![
            ("socketcall", [1, 0, 0, 0, 0], PERM),
            ("socket", [38, 2, 0, 0, 0], PERM),
            ("socket", [40, 2, 0, 0, 0], PERM),
            ("socketpair", [38, 2, 0, 0, 0], PERM),
            ("connect", first(9999), BADF),
            ("unshare", first(0x1000_0000), PERM),
            ("mount", NOTHING, PERM),
            ("umount", NOTHING, PERM),
            ("bpf", NOTHING, PERM),
            ("keyctl", NOTHING, PERM),
            ("io_uring_setup", NOTHING, PERM),
            ("userfaultfd", NOTHING, PERM),
            ("vm86", NOTHING, PERM),
            ("clone3", NOTHING, NOSYS),
            ("close", first(9999), BADF),
            ("personality", first(0xffff_ffff), Outcome::Returned(0)),
            ("personality", first(0x4_0000), NOSYS),
        ];
        cases.extend(NEW_NAMESPACES.map(|bit| ("clone", first(u64::from(bit) | 17), PERM)));
        check(SyscallAbi::Int80, Architecture::X86, &cases);
        assert_eq!(filtered(SyscallAbi::Int80, 9999, NOTHING), NOSYS);
    }

    #[test]
    #[ignore = "needs 32-bit system calls"]
    fn the_socketcall_switch_allows_only_that_call() {
        let filter = Filter::with_socketcall(&Capability::defaults());
        let call = |name, args| {
            probe(&|| filter.load().is_ok(), SyscallAbi::Int80, number(name, Architecture::X86), args)
        };
        // The kernel reads the arguments of socket(2) from address 0.
        assert_eq!(call("socketcall", first(1)), Outcome::Returned(-(libc::EFAULT as i64)));
        assert_eq!(call("keyctl", NOTHING), PERM);
        assert_eq!(call("socket", [38, 2, 0, 0, 0]), PERM);
    }

    #[test]
    fn k14_x32_calls_are_denied() {
        const X32: i64 = 0x4000_0000;
        for number in [0, 39, 41, 56, 101, 272, 321, 512, 547, 9999] {
            assert_eq!(filtered(SyscallAbi::Native, X32 | number, [38, 3, 0, 0, 0]), NOSYS, "{number}");
        }
    }
}

/// A small interpreter of classic BPF.
pub(super) fn run(filter: &Filter, architecture: u32, number: u32, arguments: [u64; 6]) -> u32 {
    let mut word = 0u32;
    let mut at = 0;
    loop {
        let instruction = filter.program()[at];
        at += 1;
        let mut go = |holds: bool| at += usize::from(if holds { instruction.jt } else { instruction.jf });
        match instruction.code {
            0x20 => {
                word = match instruction.k {
                    0 => number,
                    4 => architecture,
                    offset => (arguments[(offset as usize - 16) / 8] >> (offset % 8 * 8)) as u32,
                }
            }
            0x54 => word &= instruction.k,
            0x05 => at += instruction.k as usize,
            0x15 => go(word == instruction.k),
            0x25 => go(word > instruction.k),
            0x45 => go(word & instruction.k != 0),
            0x35 => go(word >= instruction.k),
            0x06 => return instruction.k,
            code => panic!("unknown operation {code:#x}"),
        }
    }
}

mod program {
    //! Interprets the program for every number and many arguments.

    use super::*;

    const ALLOW: u32 = 0x7fff_0000;
    const EPERM: u32 = 0x0005_0001;
    const ENOSYS: u32 = 0x0005_0026;

    fn expected(verdict: Option<&SyscallAction>, argument: u64) -> u32 {
        let is_among = |values: &[u32]| values.iter().any(|value| u64::from(*value) == argument);
        match verdict {
            Some(SyscallAction::Allow) => ALLOW,
            Some(SyscallAction::AllowValues(values) | SyscallAction::AllowKnownValues(values))
                if is_among(values) =>
            {
                ALLOW
            }
            Some(SyscallAction::DenyBits(bits)) if argument & u64::from(*bits) == 0 => ALLOW,
            Some(SyscallAction::Deny | SyscallAction::AllowValues(_) | SyscallAction::DenyBits(_)) => EPERM,
            None | Some(SyscallAction::AllowKnownValues(_)) => ENOSYS,
            Some(SyscallAction::Custom(_)) => panic!("the built-in policy has no such verdict"),
        }
    }

    fn arguments() -> Vec<u64> {
        let mut all: Vec<u64> = (0..64).collect();
        all.extend((0..64).map(|bit| 1 << bit));
        all.extend((0..64).map(|bit| 1 << bit | 17));
        all.extend(NEW_NAMESPACES.map(u64::from).iter().flat_map(|bit| [bit | 0x1200_0011, bit | 1 << 33]));
        all.extend(PERSONALITIES.map(u64::from).iter().flat_map(|value| [*value, value | 1 << 32]));
        all.extend([0x0120_0011, 0x003d_0f00, 0xffff_ffff, u64::MAX, 1 << 32 | 38]);
        all
    }

    #[test]
    fn filter_matches_its_tables_for_every_syscall() {
        for held in [Capability::defaults(), BTreeSet::new(), capabilities(&["CAP_SYS_ADMIN", "CAP_NET_RAW"])]
        {
            let filter = Filter::new(&held);
            let verdicts = verdicts(&held);
            for arch in Architecture::SUPPORTED {
                let audit = arch.audit_arch();
                let names: std::collections::BTreeMap<u32, &str> =
                    listed().into_iter().filter_map(|name| Some((arch.number(name)?, name))).collect();
                for number in (0..700).chain([0x3fff_ffff, 0x4000_0000, 0x4000_0029, u32::MAX]) {
                    let name = names.get(&number);
                    let verdict = name.and_then(|name| verdicts.get(name));
                    for argument in arguments() {
                        let got = run(&filter, audit, number, [argument, 0, 0, 0, 0, 0]);
                        assert_eq!(
                            got,
                            expected(verdict, argument),
                            "{name:?} {number} {argument:#x} {arch:?}"
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn foreign_architecture_syscall_kills_the_process() {
        let filter = Filter::new(&Capability::defaults());
        for architecture in [0, 0xc000_003d, 0x8000_0016, u32::MAX] {
            assert_eq!(run(&filter, architecture, 39, [0; 6]), 0x8000_0000);
        }
    }

    #[test]
    fn the_filter_is_short_and_its_jumps_are_valid() {
        let filter = Filter::new(&Capability::defaults());
        let program = filter.program();
        assert!(program.len() < 350, "{} instructions", program.len());
        assert!(filter.has_valid_jumps());
    }
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs scmp_sys_resolver"]
    fn numbers_agree_with_libseccomp() {
        testkit::require_programs(&["scmp_sys_resolver"]);
        let listed = listed();
        let mut wrong = Vec::new();
        for (architecture, libseccomp_arch) in ARCHITECTURES {
            let numbers = (0..500).chain(0xf_0001..=0xf_0005);
            let calls =
                numbers.filter_map(|number| Some((libseccomp_name(libseccomp_arch, number)?, number)));
            let calls: Vec<_> = calls.filter(|(name, _)| listed.contains(name.as_str())).collect();
            assert!(calls.len() > 250, "{architecture:?}: {calls:?}");
            let differing =
                calls.into_iter().filter(|(name, number)| architecture.number(name) != Some(*number));
            wrong.extend(differing.map(|call| (architecture, call)));
        }
        assert_eq!(wrong, []);
    }
}

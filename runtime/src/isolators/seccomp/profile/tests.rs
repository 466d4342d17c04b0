//! Tests the meaning of profiles, on an interpreter of the compiled program and on the kernel.

use proptest::prelude::*;
use serde_json::json;

use super::super::tests::run;
use super::*;
use crate::kernel::probe::{Outcome, SyscallAbi, probe};

const ALLOW: &str = "SCMP_ACT_ALLOW";
const ERRNO: &str = "SCMP_ACT_ERRNO";
const COMPATIBLE: Architecture = Architecture::SUPPORTED[1];

fn compile_for(profile: Value, capabilities: &[&str]) -> Result<Filter, ProfileError> {
    Profile::parse(profile)?.compile(&capabilities.iter().map(|name| name.parse().unwrap()).collect())
}

/// A profile for both ABIs, which allows what the init needs.
fn profile(default: &str, entries: &[Value]) -> Value {
    let entries = [entries, &[json!({"names": NEEDED_BY_INIT, "action": ALLOW})]].concat();
    json!({"defaultAction": default, "architectures": [COMPATIBLE.profile_name()], "syscalls": entries})
}

fn filter(default: &str, entries: &[Value]) -> Filter {
    compile_for(profile(default, entries), &[]).unwrap()
}

fn verdict_in(filter: &Filter, architecture: Architecture, name: &str, arguments: &[u64]) -> Verdict {
    let mut all = [0; 6];
    all[..arguments.len()].copy_from_slice(arguments);
    Verdict(run(filter, architecture.audit_arch(), architecture.number(name).unwrap(), all))
}

fn verdict(filter: &Filter, name: &str, arguments: &[u64]) -> Verdict {
    verdict_in(filter, NATIVE, name, arguments)
}

fn equals(index: u32, value: u64) -> Value {
    json!({"index": index, "value": value, "op": "SCMP_CMP_EQ"})
}

#[test]
fn the_kernel_carries_out_each_action() {
    let cases = [
        (json!({"action": ERRNO}), Outcome::Returned(-1)),
        (json!({"action": ERRNO, "errnoRet": 13}), Outcome::Returned(-13)),
        (json!({"action": "SCMP_ACT_TRACE"}), Outcome::Returned(-38)),
        (json!({"action": "SCMP_ACT_LOG"}), Outcome::Returned(0)),
        (json!({"action": "SCMP_ACT_TRAP"}), Outcome::Killed(libc::SIGSYS)),
        (json!({"action": "SCMP_ACT_KILL"}), Outcome::Killed(libc::SIGSYS)),
        (json!({"action": "SCMP_ACT_KILL_PROCESS"}), Outcome::Killed(libc::SIGSYS)),
    ];
    for (mut entry, expected) in cases {
        entry["name"] = json!("sched_yield");
        let filter = filter(ALLOW, &[entry.clone()]);

        let outcome = probe(&|| filter.load().is_ok(), SyscallAbi::Native, libc::SYS_sched_yield, [0; 5]);

        assert_eq!(outcome, expected, "{entry}");
    }
}

#[test]
fn calls_newer_than_a_list_of_allowed_ones_return_enosys() {
    let allowing = filter(ERRNO, &[json!({"names": ["statx", "not_invented_yet"], "action": ALLOW})]);
    let denying = filter(ALLOW, &[json!({"names": ["uname"], "action": ERRNO})]);

    let verdicts = |filter| ["uname", "statx", "clone3"].map(|name| verdict(filter, name, &[]));
    assert_eq!(verdicts(&allowing), [Verdict::DENY, Verdict::ALLOW, Verdict::NOT_IMPLEMENTED]);
    assert_eq!(verdicts(&denying), [Verdict::DENY, Verdict::ALLOW, Verdict::ALLOW]);
}

#[test]
fn other_abis_do_not_get_around_a_denial() {
    let entries = [json!({"names": ["uname"], "action": ERRNO})];
    let both = filter(ALLOW, &entries);
    let native_only = compile_for(json!({"defaultAction": ALLOW, "syscalls": entries}), &[]).unwrap();

    assert_eq!(verdict_in(&both, COMPATIBLE, "uname", &[]), Verdict::DENY);
    assert_eq!(verdict_in(&both, COMPATIBLE, "getpid", &[]), Verdict::ALLOW);
    assert_eq!(verdict_in(&native_only, COMPATIBLE, "getpid", &[]), Verdict::KILL_PROCESS);
    let x32_uname = 0x4000_0000 | NATIVE.number("uname").unwrap();
    assert_eq!(Verdict(run(&both, NATIVE.audit_arch(), x32_uname, [0; 6])), Verdict::NOT_IMPLEMENTED);
}

#[cfg(target_arch = "x86_64")]
#[test]
fn multiplexers_follow_the_rules_of_their_calls() {
    let sockets = |action| json!({"names": ["socket"], "action": action, "args": [equals(0, 40)]});
    let denying = filter(ALLOW, &[sockets(ERRNO), json!({"names": ["shmget"], "action": ERRNO})]);
    let allowing = filter(ERRNO, &[sockets(ALLOW), json!({"names": ["bind"], "action": ALLOW})]);

    for filter in [&denying, &allowing] {
        assert_eq!(verdict_in(filter, COMPATIBLE, "socketcall", &[1]), Verdict::DENY);
        assert_eq!(verdict_in(filter, COMPATIBLE, "socketcall", &[2]), Verdict::ALLOW);
    }
    assert_eq!(verdict_in(&denying, COMPATIBLE, "ipc", &[1 << 16 | 23]), Verdict::DENY);
}

#[test]
fn entries_depend_on_capabilities_architecture_and_kernel() {
    let native = NATIVE.short_name();
    let cases = [
        (json!({"caps": ["CAP_CHOWN", "CAP_KILL"]}), true, false),
        (json!({"caps": ["CAP_CHOWN", "CAP_SYS_ADMIN"]}), false, false),
        (json!({"caps": ["CAP_SYS_ADMIN"]}), false, true),
        (json!({"arches": [native, "s390x"]}), true, false),
        (json!({"arches": ["s390x", COMPATIBLE.short_name()]}), false, true),
        (json!({"minKernel": "4.8"}), true, false),
        (json!({"minKernel": "99.1"}), false, true),
        (json!({}), true, true),
    ];
    for (circumstances, applies_if_included, applies_if_excluded) in cases {
        for (key, applies) in [("includes", applies_if_included), ("excludes", applies_if_excluded)] {
            let entry = json!({"names": ["uname"], "action": ERRNO, key: circumstances});

            let filter = compile_for(profile(ALLOW, &[entry]), &["CHOWN", "KILL"]).unwrap();

            assert_eq!(verdict(&filter, "uname", &[]) == Verdict::DENY, applies, "{key}: {circumstances}");
        }
    }
}

#[test]
fn conditions_on_different_arguments_must_all_hold() {
    let filter = filter(
        ALLOW,
        &[
            json!({"names": ["socket"], "action": ERRNO, "args": [equals(0, 16), equals(2, 9)]}),
            json!({"names": ["kill"], "action": ERRNO, "args": [equals(1, 9), equals(1, 15)]}),
        ],
    );

    assert_eq!(verdict(&filter, "socket", &[16, 3, 9]), Verdict::DENY);
    assert_eq!(verdict(&filter, "socket", &[16, 3, 0]), Verdict::ALLOW);
    assert_eq!(
        [9, 15, 1].map(|signal| verdict(&filter, "kill", &[1, signal]).allows()),
        [false, false, true]
    );
}

#[test]
fn an_entry_without_conditions_overrides_the_others() {
    let filter = filter(
        ERRNO,
        &[
            json!({"names": ["socket"], "action": "SCMP_ACT_TRAP", "args": [equals(0, 40)]}),
            json!({"names": ["socket"], "action": ERRNO}),
            json!({"names": ["socket"], "action": ALLOW}),
            json!({"names": ["socket"], "action": "SCMP_ACT_KILL"}),
        ],
    );

    assert_eq!(verdict(&filter, "socket", &[40]), Verdict::ALLOW);
}

#[test]
fn keys_may_have_any_case_and_null_values() {
    let clean = json!({"defaultAction": ALLOW, "syscalls": [{"names": ["kill"], "action": ERRNO, "args": [equals(1, 9)]}]});
    let messy = json!({"DefaultAction": ALLOW, "archMap": null, "comment": "x", "Syscalls": [
        {"Names": ["kill"], "ACTION": ERRNO, "includes": null, "Args": [{"Index": 1, "Value": 9, "Op": "SCMP_CMP_EQ"}]},
    ]});

    assert_eq!(compile_for(messy, &[]).unwrap(), compile_for(clean, &[]).unwrap());
}

#[test]
fn an_unusable_profile_is_refused_with_the_cause() {
    let entry = |entry: Value| profile(ALLOW, &[entry]);
    let many = |count: u64| Vec::from_iter((0..count).map(|value| equals(0, value)));
    let cases = [
        (json!({}), "no 'defaultAction'"),
        (json!({"defaultAction": ALLOW, "syscall": []}), "unknown key 'syscall'"),
        (entry(json!({"name": "mount", "action": ALLOW, "include": {}})), "unknown key 'include'"),
        (entry(json!({"names": ["read, write"], "action": ALLOW})), "Unrecognized syscall 'read, write'"),
        (json!("text"), "expected an object"),
        (json!({"defaultAction": "ALLOW"}), "Unknown syscall action: 'ALLOW'"),
        (json!({"defaultAction": ERRNO, "defaultErrnoRet": 70_000}), "above 4095"),
        (json!({"defaultAction": ALLOW, "architectures": ["amd64"]}), "Unexpected architecture: 'amd64'"),
        (json!({"defaultAction": ERRNO}), "must allow clone, close, execve"),
        (entry(json!({"names": ["wait4"], "action": ERRNO})), "must allow wait4,"),
        (entry(json!({"names": ["unmae"], "action": ERRNO})), "syscalls[0]: Unrecognized syscall 'unmae'"),
        (entry(json!({"names": ["uname"]})), "missing field `action`"),
        (entry(json!({"action": ERRNO})), "'names' are missing"),
        (entry(json!({"name": "uname", "action": "SCMP_ACT_NOTIFY"})), "not supported"),
        (entry(json!({"name": "uname", "action": ERRNO, "args": [equals(6, 0)]})), "below 6"),
        (entry(json!({"name": "uname", "action": ERRNO, "includes": {"caps": ["CAP_X"]}})), "CAP_X"),
        (entry(json!({"name": "uname", "action": ERRNO, "args": many(2000)})), "Linux takes 4096"),
        (entry(json!({"name": "uname", "action": ERRNO, "args": many(10_001)})), "more than 10000"),
    ];
    for (profile, cause) in cases {
        let error = compile_for(profile, &[]).unwrap_err().to_string();

        assert!(error.contains(cause), "{cause}: {error}");
    }
}

/// Numbers whose halves are often equal to each other's, or next to them.
fn number() -> impl Strategy<Value = u64> {
    let half = || prop::sample::select(vec![0, 1, 2, 0x7fff_ffff, 0x8000_0000, 0xffff_ffff_u64]);
    (half(), half()).prop_map(|(high, low)| high << 32 | low)
}

fn argument(index: u32) -> impl Strategy<Value = Value> {
    let operator = prop::sample::select(vec!["NE", "LT", "LE", "EQ", "GE", "GT", "MASKED_EQ"]);
    (operator, number(), number()).prop_map(move |(operator, value, second)| {
        json!({"index": index, "value": value, "valueTwo": second, "op": format!("SCMP_CMP_{operator}")})
    })
}

proptest! {
    /// Enough rules that jumps leave the reach of one instruction.
    #[test]
    fn the_program_decides_as_the_rules_do(
        conditions in prop::collection::vec((argument(0), argument(3), argument(5)), 1..60),
        calls in prop::collection::vec(prop::array::uniform6(number()), 50),
    ) {
        let entries = conditions.into_iter().zip(1..).map(|((first, second, third), errno)| {
            json!({"name": "uname", "action": ERRNO, "errnoRet": errno, "args": [first, second, third]})
        });
        let profile = Profile::parse(profile(ALLOW, &Vec::from_iter(entries))).unwrap();
        let filter = profile.compile(&BTreeSet::new()).unwrap();
        let decisions = profile.decisions(&Vec::from_iter(&profile.groups), NATIVE);
        let decision = &decisions[&NATIVE.number("uname").unwrap()];

        for arguments in calls {
            prop_assert_eq!(verdict(&filter, "uname", &arguments), decision.verdict_for(arguments));
        }
    }
}

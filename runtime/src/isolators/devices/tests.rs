//! Tests the allowlist as v1 lines, and as a program in a small interpreter.

use super::*;
use crate::kernel::bpf::Instruction;

const MKNOD: u32 = 1;
const READ: u32 = 2;
const WRITE: u32 = 4;

/// Interprets the program as the kernel would, and rejects code that the kernel's verifier would reject.
fn run(program: &[Instruction], kind: u32, major: u32, minor: u32, access: u32) -> bool {
    let context = [access << 16 | kind, major, minor];
    let mut registers: [Option<u64>; 11] = [None; 11];
    let mut at = 0usize;
    for _ in 0..=program.len() {
        let instruction = program[at];
        let (to, from) = (usize::from(instruction.registers & 15), usize::from(instruction.registers >> 4));
        let constant = i64::from(instruction.immediate).cast_unsigned();
        at += 1;
        match instruction.code {
            0x61 => {
                assert_eq!((from, instruction.offset % 4), (1, 0), "only the context is read, by words");
                registers[to] = Some(u64::from(context[usize::try_from(instruction.offset / 4).unwrap()]));
            }
            0xbf => registers[to] = Some(registers[from].expect("written before read")),
            0xb7 => registers[to] = Some(constant),
            0x57 => registers[to] = Some(registers[to].expect("written before read") & constant),
            0x77 => registers[to] = Some(registers[to].expect("written before read") >> constant),
            0x55 => {
                if registers[to].expect("written before read") != constant {
                    at += usize::try_from(instruction.offset).expect("no jump backwards");
                }
            }
            0x95 => return registers[0].expect("an answer") == 1,
            code => panic!("unknown operation {code:#x}"),
        }
    }
    panic!("the program doesn't end");
}

#[test]
fn default_policy_allows_only_standard_devices() {
    let program = compile(ALLOWED);
    let (block, char) = (1, 2);
    for (kind, major, minor, access, allowed) in [
        (char, 1, 3, READ | WRITE, true),
        (char, 1, 3, READ | WRITE | MKNOD, true),
        (char, 1, 5, READ, true),
        (char, 1, 7, WRITE, true),
        (char, 1, 8, READ, true),
        (char, 1, 9, READ, true),
        (char, 5, 0, READ | WRITE, true),
        (char, 5, 1, READ | WRITE, true),
        (char, 5, 2, READ | WRITE, true),
        (char, 136, 0, READ | WRITE, true),
        (char, 136, 4711, READ | WRITE, true),
        (char, 10, 200, READ | WRITE, true),
        (char, 1, 1, READ, false),
        (char, 1, 1, MKNOD, true),
        (char, 1, 1, MKNOD | READ, false),
        (char, 1, 11, WRITE, false),
        (char, 10, 229, READ | WRITE, false),
        (char, 5, 3, READ, false),
        (char, 137, 0, READ, false),
        (block, 8, 0, READ, false),
        (block, 8, 0, WRITE, false),
        (block, 8, 0, MKNOD, true),
        (block, 8, 0, MKNOD | WRITE, false),
        (block, 1, 3, READ, false),
        (block, 136, 0, READ, false),
        (3, 1, 3, READ, false),
        (0, 1, 3, READ, false),
    ] {
        let got = run(&program, kind, major, minor, access);
        assert_eq!(got, allowed, "kind {kind} {major}:{minor} access {access}");
    }
}

#[test]
fn bpf_program_matches_its_rules() {
    let rules = [
        Rule { kind: Kind::Block, major: Some(8), minor: None, access: Access::Mknod },
        Rule { kind: Kind::Char, major: None, minor: Some(7), access: Access::Mknod },
        Rule { kind: Kind::Block, major: Some(259), minor: Some(3), access: Access::All },
        Rule::char(10, Some(200)),
    ];
    let program = compile(&rules);
    for kind in [1, 2] {
        for major in [1, 8, 10, 259] {
            for minor in [0, 3, 7, 200] {
                for access in 0..8 {
                    let covers = |rule: &Rule| {
                        let bits = if rule.access == Access::All { READ | WRITE | MKNOD } else { MKNOD };
                        kind == if rule.kind == Kind::Block { 1 } else { 2 }
                            && rule.major.is_none_or(|wanted| wanted == major)
                            && rule.minor.is_none_or(|wanted| wanted == minor)
                            && access & !bits == 0
                    };
                    let expected = rules.iter().any(covers);
                    assert_eq!(
                        run(&program, kind, major, minor, access),
                        expected,
                        "{kind} {major}:{minor} {access}"
                    );
                }
            }
        }
    }
}

#[test]
fn added_devices_are_allowed_by_number_and_access() {
    let device = |kind: FileType, minor, access| Device {
        path: "/dev/a".into(),
        mode: kind.as_raw_mode() | 0o666,
        number: rustix::fs::makedev(120, minor),
        access,
    };
    let devices = [
        device(FileType::CharacterDevice, 0, Access::All),
        device(FileType::CharacterDevice, 1, Access::Read),
        device(FileType::BlockDevice, 300, Access::Write),
    ];
    let rules = allowlist(&devices);
    let lines: Vec<String> = rules[ALLOWED.len()..].iter().map(ToString::to_string).collect();
    assert_eq!(lines, ["c 120:0 rwm", "c 120:1 rm", "b 120:300 wm"]);
    let program = compile(&rules);
    for (kind, minor, access, allowed) in [
        (2, 0, READ | WRITE, true),
        (1, 0, READ, false),
        (2, 1, READ, true),
        (2, 1, READ | WRITE, false),
        (2, 2, READ, false),
        (1, 300, WRITE, true),
        (1, 300, READ, false),
    ] {
        assert_eq!(
            run(&program, kind, 120, minor, access),
            allowed,
            "kind {kind} 120:{minor} access {access}"
        );
    }
}

#[test]
fn an_empty_policy_denies_everything() {
    let program = compile(&[]);
    assert!(!run(&program, 2, 1, 3, READ));
}

#[test]
fn device_rules_are_formatted_for_cgroup_v1() {
    let lines: Vec<String> = ALLOWED.iter().map(ToString::to_string).collect();
    assert_eq!(lines[..6], ["c *:* m", "b *:* m", "c 5:1 rwm", "c 4:0 rwm", "c 4:1 rwm", "c 136:* rwm"]);
}

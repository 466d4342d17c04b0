//! Compiles the device allowlist to eBPF instructions.
//!
//! The kernel runs the program for each mknod(2) and each opening of a device node, with three words of context:
//! `access << 16 | kind`, major and minor. The program returns 1 to allow, 0 for EPERM.

use super::{Access, Kind, Rule};
use crate::kernel::bpf::Instruction;

/// Registers: r0 holds the result, r1 points to the context, the others are scratch registers.
const RESULT: u8 = 0;
const CONTEXT: u8 = 1;
const KIND: u8 = 2;
const ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;
const SCRATCH: u8 = 6;

/// Opcodes: class, operation, and whether the operand is a constant or a register.
const LOAD_WORD: u8 = 0x61;
const MOVE_REGISTER: u8 = 0xbf;
const MOVE_CONSTANT: u8 = 0xb7;
const AND_CONSTANT: u8 = 0x57;
const SHIFT_RIGHT_CONSTANT: u8 = 0x77;
const JUMP_IF_NOT_EQUAL: u8 = 0x55;
const EXIT: u8 = 0x95;

/// BPF_DEVCG_DEV_*, BPF_DEVCG_ACC_*.
const BLOCK: i32 = 1;
const CHAR: i32 = 2;
const ACCESS_MKNOD: i32 = 1;
const ACCESS_READ: i32 = 2;
const ACCESS_WRITE: i32 = 4;

fn instruction(code: u8, destination: u8, source: u8, offset: i16, immediate: i32) -> Instruction {
    Instruction { code, registers: destination | source << 4, offset, immediate }
}

/// A program that loads the request into registers, tries each rule in turn, and denies if none allows it.
pub(crate) fn compile(rules: &[Rule]) -> Vec<Instruction> {
    let mut program = vec![
        instruction(LOAD_WORD, KIND, CONTEXT, 0, 0),
        instruction(MOVE_REGISTER, ACCESS, KIND, 0, 0),
        instruction(SHIFT_RIGHT_CONSTANT, ACCESS, 0, 0, 16),
        instruction(AND_CONSTANT, KIND, 0, 0, 0xffff),
        instruction(LOAD_WORD, MAJOR, CONTEXT, 4, 0),
        instruction(LOAD_WORD, MINOR, CONTEXT, 8, 0),
    ];
    for rule in rules {
        program.extend(allow(rule));
    }
    program.push(instruction(MOVE_CONSTANT, RESULT, 0, 0, 0));
    program.push(instruction(EXIT, 0, 0, 0, 0));
    program
}

/// The instructions for one rule. They return 1 if it covers all requested access, and otherwise jump to the next rule.
fn allow(rule: &Rule) -> Vec<Instruction> {
    let mut body = Vec::new();
    // Jump distances are filled in below.
    let unless = |register, value| instruction(JUMP_IF_NOT_EQUAL, register, 0, 0, value);
    body.push(unless(KIND, if rule.kind == Kind::Block { BLOCK } else { CHAR }));

    let allowed = match rule.access {
        Access::Mknod => Some(ACCESS_MKNOD),
        Access::Read => Some(ACCESS_MKNOD | ACCESS_READ),
        Access::Write => Some(ACCESS_MKNOD | ACCESS_WRITE),
        Access::All => None,
    };
    if let Some(allowed) = allowed {
        body.push(instruction(MOVE_REGISTER, SCRATCH, ACCESS, 0, 0));
        body.push(instruction(AND_CONSTANT, SCRATCH, 0, 0, !allowed));
        body.push(unless(SCRATCH, 0));
    }

    // Device numbers have 12 and 20 bits, so they fit an i32.
    for (register, number) in [(MAJOR, rule.major), (MINOR, rule.minor)] {
        if let Some(number) = number {
            body.push(unless(register, number.cast_signed()));
        }
    }

    body.push(instruction(MOVE_CONSTANT, RESULT, 0, 0, 1));
    body.push(instruction(EXIT, 0, 0, 0, 0));

    let length = body.len();
    // Each jump skips the rest of this rule.
    for (at, jump) in body.iter_mut().enumerate().filter(|(_, candidate)| candidate.code == JUMP_IF_NOT_EQUAL)
    {
        jump.offset = i16::try_from(length - at - 1).expect("a rule is a few instructions long");
    }
    body
}

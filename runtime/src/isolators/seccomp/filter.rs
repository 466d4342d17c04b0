//! Compiles a policy to a seccomp program: a binary search over system call numbers, for each architecture.
//!
//! The kernel compiles the program at each start of a container, so it is short: all leaves of a search jump to the same
//! few verdicts.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::architectures::Architecture;
use super::rules::{Comparison, Condition, Decision, Verdict};
use super::{SyscallAction, verdicts};
use crate::kernel::bpf;
use crate::spec::Capability;

/// Loads a word of the system call's data; the offsets follow.
const LOAD: u16 = 0x20;
const NUMBER_AT: u32 = 0;
const ARCHITECTURE_AT: u32 = 4;
/// The first argument: both supported machines have the lower half first.
const LOW_AT: u32 = 16;
const HIGH_AT: u32 = 20;
const ARGUMENT_SIZE: u32 = 8;

const AND: u16 = 0x54;
const JUMP: u16 = 0x05;
const JUMP_IF_EQUAL: u16 = 0x15;
const JUMP_IF_GREATER: u16 = 0x25;
const JUMP_IF_AT_LEAST: u16 = 0x35;
const JUMP_IF_ANY_BIT: u16 = 0x45;
const RETURN: u16 = 0x06;

/// An instruction of classic BPF, as the kernel's `sock_filter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u16, u8, u8, u32)", into = "(u16, u8, u8, u32)")]
pub(super) struct Instruction {
    pub code: u16,
    pub jt: u8,
    pub jf: u8,
    pub k: u32,
}

impl From<(u16, u8, u8, u32)> for Instruction {
    fn from((code, jt, jf, k): (u16, u8, u8, u32)) -> Self {
        Self { code, jt, jf, k }
    }
}

impl From<Instruction> for (u16, u8, u8, u32) {
    fn from(Instruction { code, jt, jf, k }: Instruction) -> Self {
        (code, jt, jf, k)
    }
}

/// The verdicts of one ABI. Numbers above the last listed one return ENOSYS.
pub(super) struct Table {
    pub architecture: Architecture,
    pub listed: BTreeMap<u32, SyscallAction>,
    /// The verdict on numbers between the listed ones, if not ENOSYS.
    pub between: Option<SyscallAction>,
}

/// A compiled seccomp program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    program: Vec<Instruction>,
}

impl Filter {
    /// The built-in filter for a container with these bounding capabilities.
    ///
    /// Calls of any other architecture than the machine's two kill the process. Calls of x32, like all unlisted numbers, return
    /// ENOSYS.
    #[must_use]
    pub fn new(bounding: &BTreeSet<Capability>) -> Self {
        Self::built_in(&verdicts(bounding))
    }

    /// Like [`Filter::new`], but allows socketcall(2).
    pub(crate) fn with_socketcall(bounding: &BTreeSet<Capability>) -> Self {
        let mut verdicts = verdicts(bounding);
        verdicts.insert("socketcall", SyscallAction::Allow);
        Self::built_in(&verdicts)
    }

    fn built_in(verdicts: &BTreeMap<&'static str, SyscallAction>) -> Self {
        let table =
            |architecture| Table { architecture, listed: by_number(verdicts, architecture), between: None };
        Self::compile(&Architecture::SUPPORTED.map(table))
    }

    /// Calls of an ABI without a table kill the process.
    pub(super) fn compile(tables: &[Table]) -> Self {
        let mut program = Assembler::default();
        // The program is assembled backwards: it loads the architecture, tries each supported one, and ends with the kill.
        let mut next_architecture = program.verdict(Verdict::KILL_PROCESS);
        for table in tables.iter().rev() {
            program.has_wide_arguments = table.architecture.has_wide_arguments();
            let search = program.search(&ranges(table));
            let search = program.load(NUMBER_AT, search);
            next_architecture =
                program.branch((JUMP_IF_EQUAL, table.architecture.audit_arch()), search, next_architecture);
        }
        program.load(ARCHITECTURE_AT, next_architecture);
        Self { program: program.reversed.into_iter().rev().collect() }
    }

    /// Like [`Filter::new`], but with a cached filter for the default capabilities.
    pub(crate) fn of(bounding: &BTreeSet<Capability>) -> Cow<'static, Self> {
        static USUAL: LazyLock<Filter> = LazyLock::new(|| Filter::new(&Capability::defaults()));
        if *bounding == Capability::defaults() {
            Cow::Borrowed(LazyLock::force(&USUAL))
        } else {
            Cow::Owned(Self::new(bounding))
        }
    }

    /// Applies the filter to the calling thread. It can't be removed, and persists across execve(2). The thread must
    /// have no_new_privs set (or CAP_SYS_ADMIN).
    pub fn load(&self) -> io::Result<()> {
        let raw = |&Instruction { code, jt, jf, k }: &Instruction| libc::sock_filter { code, jt, jf, k };
        bpf::load_seccomp_filter(&Vec::from_iter(self.program.iter().map(raw)))
    }

    /// Whether each instruction returns, or continues inside the program.
    pub(crate) fn has_valid_jumps(&self) -> bool {
        self.program.iter().enumerate().all(|(position, instruction)| {
            let skipped = match instruction.code {
                JUMP => instruction.k as usize,
                _ => usize::from(instruction.jt.max(instruction.jf)),
            };
            instruction.code == RETURN || position + 1 + skipped < self.program.len()
        })
    }

    pub(super) fn program(&self) -> &[Instruction] {
        &self.program
    }
}

/// The verdicts by system call number.
fn by_number(
    verdicts: &BTreeMap<&'static str, SyscallAction>,
    architecture: Architecture,
) -> BTreeMap<u32, SyscallAction> {
    verdicts
        .iter()
        .filter_map(|(name, verdict)| Some((architecture.number(name)?, verdict.clone())))
        .collect()
}

/// The first system call number of a range, and its verdict.
type Range<'a> = (u32, Option<&'a SyscallAction>);

/// Splits all system call numbers into ranges with the same verdict. `None` stands for ENOSYS.
fn ranges(table: &Table) -> Vec<Range<'_>> {
    let mut ranges: Vec<Range<'_>> = vec![(0, None)];
    // Extends the last range, replaces it if it would be empty, or starts a new one.
    let mut put = |from: u32, verdict| match ranges.last_mut() {
        Some((_, last)) if *last == verdict => {}
        Some((start, last)) if *start == from => *last = verdict,
        _ => ranges.push((from, verdict)),
    };
    let mut next_number = 0;
    for (number, verdict) in &table.listed {
        if *number > next_number {
            put(next_number, table.between.as_ref());
        }
        put(*number, Some(verdict));
        next_number = number + 1;
    }
    put(next_number, None);
    ranges
}

/// Position of an instruction, counted from the end of the program.
type Label = usize;

/// Builds a program from its end to its start. Jumps only go forward, so their targets are known when they are added.
#[derive(Default)]
struct Assembler {
    reversed: Vec<Instruction>,
    /// Whether the arguments of the current ABI have 64 bits. Otherwise conditions ignore the upper halves.
    has_wide_arguments: bool,
}

impl Assembler {
    fn add(&mut self, code: u16, k: u32, (jt, jf): (u8, u8)) -> Label {
        self.reversed.push(Instruction { code, jt, jf, k });
        self.reversed.len() - 1
    }

    /// Number of instructions that the next one has to skip to get to `target`.
    fn distance(&self, target: Label) -> usize {
        self.reversed.len() - 1 - target
    }

    /// A label equivalent to `target` that is at most `max_distance` instructions away. Adds a jump or a copy if needed.
    fn within(&mut self, target: Label, max_distance: usize) -> Label {
        let (Instruction { code, k, .. }, distance) = (self.reversed[target], self.distance(target));
        if distance <= max_distance {
            target
        } else if code == RETURN {
            self.add(RETURN, k, (0, 0))
        } else {
            self.add(JUMP, u32::try_from(distance).expect("the size of a profile is limited"), (0, 0))
        }
    }

    /// The nearest instruction that returns this verdict.
    fn verdict(&mut self, Verdict(verdict): Verdict) -> Label {
        let existing = self
            .reversed
            .iter()
            .rposition(|instruction| instruction.code == RETURN && instruction.k == verdict);
        existing.unwrap_or_else(|| self.add(RETURN, verdict, (0, 0)))
    }

    /// Adds a load of the word at `offset`, after which the program continues at `then`.
    fn load(&mut self, offset: u32, then: Label) -> Label {
        // A load can't jump, so `then`, or a jump to it, has to be the next instruction.
        self.within(then, 0);
        self.add(LOAD, offset, (0, 0))
    }

    /// Compares the loaded word. A comparison can skip at most 255 instructions.
    fn branch(&mut self, (code, k): (u16, u32), if_true: Label, if_false: Label) -> Label {
        // One less, since bringing the second target near may add an instruction in front of the first.
        let max_distance = usize::from(u8::MAX) - 1;
        let targets = [if_true, if_false].map(|target| self.within(target, max_distance));
        let skips = targets.map(|target| u8::try_from(self.distance(target)).expect("both targets are near"));
        self.add(code, k, skips.into())
    }

    /// Decides on the loaded system call number.
    fn search(&mut self, ranges: &[Range<'_>]) -> Label {
        if let [(_, verdict)] = ranges {
            return self.apply(*verdict);
        }
        let (lower, upper) = ranges.split_at(ranges.len() / 2);
        let (if_upper, if_lower) = (self.search(upper), self.search(lower));
        self.branch((JUMP_IF_AT_LEAST, upper[0].0), if_upper, if_lower)
    }

    /// The label of the instructions that carry out a verdict. `None`, an unlisted call, returns ENOSYS.
    fn apply(&mut self, verdict: Option<&SyscallAction>) -> Label {
        match verdict {
            None => self.verdict(Verdict::NOT_IMPLEMENTED),
            Some(SyscallAction::Allow) => self.verdict(Verdict::ALLOW),
            Some(SyscallAction::Deny) => self.verdict(Verdict::DENY),
            Some(SyscallAction::AllowValues(values)) => self.allow_values(values, Verdict::DENY),
            Some(SyscallAction::AllowKnownValues(values)) => {
                self.allow_values(values, Verdict::NOT_IMPLEMENTED)
            }
            Some(SyscallAction::DenyBits(bits)) => {
                let (deny, allow) = (self.verdict(Verdict::DENY), self.verdict(Verdict::ALLOW));
                let check = self.branch((JUMP_IF_ANY_BIT, *bits), deny, allow);
                self.load(LOW_AT, check)
            }
            Some(SyscallAction::Custom(decision)) => self.decide(decision),
        }
    }

    /// Allows a call if its first argument is one of `values`.
    fn allow_values(&mut self, values: &[u32], otherwise: Verdict) -> Label {
        let (refuse, allow) = (self.verdict(otherwise), self.verdict(Verdict::ALLOW));
        // Assembled backwards: at run time the argument's upper half must be 0, and then the lower half is compared.
        let compare = |next, value: &u32| self.branch((JUMP_IF_EQUAL, *value), allow, next);
        let comparisons = values.iter().rev().fold(refuse, compare);
        let low = self.load(LOW_AT, comparisons);
        let high = self.branch((JUMP_IF_EQUAL, 0), low, refuse);
        self.load(HIGH_AT, high)
    }

    fn decide(&mut self, decision: &Decision) -> Label {
        let mut next_rule = self.verdict(decision.otherwise);
        for rule in decision.rules.iter().rev() {
            let mut rest = self.verdict(rule.verdict);
            for condition in rule.conditions.iter().rev() {
                rest = self.test(*condition, rest, next_rule);
            }
            next_rule = rest;
        }
        next_rule
    }

    /// Compares the upper halves of argument and value, and the lower ones if those are equal.
    fn test(&mut self, condition: Condition, if_true: Label, if_false: Label) -> Label {
        // Three comparisons are the negations of others.
        let (jump, mask, if_true, if_false) = match condition.comparison {
            Comparison::Equal => (JUMP_IF_EQUAL, u64::MAX, if_true, if_false),
            Comparison::EqualIn(mask) => (JUMP_IF_EQUAL, mask, if_true, if_false),
            Comparison::NotEqual => (JUMP_IF_EQUAL, u64::MAX, if_false, if_true),
            Comparison::Greater => (JUMP_IF_GREATER, u64::MAX, if_true, if_false),
            Comparison::AtMost => (JUMP_IF_GREATER, u64::MAX, if_false, if_true),
            Comparison::AtLeast => (JUMP_IF_AT_LEAST, u64::MAX, if_true, if_false),
            Comparison::Less => (JUMP_IF_AT_LEAST, u64::MAX, if_false, if_true),
        };
        let (high_value, low_value) = halves(condition.value & mask);
        let (high_mask, low_mask) = halves(mask);
        let offset = condition.argument * ARGUMENT_SIZE;

        let low = self.branch((jump, low_value), if_true, if_false);
        let low = self.load_bits(LOW_AT + offset, low_mask, low);
        if !self.has_wide_arguments {
            return low;
        }

        let mut high = self.branch((JUMP_IF_EQUAL, high_value), low, if_false);
        if jump != JUMP_IF_EQUAL {
            high = self.branch((JUMP_IF_GREATER, high_value), if_true, high);
        }
        self.load_bits(HIGH_AT + offset, high_mask, high)
    }

    /// Like [`Assembler::load`], but keeps only the bits of `mask`.
    fn load_bits(&mut self, offset: u32, mask: u32, mut then: Label) -> Label {
        if mask != u32::MAX {
            self.within(then, 0);
            then = self.add(AND, mask, (0, 0));
        }
        self.load(offset, then)
    }
}

/// The upper and the lower half.
#[allow(clippy::cast_possible_truncation)]
fn halves(value: u64) -> (u32, u32) {
    ((value >> 32) as u32, value as u32)
}

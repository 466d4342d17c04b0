//! The rules of a profile for one system call: conditions on its arguments, and what the filter returns.

/// The return value of a seccomp program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict(pub u32);

impl Verdict {
    pub(super) const KILL_PROCESS: Verdict = Verdict(libc::SECCOMP_RET_KILL_PROCESS);
    pub(super) const KILL_THREAD: Verdict = Verdict(libc::SECCOMP_RET_KILL_THREAD);
    pub(super) const TRAP: Verdict = Verdict(libc::SECCOMP_RET_TRAP);
    pub(super) const LOG: Verdict = Verdict(libc::SECCOMP_RET_LOG);
    pub(super) const ALLOW: Verdict = Verdict(libc::SECCOMP_RET_ALLOW);
    pub(super) const DENY: Verdict = Verdict::error(libc::EPERM.cast_unsigned());
    pub(super) const NOT_IMPLEMENTED: Verdict = Verdict::error(libc::ENOSYS.cast_unsigned());

    pub(super) const fn error(number: u32) -> Verdict {
        Verdict(libc::SECCOMP_RET_ERRNO | number)
    }

    pub(super) const fn trace(number: u32) -> Verdict {
        Verdict(libc::SECCOMP_RET_TRACE | number)
    }

    /// Whether the call is executed.
    pub(super) fn allows(self) -> bool {
        self == Verdict::ALLOW || self == Verdict::LOG
    }

    /// The kernel's order of verdicts, the strictest first.
    pub(super) fn leniency(self) -> i32 {
        (self.0 & libc::SECCOMP_RET_ACTION_FULL).cast_signed()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    NotEqual,
    Less,
    AtMost,
    Equal,
    AtLeast,
    Greater,
    /// Equal in the bits of this mask.
    EqualIn(u64),
}

/// Compares an argument with a value, both unsigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    /// From 0 to 5.
    pub argument: u32,
    pub comparison: Comparison,
    pub value: u64,
}

impl Condition {
    fn holds_for(self, arguments: [u64; 6]) -> bool {
        let argument = arguments[self.argument as usize];
        match self.comparison {
            Comparison::NotEqual => argument != self.value,
            Comparison::Less => argument < self.value,
            Comparison::AtMost => argument <= self.value,
            Comparison::Equal => argument == self.value,
            Comparison::AtLeast => argument >= self.value,
            Comparison::Greater => argument > self.value,
            Comparison::EqualIn(mask) => argument & mask == self.value & mask,
        }
    }
}

/// A verdict that applies if all conditions hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub conditions: Vec<Condition>,
    pub verdict: Verdict,
}

/// The first rule that applies decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub rules: Vec<Rule>,
    pub otherwise: Verdict,
}

impl Decision {
    pub(super) fn always(verdict: Verdict) -> Decision {
        Decision { rules: Vec::new(), otherwise: verdict }
    }

    /// Combines the rules for one call. libseccomp: the first rule without conditions replaces all others. Where rules with
    /// conditions overlap, the strictest wins.
    pub(super) fn of(mut rules: Vec<Rule>, otherwise: Verdict) -> Decision {
        if let Some(rule) = rules.iter().find(|rule| rule.conditions.is_empty()) {
            return Decision::always(rule.verdict);
        }

        rules.sort_by_key(|rule| rule.verdict.leniency());
        Decision { rules, otherwise }
    }

    pub(super) fn verdict_for(&self, arguments: [u64; 6]) -> Verdict {
        for rule in &self.rules {
            if rule.conditions.iter().all(|condition| condition.holds_for(arguments)) {
                return rule.verdict;
            }
        }
        self.otherwise
    }
}

//! Device policy: the devices that a container may open, as a list of rules. It is written as lines for cgroup v1, or
//! attached as a BPF program for cgroup v2, before the container's first process exists. Pure functions.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::kernel::bpf::Instruction;

mod program;
#[cfg(test)]
mod tests;

/// Most rules of a policy; the program's jumps must fit, and real policies are far shorter.
const MAX_RULES: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    Block,
    Char,
}

/// Permitted operations on a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Access {
    pub read: bool,
    pub write: bool,
    /// Create a device node.
    pub mknod: bool,
}

impl Access {
    const ALL: Self = Self { read: true, write: true, mknod: true };
    const MKNOD: Self = Self { read: false, write: false, mknod: true };
}

/// A rule that allows devices; `None` matches any number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    pub kind: Kind,
    pub major: Option<u32>,
    pub minor: Option<u32>,
    pub access: Access,
}

/// Why a text is not a valid [`Rule`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a device rule; write it as \"c 10:200 rwm\" (c or b, major:minor or *, some of rwm)"
)]
pub struct InvalidRule {
    text: String,
}

/// The allowed devices; all others are denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    rules: Vec<Rule>,
}

impl Policy {
    /// The default policy (Mesos: the same list on v1 and v2): creating nodes of any device, which is harmless without
    /// opening them, and access to terminals, tun and the memory devices.
    #[must_use]
    pub fn standard() -> Self {
        let any = |kind| Rule { kind, major: None, minor: None, access: Access::MKNOD };
        let char = |major, minor| Rule { kind: Kind::Char, major: Some(major), minor, access: Access::ALL };
        let rules = vec![
            any(Kind::Char),
            any(Kind::Block),
            char(5, Some(1)),    // console
            char(4, Some(0)),    // tty0
            char(4, Some(1)),    // tty1
            char(136, None),     // pts/*
            char(5, Some(2)),    // ptmx
            char(10, Some(200)), // net/tun
            char(1, Some(3)),    // null
            char(1, Some(5)),    // zero
            char(1, Some(7)),    // full
            char(5, Some(0)),    // tty
            char(1, Some(9)),    // urandom
            char(1, Some(8)),    // random
        ];
        Self { rules }
    }

    /// Adds a rule. False when the policy is full.
    pub fn allow(&mut self, rule: Rule) -> bool {
        if self.rules.contains(&rule) {
            return true;
        }
        let room = self.rules.len() < MAX_RULES;
        if room {
            self.rules.push(rule);
        }
        room
    }

    /// The rules as lines for `devices.allow`, each to be written separately.
    #[must_use]
    pub fn v1_lines(&self) -> Vec<String> {
        self.rules.iter().map(ToString::to_string).collect()
    }

    /// The policy as a BPF program for cgroup v2.
    #[must_use]
    pub fn program(&self) -> Vec<Instruction> {
        program::compile(&self.rules)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |value: Option<u32>| value.map_or_else(|| "*".to_owned(), |value| value.to_string());
        let kind = if self.kind == Kind::Block { 'b' } else { 'c' };
        write!(f, "{kind} {}:{} ", number(self.major), number(self.minor))?;
        let letters = [(self.access.read, 'r'), (self.access.write, 'w'), (self.access.mknod, 'm')];
        letters.iter().filter(|(is_allowed, _)| *is_allowed).try_for_each(|(_, letter)| write!(f, "{letter}"))
    }
}

impl FromStr for Rule {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        parse(text).ok_or_else(|| InvalidRule { text: text.chars().take(80).collect() })
    }
}

fn parse(text: &str) -> Option<Rule> {
    let mut words = text.split_ascii_whitespace();
    let kind = match words.next()? {
        "c" => Kind::Char,
        "b" => Kind::Block,
        _ => return None,
    };
    let (major, minor) = words.next()?.split_once(':')?;
    let rule =
        Rule { kind, major: number(major, 12)?, minor: number(minor, 20)?, access: access(words.next()?)? };
    words.next().is_none().then_some(rule)
}

/// Parses `*`, or a decimal number of at most this many bits.
fn number(text: &str, bits: u32) -> Option<Option<u32>> {
    if text == "*" {
        return Some(None);
    }
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|value: &u32| plain && value >> bits == 0).map(Some)
}

fn access(text: &str) -> Option<Access> {
    let mut access = Access::default();
    for letter in text.chars() {
        let slot = match letter {
            'r' => &mut access.read,
            'w' => &mut access.write,
            'm' => &mut access.mknod,
            _ => return None,
        };
        if std::mem::replace(slot, true) {
            return None;
        }
    }
    (!text.is_empty()).then_some(access)
}

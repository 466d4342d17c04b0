//! The allowlist of devices that a container may open. It is written as lines for cgroup v1, or attached as a BPF program
//! for cgroup v2, before the container's first process exists. Pure functions.

use std::fmt;

use rustix::fs::{FileType, major, minor};

use crate::spec::{Device, DeviceAccess as Access};

mod program;
#[cfg(test)]
mod tests;

pub(crate) use program::compile;

/// The devices that every container may use. Mesos has the same list on v1 and v2. Creating a node of any device is
/// harmless as long as it can't be opened.
const ALLOWED: &[Rule] = &[
    Rule::mknod(Kind::Char),
    Rule::mknod(Kind::Block),
    Rule::char(5, Some(1)),    // console
    Rule::char(4, Some(0)),    // tty0
    Rule::char(4, Some(1)),    // tty1
    Rule::char(136, None),     // pts/*
    Rule::char(5, Some(2)),    // ptmx
    Rule::char(10, Some(200)), // net/tun
    Rule::char(1, Some(3)),    // null
    Rule::char(1, Some(5)),    // zero
    Rule::char(1, Some(7)),    // full
    Rule::char(5, Some(0)),    // tty
    Rule::char(1, Some(9)),    // urandom
    Rule::char(1, Some(8)),    // random
];

/// The rules of a container with these additional devices; all other devices are denied.
pub(crate) fn allowlist(devices: &[Device]) -> Vec<Rule> {
    let rule = |device: &Device| {
        let is_block = FileType::from_raw_mode(device.mode) == FileType::BlockDevice;
        Rule {
            kind: if is_block { Kind::Block } else { Kind::Char },
            major: Some(major(device.number)),
            minor: Some(minor(device.number)),
            access: device.access,
        }
    };
    ALLOWED.iter().copied().chain(devices.iter().map(rule)).collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Block,
    Char,
}

/// A rule that allows devices; `None` matches any number. It is displayed as a line of `devices.allow`.
#[derive(Clone, Copy)]
pub(crate) struct Rule {
    kind: Kind,
    major: Option<u32>,
    minor: Option<u32>,
    access: Access,
}

impl Rule {
    const fn mknod(kind: Kind) -> Self {
        Self { kind, major: None, minor: None, access: Access::Mknod }
    }

    const fn char(major: u32, minor: Option<u32>) -> Self {
        Self { kind: Kind::Char, major: Some(major), minor, access: Access::All }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |value: Option<u32>| value.map_or_else(|| "*".to_owned(), |value| value.to_string());
        let kind = if self.kind == Kind::Block { 'b' } else { 'c' };
        let access = match self.access {
            Access::Mknod => "m",
            Access::Read => "rm",
            Access::Write => "wm",
            Access::All => "rwm",
        };
        write!(f, "{kind} {}:{} {access}", number(self.major), number(self.minor))
    }
}

//! An operator's seccomp profile, and its filter for one container. The meaning of a profile is that of Docker with runc.
//!
//! For example, with the default action ERRNO and one entry that allows `read` (0) and `close` (3), `write` (1) returns EPERM.
//! `stat` (4) returns ENOSYS, as all calls above the last named one do: the profile is older than they are, and a C library
//! falls back to an older call only after that error.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use serde_json::Value;

use super::SyscallAction;
use super::architectures::{Architecture, is_system_call};
use super::filter::{Filter, Table};
use super::rules::{Comparison, Condition, Decision, Rule, Verdict};
use crate::spec::Capability;

mod format;
#[cfg(test)]
mod tests;

use format::{Circumstances, Document, Entry, KernelVersion};

const NATIVE: Architecture = Architecture::SUPPORTED[0];
/// The kernel's limit for one filter.
const MAX_INSTRUCTIONS: usize = 4096;
/// Most names in all entries. A name counts once for each condition of its entry.
const MAX_NAMES: usize = 10_000;
/// Higher numbers are calls of x32. They always return ENOSYS, or they would get around a list of denied calls.
const LAST_NUMBER: u32 = 0x3fff_ffff;
/// The bits with the operation in the first argument of a multiplexer. ipc(2) has a version above them.
const OPERATION_BITS: u64 = 0xffff;

/// Without these calls the init in front of a command can't start it, or would never notice its exit.
#[rustfmt::skip]
const NEEDED_BY_INIT: [&str; 13] = [
    "clone", "close", "execve", "execveat", "exit_group", "getpid", "getppid", "pipe2", "read", "rt_sigprocmask",
    "rt_sigtimedwait", "wait4", "write",
];

/// Why a profile can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProfileError {
    #[error("{0}")]
    Invalid(String),
    #[error("syscalls[{index}]: {why}")]
    InvalidEntry { index: usize, why: String },
    #[error("it is too large: its entries have more than {MAX_NAMES} names and conditions")]
    TooManyNames,
    #[error("it is too large: its filter has {0} instructions, and Linux takes {MAX_INSTRUCTIONS}")]
    TooLong(usize),
    #[error("it must allow {0}, which tepui needs to start a command and to wait for it")]
    DeniesInit(String),
}

/// A valid profile.
#[derive(Clone, Debug)]
pub struct Profile {
    default: Verdict,
    /// The ABIs of this machine that may be used.
    architectures: Vec<Architecture>,
    groups: Vec<CallGroup>,
}

/// The calls of one entry, with the rules for each of them.
#[derive(Clone, Debug)]
struct CallGroup {
    names: Vec<String>,
    rules: Vec<Rule>,
    includes: Circumstances,
    excludes: Circumstances,
}

impl Profile {
    /// Reads a profile in Docker's format.
    pub fn parse(json: Value) -> Result<Profile, ProfileError> {
        let document = Document::deserialize(format::normalized(json).map_err(ProfileError::Invalid)?);
        let document = document.map_err(|error| ProfileError::Invalid(error.to_string()))?;
        let Some(action) = &document.default_action else {
            return Err(ProfileError::Invalid("it has no 'defaultAction'".to_owned()));
        };
        let default = format::verdict(action, document.default_errno).map_err(ProfileError::Invalid)?;
        let architectures = architectures(&document).map_err(ProfileError::Invalid)?;

        let mut groups = Vec::new();
        let mut name_count = 0;
        for (index, json) in document.syscalls.into_iter().enumerate() {
            let invalid = |why| ProfileError::InvalidEntry { index, why };
            let entry = Entry::deserialize(json).map_err(|error| invalid(error.to_string()))?;
            name_count += entry.names.len().max(1) * entry.args.len().max(1);
            if name_count > MAX_NAMES {
                return Err(ProfileError::TooManyNames);
            }
            groups.push(CallGroup::read(entry, default).map_err(invalid)?);
        }
        Ok(Profile { default, architectures, groups })
    }

    /// The filter for a container with these bounding capabilities, on this host.
    pub fn compile(&self, bounding: &BTreeSet<Capability>) -> Result<Filter, ProfileError> {
        let kernel = KernelVersion::of_host();
        let groups = Vec::from_iter(self.groups.iter().filter(|group| group.applies(bounding, kernel)));

        let mut tables = Vec::new();
        for &architecture in &self.architectures {
            let decisions = self.decisions(&groups, architecture);
            if architecture == NATIVE {
                self.check_needs_of_init(&decisions)?;
            }
            tables.push(self.table(architecture, decisions));
        }

        let filter = Filter::compile(&tables);
        match filter.program().len() {
            length if length > MAX_INSTRUCTIONS => Err(ProfileError::TooLong(length)),
            _ => Ok(filter),
        }
    }

    /// The decisions on all named calls that an ABI has, by their numbers.
    fn decisions(&self, groups: &[&CallGroup], architecture: Architecture) -> BTreeMap<u32, Decision> {
        let mut rules = BTreeMap::<u32, Vec<Rule>>::new();
        for group in groups {
            for name in &group.names {
                if let Some(number) = architecture.number(name) {
                    rules.entry(number).or_default().extend_from_slice(&group.rules);
                }
                if let Some((multiplexer, operation)) = architecture.multiplexer(name)
                    && let Some(number) = architecture.number(multiplexer)
                {
                    let forwarded = group.rules.iter().filter_map(|rule| multiplexed(rule, operation));
                    rules.entry(number).or_default().extend(forwarded);
                }
            }
        }
        rules.into_iter().map(|(number, rules)| (number, Decision::of(rules, self.default))).collect()
    }

    fn table(&self, architecture: Architecture, mut decisions: BTreeMap<u32, Decision>) -> Table {
        let default = Decision::always(self.default);
        // runc: newer calls than the profile's return ENOSYS, unless the default action allows or traces them.
        if self.default.leniency() >= Verdict::trace(0).leniency() {
            decisions.insert(LAST_NUMBER, default.clone());
        }

        let listed =
            decisions.into_iter().map(|(number, decision)| (number, SyscallAction::Custom(decision)));
        Table { architecture, listed: listed.collect(), between: Some(SyscallAction::Custom(default)) }
    }

    fn check_needs_of_init(&self, decisions: &BTreeMap<u32, Decision>) -> Result<(), ProfileError> {
        let mut denied = Vec::new();
        for name in NEEDED_BY_INIT {
            let decision = NATIVE.number(name).and_then(|number| decisions.get(&number));
            let first_argument = if name == "clone" { libc::SIGCHLD.cast_unsigned().into() } else { 0 };
            let arguments = [first_argument, 0, 0, 0, 0, 0];
            if !decision.map_or(self.default, |decision| decision.verdict_for(arguments)).allows() {
                denied.push(name);
            }
        }
        if denied.is_empty() { Ok(()) } else { Err(ProfileError::DeniesInit(denied.join(", "))) }
    }
}

impl CallGroup {
    fn read(entry: Entry, default: Verdict) -> Result<CallGroup, String> {
        let verdict = format::verdict(&entry.action, entry.errno)?;
        let names = match (entry.name.is_empty(), entry.names.is_empty()) {
            (true, false) => entry.names,
            (false, true) => vec![entry.name],
            (false, false) => return Err("it has both 'name' and 'names'".to_owned()),
            (true, true) => return Err("its 'names' are missing or empty".to_owned()),
        };
        format::check_names("syscall", &names)?;
        format::check_names("architecture", entry.includes.arches.iter().chain(&entry.excludes.arches))?;
        // Docker ignores unknown names, and Mesos refuses them. Only here would a typo leave the call allowed.
        if default.allows()
            && !verdict.allows()
            && let Some(name) = names.iter().find(|name| !is_system_call(name))
        {
            return Err(format!("Unrecognized syscall '{}'", name.escape_debug()));
        }

        let conditions = entry.args.iter().map(format::Argument::condition).collect::<Result<Vec<_>, _>>()?;
        let arguments = BTreeSet::from_iter(conditions.iter().map(|condition| condition.argument));
        let rules = if verdict == default {
            // runc: such an entry doesn't override the others for its calls.
            Vec::new()
        } else if arguments.len() < conditions.len() {
            // runc: if an argument has several conditions, any one condition suffices.
            conditions.into_iter().map(|condition| Rule { conditions: vec![condition], verdict }).collect()
        } else {
            vec![Rule { conditions, verdict }]
        };
        Ok(CallGroup { names, rules, includes: entry.includes, excludes: entry.excludes })
    }

    /// Docker, Mesos: everything in `includes` must hold, and nothing in `excludes`. `arches` name the host's architecture.
    fn applies(&self, bounding: &BTreeSet<Capability>, kernel: KernelVersion) -> bool {
        let CallGroup { includes, excludes, .. } = self;
        let names_host = |arches: &[String]| arches.iter().any(|name| name == NATIVE.short_name());

        let is_included = (includes.arches.is_empty() || names_host(&includes.arches))
            && includes.caps.iter().all(|capability| bounding.contains(capability))
            && includes.min_kernel.is_none_or(|version| kernel >= version);
        let is_excluded = names_host(&excludes.arches)
            || excludes.caps.iter().any(|capability| bounding.contains(capability))
            || excludes.min_kernel.is_some_and(|version| kernel >= version);
        is_included && !is_excluded
    }
}

/// A call's rule for its multiplexer. The call's own arguments are hidden there, so conditions count as met for a denial, and
/// as unmet for a permission.
fn multiplexed(rule: &Rule, operation: u64) -> Option<Rule> {
    if rule.verdict.allows() && !rule.conditions.is_empty() {
        return None;
    }
    let condition =
        Condition { argument: 0, comparison: Comparison::EqualIn(OPERATION_BITS), value: operation };
    Some(Rule { conditions: vec![condition], verdict: rule.verdict })
}

/// The native ABI, and the 32-bit one if the profile lists it.
fn architectures(document: &Document) -> Result<Vec<Architecture>, String> {
    if !document.architectures.is_empty() && !document.arch_map.is_empty() {
        return Err("it has both 'architectures' and 'archMap'".to_owned());
    }

    let mut listed = Vec::from_iter(&document.architectures);
    let mut all = listed.clone();
    for family in &document.arch_map {
        all.extend(family.others.iter().chain([&family.architecture]));
        if family.architecture == NATIVE.profile_name() {
            listed.extend(&family.others);
        }
    }
    format::check_names("architecture", all.iter().copied())?;
    if let Some(name) = all.iter().find(|name| !name.starts_with("SCMP_ARCH_")) {
        return Err(format!("Unexpected architecture: '{}'", name.escape_debug()));
    }

    let is_used = |architecture: &Architecture| {
        *architecture == NATIVE || listed.iter().any(|name| *name == architecture.profile_name())
    };
    Ok(Architecture::SUPPORTED.into_iter().filter(is_used).collect())
}

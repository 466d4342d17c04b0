//! Resource limits (`setrlimit`) of the command, in two steps. Raising a hard limit needs a privilege, so the builder
//! raises its own, which its children inherit. The requested limits are set by the command's own process just before
//! `execve`, so that a low limit doesn't hinder the start.
use std::io;

use caps::{CapSet, Capability};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::outcome::{Failure, Stage};
use crate::spec::{self, ContainerSpec};

/// Default soft and hard limit of open files: the usual soft limit of a login shell, with room to raise it.
const OPEN_FILES: (u64, u64) = (1024, 524_288);

/// All limits of Linux (Mesos: `RLMT_*`).
const NAMES: [(&str, Resource); 16] = [
    ("RLIMIT_AS", Resource::As),
    ("RLIMIT_CORE", Resource::Core),
    ("RLIMIT_CPU", Resource::Cpu),
    ("RLIMIT_DATA", Resource::Data),
    ("RLIMIT_FSIZE", Resource::Fsize),
    ("RLIMIT_LOCKS", Resource::Locks),
    ("RLIMIT_MEMLOCK", Resource::Memlock),
    ("RLIMIT_MSGQUEUE", Resource::Msgqueue),
    ("RLIMIT_NICE", Resource::Nice),
    ("RLIMIT_NOFILE", Resource::Nofile),
    ("RLIMIT_NPROC", Resource::Nproc),
    ("RLIMIT_RSS", Resource::Rss),
    ("RLIMIT_RTPRIO", Resource::Rtprio),
    ("RLIMIT_RTTIME", Resource::Rttime),
    ("RLIMIT_SIGPENDING", Resource::Sigpending),
    ("RLIMIT_STACK", Resource::Stack),
];

/// One limit to be set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ParsedRlimit {
    pub resource: Resource,
    pub name: &'static str,
    pub limit: Rlimit,
}

/// The limits that a spec requests, and the default number of open files. `open_files` is the hard limit of the process
/// that sets them.
///
/// # Errors
/// A name is unknown or appears twice, or a soft limit is above the hard one.
pub(crate) fn wanted(spec: &ContainerSpec, open_files: Option<u64>) -> Result<Vec<ParsedRlimit>, Failure> {
    let mut limits: Vec<ParsedRlimit> = Vec::new();
    for limit in &spec.rlimits {
        let parsed = parse_rlimit(limit)?;
        if limits.iter().any(|other| other.resource == parsed.resource) {
            return Err(refused(format!("the resource limit {} is given twice", parsed.name)));
        }
        limits.push(parsed);
    }
    if !limits.iter().any(|parsed| parsed.resource == Resource::Nofile) {
        // Raising a hard limit needs a privilege that the keeper may lack.
        let hard = open_files.map_or(OPEN_FILES.1, |inherited| OPEN_FILES.1.min(inherited));
        let limit = Rlimit { current: Some(OPEN_FILES.0.min(hard)), maximum: Some(hard) };
        limits.push(ParsedRlimit { resource: Resource::Nofile, name: "RLIMIT_NOFILE", limit });
    }
    Ok(limits)
}

fn parse_rlimit(limit: &spec::Rlimit) -> Result<ParsedRlimit, Failure> {
    let entry = NAMES.iter().find(|(name, _)| *name == limit.name);
    let (name, resource) =
        entry.ok_or_else(|| refused(format!("the resource limit {:?} is unknown", limit.name)))?;
    if limit.soft > limit.hard {
        return Err(refused(format!("the soft limit of {name} is above the hard one")));
    }
    // `u64::MAX` means unlimited in the spec, and `None` does in rustix.
    let finite = |value: u64| (value != u64::MAX).then_some(value);
    let limit = Rlimit { current: finite(limit.soft), maximum: finite(limit.hard) };
    Ok(ParsedRlimit { resource: *resource, name, limit })
}

/// Raises the calling process' own hard limits where the spec requests more, and returns the limits for [`set`].
///
/// # Errors
/// As [`wanted`], and when the kernel refuses one.
pub(crate) fn raise(spec: &ContainerSpec) -> Result<Vec<ParsedRlimit>, Failure> {
    let limits = wanted(spec, getrlimit(Resource::Nofile).maximum)?;
    let unlimited = |limit: Option<u64>| limit.unwrap_or(u64::MAX);
    for parsed in &limits {
        let inherited = getrlimit(parsed.resource);
        if unlimited(parsed.limit.maximum) > unlimited(inherited.maximum) {
            let higher = Rlimit { current: inherited.current, maximum: parsed.limit.maximum };
            setrlimit(parsed.resource, higher)
                .map_err(|errno| not_taken(parsed, inherited.maximum, errno))?;
        }
    }
    Ok(limits)
}

/// Checks that a container of this process could get these limits, without changing any.
///
/// # Errors
/// The failure that its start would have.
pub fn check_rlimits(limits: &[spec::Rlimit]) -> Result<(), Failure> {
    let may_raise = caps::has_cap(None, CapSet::Effective, Capability::CAP_SYS_RESOURCE).unwrap_or(true);
    let nr_open =
        std::fs::read_to_string("/proc/sys/fs/nr_open").ok().and_then(|text| text.trim().parse().ok());
    for limit in limits {
        let parsed = parse_rlimit(limit)?;
        let inherited = getrlimit(parsed.resource).maximum;
        // Without `CAP_SYS_RESOURCE` no hard limit can be raised. With it, only open files have a ceiling.
        let ceiling = match parsed.resource {
            _ if !may_raise => inherited,
            Resource::Nofile => nr_open,
            _ => None,
        };
        if ceiling.is_some_and(|ceiling| limit.hard > ceiling) {
            return Err(not_taken(&parsed, inherited, rustix::io::Errno::PERM));
        }
    }
    Ok(())
}

/// Sets the limits of the calling process, whose hard limits [`raise`] has raised before.
pub(crate) fn set(limits: &[ParsedRlimit]) -> io::Result<()> {
    limits.iter().try_for_each(|parsed| Ok(setrlimit(parsed.resource, parsed.limit)?))
}

/// The failure for a limit that the kernel refused.
fn not_taken(parsed: &ParsedRlimit, inherited: Option<u64>, errno: rustix::io::Errno) -> Failure {
    let number = |value: Option<u64>| value.map_or_else(|| "unlimited".to_owned(), |value| value.to_string());
    let hint =
        if parsed.resource == Resource::Nofile { ", and the sysctl fs.nr_open is the maximum" } else { "" };
    refused(format!(
        "the kernel refused the resource limit {} (soft {}, hard {}): {errno}; more than the agent's own {} needs \
         CAP_SYS_RESOURCE{hint}",
        parsed.name,
        number(parsed.limit.current),
        number(parsed.limit.maximum),
        number(inherited)
    ))
}

fn refused(message: String) -> Failure {
    Failure::refused(Stage::Prepare, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::ContainerId;

    fn parse(limits: &[(&str, u64, u64)]) -> Result<Vec<ParsedRlimit>, Failure> {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        let limit = |(name, soft, hard): &(&str, u64, u64)| spec::Rlimit {
            name: (*name).to_owned(),
            soft: *soft,
            hard: *hard,
        };
        spec.rlimits = limits.iter().map(limit).collect();
        wanted(&spec, Some(20_000))
    }

    #[test]
    fn all_sixteen_rlimits_are_known_and_nofile_has_a_default() {
        let all: Vec<_> = NAMES.iter().map(|(name, _)| (*name, 1, u64::MAX)).collect();
        let got = parse(&all).unwrap();
        assert_eq!(got.len(), 16);
        assert!(got.iter().all(|parsed| parsed.limit == Rlimit { current: Some(1), maximum: None }));
        let default = parse(&[]).unwrap();
        assert_eq!(default[0].limit, Rlimit { current: Some(1024), maximum: Some(20_000) });
    }

    #[test]
    fn invalid_resource_limits_are_refused_by_name() {
        for (limits, word) in [
            (vec![("RLIMIT_WISDOM", 1, 1)], "RLIMIT_WISDOM"),
            (vec![("rlimit_core", 1, 1)], "rlimit_core"),
            (vec![("RLIMIT_CORE", 2, 1)], "RLIMIT_CORE"),
            (vec![("RLIMIT_CPU", 1, 1), ("RLIMIT_CPU", 1, 1)], "twice"),
        ] {
            assert!(parse(&limits).unwrap_err().message.contains(word));
        }
    }
}

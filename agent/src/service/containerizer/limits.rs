//! Resource limits of a container: cgroup limits and rlimits.

use std::collections::BTreeMap;

use model::services::{NOMINAL_CPU_MILLI, STACK_LABEL, label};
use model::{Milli, Resources};
use runtime::{Limits, Rlimit};
use wire::v1;
use wire::v1::r_limit_info::r_limit::Type as RlimitType;

use crate::config::{Config, Overhead};
use crate::logic::to_bytes;

/// Mesos: smallest memory limit of a container.
pub(super) const MIN_MEMORY: u64 = 32 << 20;
/// Mesos: smallest CPU time of a container in 100 ms.
pub(super) const MIN_CPU_MILLI: u64 = 10;
/// The CPU weight of a service with a nominal request, in thousandths of a CPU: that of an app or job with the defaults.
const SERVICE_WEIGHT_MILLI: u64 = 100;

/// The limits of a container. A resource without an entry in `explicit_limits` is limited to its requested amount. The
/// container gets `overhead` in addition.
pub(super) fn limits(
    config: &Config,
    resources: &Resources,
    explicit_limits: &BTreeMap<String, v1::value::Scalar>,
    overhead: Overhead,
) -> Result<Limits, String> {
    let limit = |name: &str| explicit_limits.get(name).map(|limit| limit.value);
    let add_if_requested =
        |amount: Milli, extra: Milli| if amount > Milli::ZERO { amount + extra } else { amount };

    let cpus = add_if_requested(resources.cpus(), overhead.cpus);
    let cpu_limit = match limit("cpus") {
        Some(value) if value.is_infinite() => None,
        Some(value) => Some(whole(milli("cpus", value)? + overhead.cpus).max(MIN_CPU_MILLI)),
        None => config.cgroups_enable_cfs.then_some(whole(cpus).max(MIN_CPU_MILLI)),
    };

    let mem = add_if_requested(resources.mem(), overhead.mem);
    let memory_request = (mem > Milli::ZERO).then(|| to_bytes(mem).max(MIN_MEMORY));
    let memory_limit = match limit("mem") {
        Some(value) if value.is_infinite() => None,
        Some(value) => Some(to_bytes(milli("mem", value)? + overhead.mem).max(MIN_MEMORY)),
        None => memory_request,
    };

    Ok(Limits {
        cpu_request_milli: (cpus > Milli::ZERO).then(|| whole(cpus)),
        cpu_limit_milli: cpu_limit,
        memory_request_bytes: memory_request,
        memory_limit_bytes: memory_limit,
        ..config.limits.clone()
    })
}

/// Raises the CPU weight of a stack's task with a nominal request and no limit, so that busy neighbours don't starve it.
pub(super) fn raise_nominal_weight(limits: &mut Limits, task: &v1::TaskInfo, resources: &Resources) {
    if label(task.labels.as_ref(), STACK_LABEL).is_some()
        && whole(resources.cpus()) == u64::from(NOMINAL_CPU_MILLI)
        && task.limits.get("cpus").is_some_and(|limit| limit.value.is_infinite())
    {
        limits.cpu_request_milli = limits.cpu_request_milli.max(Some(SERVICE_WEIGHT_MILLI));
    }
}

/// Converts the limit of the resource `name`. A negative one becomes zero.
fn milli(name: &str, value: f64) -> Result<Milli, String> {
    let milli = Milli::from_f64(value).ok_or(format!("The limit of {name} is out of range: {value}"))?;
    Ok(milli.max(Milli::ZERO))
}

/// Converts to thousandths, never below zero.
fn whole(amount: Milli) -> u64 {
    u64::try_from(amount.millis()).unwrap_or(0)
}

/// The rlimits that a task requests. Mesos: it sets both or neither of soft and hard; neither means unlimited.
pub(super) fn rlimits(task: &v1::TaskInfo) -> Result<Vec<Rlimit>, String> {
    let info = task.container.as_ref().and_then(|c| c.rlimit_info.as_ref());
    let mut rlimits = Vec::new();
    for limit in info.iter().flat_map(|i| &i.rlimits) {
        let kind = limit.r#type();
        if kind == RlimitType::Unknown {
            return Err("The task has a resource limit of an unknown type".to_owned());
        }
        let name = kind.as_str_name().replace("RLMT_", "RLIMIT_");
        let (soft, hard) = match (limit.soft, limit.hard) {
            (Some(soft), Some(hard)) if soft <= hard => (soft, hard),
            (None, None) => (u64::MAX, u64::MAX),
            _ => {
                return Err(format!(
                    "{name} needs a soft limit that does not exceed its hard limit, or else neither limit"
                ));
            }
        };
        rlimits.push(Rlimit { name, soft, hard });
    }
    Ok(rlimits)
}

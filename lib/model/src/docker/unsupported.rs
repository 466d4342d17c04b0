//! The options of `docker run` that are refused, with the reason.

use super::values;

/// Whether a value asks for what every container gets anyway.
pub(super) fn is_default(name: &str, value: &str) -> bool {
    match name {
        "volume-driver" => matches!(value, "" | "local"),
        // GPUs come from CDI specs, which need no special runtime.
        "runtime" => matches!(value, "runc" | "crun" | "nvidia"),
        "restart" => value == "no",
        "cgroupns" => value == "private",
        "isolation" => value == "default",
        "blkio-weight" => value == "0",
        "oom-kill-disable" | "publish-all" => values::flag(value) == Some(false),
        _ => false,
    }
}

/// Why an option is refused; `None` if Docker doesn't have it either.
pub(super) fn reason(name: &str) -> Option<&'static str> {
    Some(match name {
        "volume-driver" => "the only driver is local",
        "runtime" | "isolation" => "containers run in tepui's own runtime",
        "restart" => "the scheduler restarts tasks",
        "publish" | "publish-all" => "ports of the host are resources; use port mappings",
        "link" => "use service discovery, or add-host",
        "volumes-from" => "use a named volume, or a pod",
        "env-file" => "it would read a file of the agent; use env or a secret",
        "mac-address" | "ip6" | "link-local-ip" => "the network assigns these addresses",
        "uts" | "userns" | "cgroupns" => {
            "the agent's --isolation and the workload policy decide on this namespace"
        }
        "cgroup-parent" => "the agent manages the cgroups of its containers",
        "oom-kill-disable" => "cgroup v2 can't disable the OOM killer",
        "blkio-weight"
        | "blkio-weight-device"
        | "device-read-bps"
        | "device-read-iops"
        | "device-write-bps"
        | "device-write-iops" => "the agent's flags set the I/O limits of all containers",
        "cpu-rt-period" | "cpu-rt-runtime" => "cgroup v2 has no real-time limits",
        "device-cgroup-rule" => "name each device with the option device",
        "storage-opt" => "the resource disk limits disk usage",
        "use-api-socket" => "there is no Docker daemon",
        "cpu-count" | "cpu-percent" | "io-maxbandwidth" | "io-maxiops" => "it applies only to Windows",
        _ => return None,
    })
}

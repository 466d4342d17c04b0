//! The names of all fields that jobs have had in any version of Chronos.

use scheduling::json::{ObjectNames, plain};

pub static JOB: ObjectNames = ObjectNames {
    fields: &[
        "arguments",
        "async",
        "command",
        "concurrent",
        "constraints",
        "cpus",
        "dataJob",
        "dataProcessingJobType",
        "description",
        "disabled",
        "disk",
        "environmentVariables",
        "epsilon",
        "errorCount",
        "errorsSinceLastSuccess",
        "executor",
        "executorFlags",
        "group",
        "highPriority",
        "lastError",
        "lastSuccess",
        "lostAfter",
        "maxCompletionTime",
        "mem",
        "name",
        "owner",
        "ownerName",
        "parents",
        "retries",
        "runAsUser",
        "schedule",
        "scheduleTimeZone",
        "shell",
        "softError",
        "successCount",
        "taskInfoData",
        "uris",
    ],
    objects: &[
        ("container", &CONTAINER),
        ("fetch", &plain(&["cache", "executable", "extract", "output_file", "uri"])),
        ("secrets", &plain(&["file", "pullConfig", "source", "variable"])),
    ],
};

static CONTAINER: ObjectNames = ObjectNames {
    fields: &["forcePullImage", "image", "network", "networkName", "type"],
    objects: &[
        ("networkInfos", &NETWORK),
        ("parameters", &plain(&["key", "value"])),
        ("volumes", &plain(&["containerPath", "external", "hostPath", "mode"])),
    ],
};

static NETWORK: ObjectNames = ObjectNames {
    fields: &["labels", "name", "protocol"],
    objects: &[("portMappings", &plain(&["containerPort", "hostPort", "protocol"]))],
};

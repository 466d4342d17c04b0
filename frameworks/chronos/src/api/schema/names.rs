//! The names of all fields that jobs have had in any version of Chronos.

use scheduling::json::ObjectNames;

pub static JOB: ObjectNames = ObjectNames {
    fields: &[
        "arguments",
        "async",
        "command",
        "concurrent",
        "constraints",
        "container",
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
        "fetch",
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
        "secrets",
        "shell",
        "softError",
        "successCount",
        "taskInfoData",
        "uris",
    ],
    objects: &[("container", &CONTAINER), ("fetch", &FETCH), ("secrets", &SECRET)],
};

static SECRET: ObjectNames =
    ObjectNames { fields: &["file", "pullConfig", "source", "variable"], objects: &[] };

static CONTAINER: ObjectNames = ObjectNames {
    fields: &[
        "forcePullImage",
        "image",
        "network",
        "networkInfos",
        "networkName",
        "parameters",
        "type",
        "volumes",
    ],
    objects: &[("networkInfos", &NETWORK), ("parameters", &PARAMETER), ("volumes", &VOLUME)],
};

static NETWORK: ObjectNames = ObjectNames {
    fields: &["labels", "name", "portMappings", "protocol"],
    objects: &[("portMappings", &PORT_MAPPING)],
};

static PORT_MAPPING: ObjectNames =
    ObjectNames { fields: &["containerPort", "hostPort", "protocol"], objects: &[] };

static PARAMETER: ObjectNames = ObjectNames { fields: &["key", "value"], objects: &[] };

static VOLUME: ObjectNames =
    ObjectNames { fields: &["containerPath", "external", "hostPath", "mode"], objects: &[] };

static FETCH: ObjectNames =
    ObjectNames { fields: &["cache", "executable", "extract", "output_file", "uri"], objects: &[] };

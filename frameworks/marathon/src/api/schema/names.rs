//! The names of all fields that definitions of apps, pods and groups have had in any version of Marathon, and of fields
//! that only responses have, since clients send these back.

use scheduling::json::{ObjectNames, plain};

pub static GROUP: ObjectNames = ObjectNames {
    fields: &["id", "pods", "dependencies", "enforceRole", "scaleBy", "version", "versionInfo"],
    objects: &[("apps", &APP), ("groups", &GROUP)],
};

pub static APP: ObjectNames = ObjectNames {
    fields: &[
        "acceptedResourceRoles",
        // Responses wrap the app in this field, for which there is a separate message.
        "app",
        "args",
        "backoffFactor",
        "backoffSeconds",
        "check",
        "cmd",
        "constraints",
        "cpus",
        "dependencies",
        "deployments",
        "disk",
        "env",
        "executor",
        "executorResources",
        "gpus",
        "id",
        "instances",
        "killSelection",
        "labels",
        "lastTaskFailure",
        "maxLaunchDelaySeconds",
        "mem",
        "ports",
        "readinessCheckResults",
        "requirePorts",
        "role",
        "secrets",
        "storeUrls",
        "taskKillGracePeriodSeconds",
        "taskRateLimit",
        "taskStats",
        "tasks",
        "tasksHealthy",
        "tasksRunning",
        "tasksStaged",
        "tasksStats",
        "tasksUnhealthy",
        "tty",
        "uris",
        "user",
        "version",
        "versionInfo",
    ],
    objects: &[
        ("container", &CONTAINER),
        ("fetch", &plain(&["uri", "extract", "executable", "cache", "destPath"])),
        ("healthChecks", &HEALTH_CHECK),
        ("ipAddress", &ADDRESS),
        ("networks", &plain(&["name", "mode", "labels"])),
        ("portDefinitions", &plain(&["port", "labels", "name", "protocol"])),
        ("readinessChecks", &READINESS_CHECK),
        ("residency", &plain(&["relaunchEscalationTimeoutSeconds", "taskLostBehavior"])),
        ("resourceLimits", &plain(&["cpus", "mem"])),
        ("unreachableStrategy", &plain(&["inactiveAfterSeconds", "expungeAfterSeconds"])),
        ("upgradeStrategy", &plain(&["minimumHealthCapacity", "maximumOverCapacity"])),
    ],
};

static CONTAINER: ObjectNames = ObjectNames {
    // Marathon 0.6 had `image` and `options` here.
    fields: &["type", "linuxInfo", "image", "options"],
    objects: &[
        ("docker", &DOCKER),
        (
            "networkInterfaces",
            &plain(&["networkName", "interfaceName", "bootproto", "ipAddress", "netmask", "gateway"]),
        ),
        ("portMappings", &PORT_MAPPING),
        ("volumes", &VOLUME),
    ],
};

static VOLUME: ObjectNames = ObjectNames {
    fields: &["containerPath", "hostPath", "mode", "csi", "secret", "image"],
    objects: &[
        ("persistent", &PERSISTENT),
        ("external", &plain(&["name", "options", "provider", "shared", "size"])),
    ],
};

static PERSISTENT: ObjectNames = plain(&["type", "size", "maxSize", "profileName", "constraints"]);

static DOCKER: ObjectNames = ObjectNames {
    fields: &["credential", "forcePullImage", "image", "network", "privileged", "pullConfig"],
    objects: &[("parameters", &plain(&["key", "value"])), ("portMappings", &PORT_MAPPING)],
};

static PORT_MAPPING: ObjectNames =
    plain(&["containerPort", "hostPort", "labels", "name", "networkNames", "protocol", "servicePort"]);

static ADDRESS: ObjectNames =
    ObjectNames { fields: &["groups", "labels", "networkName"], objects: &[("discovery", &DISCOVERY)] };

static DISCOVERY: ObjectNames =
    ObjectNames { fields: &[], objects: &[("ports", &plain(&["number", "name", "protocol", "labels"]))] };

static HEALTH_CHECK: ObjectNames = ObjectNames {
    fields: &[
        "delaySeconds",
        "gracePeriodSeconds",
        "ignoreHttp1xx",
        "intervalSeconds",
        "ipProtocol",
        "maxConsecutiveFailures",
        "path",
        "port",
        "portIndex",
        "protocol",
        "timeoutSeconds",
    ],
    objects: &[("command", &plain(&["value"]))],
};

static READINESS_CHECK: ObjectNames = plain(&[
    "name",
    "protocol",
    "path",
    "portName",
    "intervalSeconds",
    "timeoutSeconds",
    "httpStatusCodesForReady",
    "preserveLastResponse",
]);

pub static POD: ObjectNames = ObjectNames {
    fields: &[
        "environment",
        "id",
        "labels",
        "legacySharedCgroups",
        "linuxInfo",
        "role",
        "secrets",
        "user",
        "version",
    ],
    objects: &[
        ("containers", &POD_CONTAINER),
        ("executorResources", &plain(&["cpus", "mem", "disk", "gpus"])),
        ("networks", &plain(&["name", "mode", "labels"])),
        ("scaling", &plain(&["kind", "instances", "maxInstances"])),
        ("scheduling", &SCHEDULING),
        ("volumes", &POD_VOLUME),
    ],
};

static POD_VOLUME: ObjectNames =
    ObjectNames { fields: &["name", "host", "secret"], objects: &[("persistent", &PERSISTENT)] };

static SCHEDULING: ObjectNames = ObjectNames {
    fields: &["killSelection"],
    objects: &[
        ("backoff", &plain(&["backoff", "backoffFactor", "maxLaunchDelay"])),
        ("placement", &PLACEMENT),
        ("unreachableStrategy", &plain(&["inactiveAfterSeconds", "expungeAfterSeconds"])),
        ("upgrade", &plain(&["minimumHealthCapacity", "maximumOverCapacity"])),
    ],
};

static PLACEMENT: ObjectNames = ObjectNames {
    fields: &["acceptedResourceRoles"],
    objects: &[("constraints", &plain(&["fieldName", "operator", "value"]))],
};

static POD_CONTAINER: ObjectNames = ObjectNames {
    fields: &["check", "environment", "labels", "linuxInfo", "name", "tty", "user"],
    objects: &[
        ("artifacts", &plain(&["uri", "extract", "executable", "cache", "destPath"])),
        ("endpoints", &plain(&["name", "containerPort", "hostPort", "protocol", "labels", "networkNames"])),
        ("exec", &EXEC),
        ("healthCheck", &POD_HEALTH_CHECK),
        ("image", &plain(&["kind", "id", "pullConfig", "forcePull", "labels"])),
        ("lifecycle", &plain(&["killGracePeriodSeconds"])),
        ("resourceLimits", &plain(&["cpus", "mem"])),
        ("resources", &plain(&["cpus", "mem", "disk", "gpus"])),
        ("volumeMounts", &plain(&["name", "mountPath", "readOnly"])),
    ],
};

static EXEC: ObjectNames =
    ObjectNames { fields: &["overrideEntrypoint"], objects: &[("command", &plain(&["shell", "argv"]))] };

static POD_HEALTH_CHECK: ObjectNames = ObjectNames {
    fields: &[
        "delaySeconds",
        "gracePeriodSeconds",
        "intervalSeconds",
        "maxConsecutiveFailures",
        "timeoutSeconds",
    ],
    objects: &[
        ("exec", &EXEC),
        ("http", &plain(&["endpoint", "path", "scheme"])),
        ("tcp", &plain(&["endpoint"])),
    ],
};

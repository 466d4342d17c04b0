//! The fields that definitions of pods have had in any version of Marathon.

use super::Shape::{Either, Flag, List, Map, Number, Object, Objects, Scalar, Text, Whole, Words};
use super::app::{
    FETCH, KILL_SELECTION, LINUX_INFO, NETWORK, PERSISTENT, SECRET_NAME, SECRET_SOURCE, UNREACHABLE_STRATEGY,
    UPGRADE_STRATEGY, VARIABLE,
};
use super::shared::{NAMED_VOLUME, RESOURCE_LIMITS};

crate::object_names! {
    /// The fields of a pod.
    pub POD = "Pod" requires [id, containers] {
        /// The pod's path, such as `/shop/web`.
        id: Text,
        /// The containers of each instance, which run on one agent and share their network.
        containers: Objects(&CONTAINER),
        /// The number of instances.
        scaling: Object(&SCALING),
        /// Placement, rolling updates and restarts.
        scheduling: Object(&SCHEDULING),
        /// The networks of each instance. Default: the host's, or that of the pod's team.
        networks: Objects(&NETWORK),
        /// The volumes that the containers mount.
        volumes: Objects(&VOLUME),
        /// Environment variables of all containers, each with a value or a reference to a secret.
        environment: Map(&VARIABLE),
        /// The secrets that the definition refers to, under names of your choice.
        secrets: Map(&Object(&SECRET_SOURCE)),
        /// The user of containers that name none.
        user: Scalar,
        /// Labels of the pod, including the `TEPUI_` options.
        labels: Map(&Scalar),
        /// The role whose quota the pod uses: the scheduler's, or the name of the pod's top-level group.
        role: Text,
        /// Resources of the executor, in addition to the containers'. Default and minimum: 0.1 CPUs, 32 MB of memory and
        /// 10 MB of disk.
        executorResources: Object(&RESOURCES),
        /// Whether the containers share one set of cgroup limits. Default: false.
        legacySharedCgroups: Flag,
        /// The IPC namespace that the containers share. `seccomp` belongs to each container.
        linuxInfo: Object(&LINUX_INFO),
    } hidden { resolvedImages, version };

    CONTAINER = "PodContainer" requires [name, resources] {
        /// The container's name, unique in the pod.
        name: Text,
        /// The container's image. Without it the command sees the host's files.
        image: Object(&IMAGE),
        /// The command. Default: that of the image.
        exec: Object(&EXEC),
        /// The resources that the container requests.
        resources: Object(&RESOURCES),
        /// Limits above the requested resources.
        resourceLimits: Object(&RESOURCE_LIMITS),
        /// The container's ports.
        endpoints: Objects(&ENDPOINT),
        /// Environment variables, which override the pod's.
        environment: Map(&VARIABLE),
        /// The user that runs the command.
        user: Scalar,
        /// A check that decides whether the instance gets traffic, and when it is replaced.
        healthCheck: Object(&HEALTH_CHECK),
        /// Where the pod's volumes are mounted.
        volumeMounts: Objects(&VOLUME_MOUNT),
        /// Files that are downloaded into the sandbox before the command starts.
        artifacts: Objects(&FETCH),
        /// Labels of the container's task, which also configure ingress and DNS aliases.
        labels: Map(&Scalar),
        /// How the container is stopped.
        lifecycle: Object(&LIFECYCLE),
        /// The container's seccomp profile and IPC namespace.
        linuxInfo: Object(&LINUX_INFO),
    } hidden { check, tty };

    IMAGE = "PodImage" requires [id] {
        /// The image's name, such as `nginx:1.27`.
        id: Text,
        /// The image's format.
        kind: Words(&["DOCKER"]),
        /// Whether the registry is asked even if the agent has the image. Default: false.
        forcePull: Flag,
        /// The secret with the registry's credentials, in the format of Docker's `config.json`.
        pullConfig: Object(&SECRET_NAME),
    } hidden { labels };

    EXEC = "Exec" requires [command] {
        /// What to run.
        command: Object(&COMMAND),
        /// Whether `argv` replaces the image's entrypoint instead of being passed to it. Default: false.
        overrideEntrypoint: Flag,
    };

    COMMAND = "PodCommand" {
        /// A command for the shell. Excludes `argv`.
        shell: Text,
        /// A program with its arguments.
        argv: List(&Text),
    };

    RESOURCES = "Resources" {
        /// CPUs. Default: 1.
        cpus: Number,
        /// Memory in MB. Default: 128.
        mem: Number,
        /// Disk space in MB. Default: 0.
        disk: Number,
        /// GPUs. Default: 0.
        gpus: Whole,
    };

    ENDPOINT = "Endpoint" requires [name] {
        /// The port's name, unique in the pod.
        name: Text,
        /// The port in the pod's network; not allowed in the host's.
        containerPort: Whole,
        /// The port of the agent; 0 takes any.
        hostPort: Whole,
        /// The protocols, such as `tcp` (default) and `udp`.
        protocol: List(&Text),
        /// Labels of the port; `VIP_0` gives it a virtual IP.
        labels: Map(&Scalar),
        /// The networks that the port applies to. Default: all.
        networkNames: List(&Text),
    };

    HEALTH_CHECK = "PodHealthCheck" {
        /// Sends an HTTP request. A check has exactly one of `http`, `tcp` and `exec`.
        http: Object(&HTTP_CHECK),
        /// Opens a connection.
        tcp: Object(&TCP_CHECK),
        /// Runs a command in the container, which passes with exit code 0.
        exec: Object(&EXEC),
        /// Seconds after the start during which failures don't count, until a check passes. Default: 300.
        gracePeriodSeconds: Whole,
        /// Seconds between two checks. Default: 60.
        intervalSeconds: Whole,
        /// Seconds after which a check fails; less than the interval. Default: 20.
        timeoutSeconds: Whole,
        /// The instance is killed after this many failures in a row; 0 means never. Default: 3.
        maxConsecutiveFailures: Whole,
        /// Seconds before the first check. Default: 15.
        delaySeconds: Whole,
    };

    HTTP_CHECK = "HttpCheck" requires [endpoint] {
        /// The name of one of the container's endpoints.
        endpoint: Text,
        /// The path of the request. Default: `/`.
        path: Text,
        /// The protocol of the request. Default: `HTTP`.
        scheme: Words(&["HTTP", "HTTPS"]),
    };

    TCP_CHECK = "TcpCheck" requires [endpoint] {
        /// The name of one of the container's endpoints.
        endpoint: Text,
    };

    VOLUME_MOUNT = "VolumeMount" requires [name, mountPath] {
        /// The name of one of the pod's volumes.
        name: Text,
        /// The path in the container; a relative one is in the sandbox.
        mountPath: Text,
        /// Whether the mount is read-only. Default: false.
        readOnly: Flag,
    };

    LIFECYCLE = "Lifecycle" {
        /// Seconds between SIGTERM and SIGKILL.
        killGracePeriodSeconds: Number,
    };

    VOLUME = "PodVolume" requires [name] {
        /// The volume's name. Without another field it is an empty directory that lasts as long as the instance.
        name: Text,
        /// Mounts this path of the host.
        host: Text,
        /// Reserves a persistent volume for each instance.
        persistent: Object(&PERSISTENT),
        /// Mounts a named volume.
        external: Object(&NAMED_VOLUME),
        /// Mounts this entry of `secrets` as a read-only file.
        secret: Text,
    };

    SCALING = "Scaling" {
        /// The number of instances, or `all` for one on each agent. Default: 1.
        instances: Either(&[Whole, Words(&["all"])]),
        /// The scaling policy, of which there is only one.
        kind: Words(&["fixed"]),
    } hidden { maxInstances };

    SCHEDULING = "Scheduling" {
        /// Which agents may run an instance.
        placement: Object(&PLACEMENT),
        /// The capacity bounds of a rolling update.
        upgrade: Object(&UPGRADE_STRATEGY),
        /// The delay before a failed instance is launched again.
        backoff: Object(&BACKOFF),
        /// When an instance on an unreachable agent is replaced; `disabled` means never.
        unreachableStrategy: Either(&[Object(&UNREACHABLE_STRATEGY), Words(&["disabled"])]),
        /// Which instances are stopped when the pod is scaled down. Default: `YOUNGEST_FIRST`.
        killSelection: KILL_SELECTION,
    };

    PLACEMENT = "Placement" {
        /// Placement rules.
        constraints: Objects(&CONSTRAINT),
        /// Which resources the pod may use: `*` for unreserved ones, its role for reserved ones.
        acceptedResourceRoles: List(&Text),
    };

    CONSTRAINT = "Constraint" requires [fieldName, operator] {
        /// `hostname`, or an attribute of agents.
        fieldName: Text,
        /// How the agents' values are compared.
        operator: Words(&["UNIQUE", "CLUSTER", "GROUP_BY", "LIKE", "UNLIKE", "MAX_PER", "IS"]),
        /// The operator's text, regular expression or number.
        value: Scalar,
    };

    BACKOFF = "Backoff" {
        /// The first delay in seconds. Default: 1.
        backoff: Number,
        /// The factor by which it grows with each failure. Default: 1.15.
        backoffFactor: Number,
        /// The longest delay in seconds. Default: 300.
        maxLaunchDelay: Number,
    };
}

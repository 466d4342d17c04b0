//! The fields that definitions of apps and groups have had in any version of Marathon, and those that only responses
//! have, since clients send these back.

use super::Shape::{self, Either, Flag, List, Map, Number, Object, Objects, Scalar, Text, Whole, Words};
use super::shared::{KEY_VALUE, NAMED_VOLUME, RESOURCE_LIMITS};

pub(super) static VARIABLE: Shape = Either(&[Scalar, Object(&SECRET_NAME)]);
pub(super) const KILL_SELECTION: Shape = Words(&["YOUNGEST_FIRST", "OLDEST_FIRST"]);
const PORT_PROTOCOL: Shape = Words(&["tcp", "udp", "udp,tcp", "tcp,udp"]);

crate::object_names! {
    /// The fields of a group.
    pub GROUP = "Group" {
        /// The group's path, such as `/shop`; that of a nested group may be relative.
        id: Text,
        /// The apps directly in the group, whose ids may be relative to it.
        apps: Objects(&APP),
        /// The pods directly in it. Only `tepui apply` creates them; the API ignores this field.
        // Not `Objects`, whose names are checked: responses have the pods' statuses here.
        pods: List(&Object(&super::POD)),
        /// The groups directly in it.
        groups: Objects(&GROUP),
        /// Paths of apps and groups that are deployed before any app of this group.
        dependencies: List(&Text),
        /// Whether new apps get the role named after the group; only for top-level groups.
        enforceRole: Flag,
    } hidden { scaleBy, version, versionInfo };

    /// The fields of an app.
    pub APP = "App" requires [id] {
        /// The app's path, such as `/shop/web`: lower-case letters, digits, dashes and dots.
        id: Text,
        /// A command for the shell. Excludes `args`.
        cmd: Text,
        /// A program with its arguments, or the arguments for the image's entrypoint.
        args: List(&Text),
        /// The user that runs the command. Default: the image's for type `DOCKER`, else the scheduler's.
        user: Scalar,
        /// Environment variables, each with a value or a reference to a secret.
        env: Map(&VARIABLE),
        /// The number of instances, or `all` for one on each agent. Default: 1.
        instances: Either(&[Whole, Words(&["all"])]),
        /// CPUs of each instance. Default: 1.
        cpus: Number,
        /// Memory of each instance in MB. Default: 128.
        mem: Number,
        /// Disk space of each instance's sandbox in MB. Default: 0.
        disk: Number,
        /// GPUs of each instance. Default: 0.
        gpus: Whole,
        /// Limits above the requested `cpus` and `mem`.
        resourceLimits: Object(&RESOURCE_LIMITS),
        /// The image, volumes and port mappings. Without it the command sees the host's files.
        container: Object(&CONTAINER),
        /// The networks of each instance. Default: the host's, or that of the app's team.
        networks: Objects(&NETWORK),
        /// The ports of an instance in the host's network. Default: one.
        portDefinitions: Objects(&PORT_DEFINITION),
        /// Whether the numbers in `portDefinitions` are the host ports too. Default: false.
        requirePorts: Flag,
        /// Checks that decide whether an instance gets traffic, and when it is replaced.
        healthChecks: Objects(&HEALTH_CHECK),
        /// At most one check that a new instance must pass before a deployment continues.
        readinessChecks: Objects(&READINESS_CHECK),
        /// Placement rules, each `[field, operator, value]`, with the field `hostname` or an attribute, and the operator
        /// `UNIQUE`, `CLUSTER`, `GROUP_BY`, `LIKE`, `UNLIKE`, `MAX_PER` or `IS`.
        constraints: List(&List(&Scalar)),
        /// Paths of apps and groups that are deployed before this app.
        dependencies: List(&Text),
        /// The secrets that the definition refers to, under names of your choice.
        secrets: Map(&Object(&SECRET_SOURCE)),
        /// Files that are downloaded into the sandbox before the command starts.
        fetch: Objects(&FETCH),
        /// Labels of the app and its tasks, which also configure ingress, DNS aliases and the `TEPUI_` options.
        labels: Map(&Scalar),
        /// The capacity bounds of a rolling update.
        upgradeStrategy: Object(&UPGRADE_STRATEGY),
        /// When an instance on an unreachable agent is replaced; `disabled` means never.
        unreachableStrategy: Either(&[Object(&UNREACHABLE_STRATEGY), Words(&["disabled"])]),
        /// Which instances are stopped when the app is scaled down. Default: `YOUNGEST_FIRST`.
        killSelection: KILL_SELECTION,
        /// Seconds between SIGTERM and SIGKILL.
        taskKillGracePeriodSeconds: Whole,
        /// Seconds before a failed instance is launched again for the first time. Default: 1.
        backoffSeconds: Whole,
        /// The factor by which that delay grows with each failure. Default: 1.15.
        backoffFactor: Number,
        /// The longest such delay in seconds. Default: 300.
        maxLaunchDelaySeconds: Whole,
        /// The role whose quota the app uses: the scheduler's, or the name of the app's top-level group.
        role: Text,
        /// Which resources the app may use: `*` for unreserved ones, its role for reserved ones.
        acceptedResourceRoles: List(&Text),
    } hidden {
        // Responses wrap the app in `app`, for which there is a separate message.
        app, check, deployments, executor, executorResources, lastTaskFailure, ports, readinessCheckResults, storeUrls,
        taskRateLimit, taskStats, tasks, tasksHealthy, tasksRunning, tasksStaged, tasksStats, tasksUnhealthy, tty, uris,
        progress, resolvedImages, version, versionInfo, ipAddress: Object(&ADDRESS), residency: Object(&RESIDENCY),
    };

    CONTAINER = "Container" {
        /// `DOCKER` (default) needs an image and takes options of `docker run`; `MESOS` also works without an image.
        type: Words(&["DOCKER", "MESOS"]),
        /// The image and its options.
        docker: Object(&DOCKER),
        /// The directories and files that are mounted in the container.
        volumes: Objects(&VOLUME),
        /// The ports of an instance in the bridge network or an overlay network.
        portMappings: Objects(&PORT_MAPPING),
        /// The seccomp profile and the IPC namespace of a container of the type `MESOS`.
        linuxInfo: Object(&LINUX_INFO),
    } hidden {
        // Marathon 0.6 had `image` and `options` here.
        image, options, networkInterfaces: Objects(&INTERFACE),
    };

    pub(super) LINUX_INFO = "LinuxInfo" {
        /// Replaces the agent's seccomp filter, if the agent allows privileged containers.
        seccomp: Object(&SECCOMP),
        /// The IPC namespace and `/dev/shm`.
        ipcInfo: Object(&IPC_INFO),
    };

    SECCOMP = "Seccomp" {
        /// A file in the agent's `--seccomp_config_dir`.
        profileName: Text,
        /// Whether the container has no filter; required without `profileName`. Default: false.
        unconfined: Flag,
    };

    IPC_INFO = "IpcInfo" requires [mode] {
        /// `SHARE_PARENT` shares the host's namespace, or for a pod's container that of the pod.
        mode: Words(&["PRIVATE", "SHARE_PARENT"]),
        /// The size of a private `/dev/shm` in MB.
        shmSize: Whole,
    };

    DOCKER = "Docker" requires [image] {
        /// The image's name, such as `nginx:1.27`.
        image: Text,
        /// Whether the registry is asked even if the agent has the image. Default: false.
        forcePullImage: Flag,
        /// The secret with the registry's credentials, in the format of Docker's `config.json`.
        pullConfig: Object(&SECRET_NAME),
        /// Whether the container has all privileges of the host's root, if the agent allows that. Default: false.
        privileged: Flag,
        /// Options of `docker run`, such as `entrypoint` and `workdir`.
        parameters: Objects(&KEY_VALUE),
    } hidden { credential, network, portMappings: Objects(&PORT_MAPPING) };

    VOLUME = "Volume" requires [containerPath] {
        /// The path in the container; a relative one is in the sandbox.
        containerPath: Text,
        /// Whether the mount is writable; required except for a secret.
        mode: Words(&["RW", "RO"]),
        /// Mounts this path of the host, or of the sandbox if it is relative.
        hostPath: Text,
        /// Reserves a persistent volume for each instance; `containerPath` is then its name in the sandbox.
        persistent: Object(&PERSISTENT),
        /// Mounts a named volume.
        external: Object(&NAMED_VOLUME),
        /// Mounts the files of this image.
        image: Text,
        /// Mounts this entry of `secrets` as a read-only file.
        secret: Text,
        /// The permissions of that file, as octal digits in quotes. Default: `"0444"`.
        fileMode: Text,
    } hidden { csi };

    pub(super) PERSISTENT = "PersistentVolume" requires [size] {
        /// The size in MB.
        size: Whole,
        /// The kind of disk. Default: `root`.
        type: Words(&["root", "path", "mount"]),
        /// The size in MB of the largest mount disk that it may take.
        maxSize: Whole,
        /// The profile that the disk must have.
        profileName: Text,
        /// Rules for the disk's path, each `[path, LIKE or UNLIKE, expression]`.
        constraints: List(&List(&Text)),
    };

    pub(super) NETWORK = "NetworkAttachment" {
        /// An overlay network (`container`, the default), the agent's bridge network, or the host's network.
        mode: Words(&["container", "container/bridge", "host"]),
        /// The name of the overlay or CNI network.
        name: Text,
        /// Labels for a CNI plugin; `ipAddress` chooses the first instance's address, and `interfaceName` the interface's name.
        labels: Map(&Scalar),
    };

    PORT_DEFINITION = "PortDefinition" {
        /// The service port, by which load balancers identify the app; 0 (default) assigns one.
        port: Whole,
        /// The port's name in variables, SRV records and readiness checks.
        name: Text,
        /// The transport protocols. Default: `tcp`.
        protocol: PORT_PROTOCOL,
        /// Labels of the port; `VIP_0` gives it a virtual IP.
        labels: Map(&Scalar),
    };

    PORT_MAPPING = "PortMapping" {
        /// The port in the container; 0 (default) means the same as the host port.
        containerPort: Whole,
        /// The port of the agent that is forwarded to it; 0 takes any.
        hostPort: Whole,
        /// The port by which load balancers identify the app; 0 (default) assigns one.
        servicePort: Whole,
        /// The port's name in variables, SRV records and readiness checks.
        name: Text,
        /// The transport protocols. Default: `tcp`.
        protocol: PORT_PROTOCOL,
        /// Labels of the port; `VIP_0` gives it a virtual IP.
        labels: Map(&Scalar),
        /// The networks that the mapping applies to. Default: all.
        networkNames: List(&Text),
    };

    HEALTH_CHECK = "HealthCheck" {
        /// The scheduler runs `HTTP` (default), `HTTPS` and `TCP` checks, and the agent all others.
        protocol: Words(&["HTTP", "HTTPS", "TCP", "COMMAND", "MESOS_HTTP", "MESOS_HTTPS", "MESOS_TCP"]),
        /// The path of an HTTP request. Default: `/`.
        path: Text,
        /// Which of the app's ports is checked, counted from 0. Default: 0.
        portIndex: Whole,
        /// The number of the port to check, instead of `portIndex`.
        port: Whole,
        /// The command of a `COMMAND` check, which runs in the container and passes with exit code 0.
        command: Either(&[Object(&CHECK_COMMAND), Text]),
        /// Seconds after the start during which failures don't count, until a check passes. Default: 300.
        gracePeriodSeconds: Whole,
        /// Seconds between two checks. Default: 60.
        intervalSeconds: Whole,
        /// Seconds after which a check fails. Default: 20.
        timeoutSeconds: Whole,
        /// The instance is killed after this many failures in a row; 0 means never. Default: 3.
        maxConsecutiveFailures: Whole,
        /// Seconds before the agent's first check. Default: 15.
        delaySeconds: Whole,
        /// Whether a response with a status of 1xx leaves the health as it is. Default: false.
        ignoreHttp1xx: Flag,
        /// The IP version of a check by the agent. Default: `IPv4`.
        ipProtocol: Words(&["IPv4", "IPv6"]),
    };

    CHECK_COMMAND = "CheckCommand" {
        /// A command for the shell, or with `arguments` the program. Default: the first of `arguments`.
        value: Text,
        /// A program with its arguments, which runs without a shell.
        arguments: List(&Text),
    };

    READINESS_CHECK = "ReadinessCheck" {
        /// The check's name in its results. Default: `readinessCheck`.
        name: Text,
        /// The protocol of the request. Default: `HTTP`.
        protocol: Words(&["HTTP", "HTTPS"]),
        /// The path of the request. Default: `/`.
        path: Text,
        /// The name of the port to check. Default: `http-api`.
        portName: Text,
        /// Seconds between two checks. Default: 30.
        intervalSeconds: Whole,
        /// Seconds after which a check fails; less than the interval. Default: 10.
        timeoutSeconds: Whole,
        /// The statuses that mean ready. Default: 200.
        httpStatusCodesForReady: List(&Whole),
        /// Whether results include the last response. Default: false.
        preserveLastResponse: Flag,
    };

    pub(super) SECRET_SOURCE = "SecretSource" requires [source] {
        /// The secret's path, such as `/shop/db-password`.
        source: Text,
    };

    pub(super) SECRET_NAME = "SecretReference" requires [secret] {
        /// The name of an entry of `secrets`.
        secret: Text,
    };

    pub(super) FETCH = "Download" requires [uri] {
        /// The file's URL, or its path on the agent.
        uri: Text,
        /// Whether an archive is unpacked. Default: true.
        extract: Flag,
        /// Whether the file is made executable. Default: false.
        executable: Flag,
        /// Whether the agent keeps the file for other tasks. Default: false.
        cache: Flag,
        /// The file's name in the sandbox. Default: that in the URL.
        destPath: Text,
    };

    pub(super) UPGRADE_STRATEGY = "UpgradeStrategy" {
        /// The fraction of the instances that keeps serving, from 0 to 1. Default: 1, or 0.5 with a volume that can't be shared.
        minimumHealthCapacity: Number,
        /// The fraction of instances that may run in addition, from 0 to 1. Default: 1, or 0 with such a volume.
        maximumOverCapacity: Number,
    };

    pub(super) UNREACHABLE_STRATEGY = "UnreachableStrategy" {
        /// Seconds after which an unreachable instance is replaced. Default: 0.
        inactiveAfterSeconds: Whole,
        /// Seconds after which it is no longer listed; at least `inactiveAfterSeconds`. Default: 0.
        expungeAfterSeconds: Whole,
    };

    ADDRESS = "IpAddress" {} hidden { groups, labels, networkName, discovery: Object(&DISCOVERY) };
    DISCOVERY = "Discovery" {} hidden { ports: Objects(&DISCOVERY_PORT) };
    DISCOVERY_PORT = "DiscoveryPort" {} hidden { number, name, protocol, labels };
    INTERFACE = "Interface" {} hidden { networkName, interfaceName, bootproto, ipAddress, netmask, gateway };
    RESIDENCY = "Residency" {} hidden { relaunchEscalationTimeoutSeconds, taskLostBehavior };
}

//! The fields that jobs have had in any version of Chronos.

use super::Shape::{Either, Flag, List, Map, Number, Object, Objects, Scalar, Text, Whole, Words};
use super::shared::{KEY_VALUE, NAMED_VOLUME, RESOURCE_LIMITS};

crate::object_names! {
    /// The fields of a job.
    pub JOB = "Job" requires [name] {
        /// The job's name, unique in the cluster.
        name: Text,
        /// The path whose permissions, secrets and volumes apply, such as `/shop`. Default: `/`.
        group: Text,
        /// A cron line such as `30 2 * * *`, or an interval such as `R/2026-03-01T12:00:00Z/PT36H`. Without it and
        /// `parents` the job runs once, immediately.
        schedule: Text,
        /// The schedule's time zone, such as `Europe/Berlin`. Default: UTC.
        scheduleTimeZone: Text,
        /// Names of jobs: this one runs each time that all of them have completed. Excludes `schedule`.
        parents: List(&Text),
        /// A command for the shell, or a URL to download and run. Default: that of the image.
        command: Text,
        /// Whether a shell runs `command`. Default: true. Otherwise it is a program, or with an explicit container
        /// type `DOCKER` the first argument for the image's entrypoint.
        shell: Flag,
        /// Arguments for the command, or without one for the image's entrypoint.
        arguments: List(&Text),
        /// The user that runs the command. Default: the image's for type `DOCKER`, else the scheduler's.
        runAsUser: Text,
        /// Environment variables, as a map or a list.
        environmentVariables: Either(&[Map(&Scalar), Objects(&VARIABLE)]),
        /// The secrets that a run gets.
        secrets: Objects(&SECRET),
        /// CPUs of each run. Default: 0.1.
        cpus: Number,
        /// Memory of each run in MB. Default: 128.
        mem: Number,
        /// Disk space of each run's sandbox in MB. Default: 256.
        disk: Number,
        /// Limits above the requested `cpus` and `mem`.
        resourceLimits: Object(&RESOURCE_LIMITS),
        /// The image, networks and volumes. Without it the command sees the host's files.
        container: Object(&CONTAINER),
        /// Placement rules, each `[field, operator, value]`, with the field `hostname` or an attribute, and the operator
        /// `EQUALS`, `LIKE` or `UNLIKE`.
        constraints: List(&List(&Scalar)),
        /// Files that are downloaded into the sandbox before the command starts.
        fetch: Objects(&FETCH),
        /// How often a failed run is retried. Default: 2.
        retries: Whole,
        /// Seconds after which a run is killed. Default: no limit.
        maxCompletionTime: Whole,
        /// How late a run may start, as a period such as `PT15M` or in seconds. Default: until the next run is due.
        epsilon: Either(&[Text, Whole]),
        /// How long a run's agent may be unreachable before the run is given up, as a period or in seconds.
        lostAfter: Either(&[Text, Whole]),
        /// Whether runs may overlap. Default: false.
        concurrent: Flag,
        /// Whether the job is kept from running. Default: false.
        disabled: Flag,
        /// Whether dependent jobs run even after this one has failed. Default: false.
        softError: Flag,
        /// Whether the job gets resources before other jobs. Default: false.
        highPriority: Flag,
        /// Labels of the job, which its tasks don't get.
        labels: Map(&Scalar),
        /// Who is notified of failures, separated by commas.
        owner: Text,
        /// The owner's name, for people.
        ownerName: Text,
        /// What the job does, for people.
        description: Text,
    } hidden {
        async, dataJob, dataProcessingJobType, errorCount, errorsSinceLastSuccess, executor, executorFlags, lastError,
        lastSuccess, successCount, taskInfoData, uris,
    };

    VARIABLE = "JobVariable" requires [name] {
        /// The variable's name.
        name: Text,
        /// Its value.
        value: Scalar,
    };

    SECRET = "JobSecret" requires [source] {
        /// The secret's path, such as `/shop/db-password`.
        source: Text,
        /// The variable that gets the value. An entry has exactly one of `variable`, `file` and `pullConfig`.
        variable: Text,
        /// The path of a read-only file with the value; a relative one is in the sandbox.
        file: Text,
        /// The permissions of that file, as octal digits in quotes. Default: `"0444"`.
        fileMode: Text,
        /// Whether the value is the `config.json` with the credentials for the image's registry.
        pullConfig: Flag,
    };

    CONTAINER = "JobContainer" {
        /// `DOCKER` (default) needs an image and takes options of `docker run`; `MESOS` also works without an image.
        type: Words(&["DOCKER", "MESOS"]),
        /// The image's name, such as `postgres:17`.
        image: Text,
        /// Whether the registry is asked even if the agent has the image. Default: false.
        forcePullImage: Flag,
        /// The host's network (default), the agent's bridge network, or with `USER` those in `networkInfos`.
        network: Words(&["HOST", "BRIDGE", "USER"]),
        /// The overlay networks and port mappings.
        networkInfos: Objects(&NETWORK),
        /// The directories that are mounted in the container.
        volumes: Objects(&VOLUME),
        /// Options of `docker run`, such as `entrypoint` and `workdir`.
        parameters: Objects(&KEY_VALUE),
    } hidden { networkName };

    NETWORK = "JobNetwork" {
        /// The name of the overlay or CNI network.
        name: Text,
        /// Labels for a CNI plugin, as a map or a list.
        labels: Either(&[Map(&Scalar), Objects(&KEY_VALUE)]),
        /// Ports of the agent that are forwarded to the container.
        portMappings: Objects(&PORT_MAPPING),
    } hidden { protocol };

    PORT_MAPPING = "JobPortMapping" requires [containerPort] {
        /// The port in the container.
        containerPort: Whole,
        /// The port of the agent; 0 (default) takes any.
        hostPort: Whole,
        /// The transport protocol. Default: `tcp`.
        protocol: Words(&["tcp", "udp"]),
    };

    VOLUME = "JobVolume" requires [containerPath] {
        /// The path in the container; a relative one is in the sandbox.
        containerPath: Text,
        /// Whether the mount is writable. Default: `RW`.
        mode: Words(&["RW", "RO"]),
        /// Mounts this path of the host.
        hostPath: Text,
        /// Mounts a named volume.
        external: Object(&NAMED_VOLUME),
        /// Mounts the files of this image.
        image: Text,
    };

    FETCH = "JobDownload" requires [uri] {
        /// The file's URL, or its path on the agent.
        uri: Text,
        /// Whether an archive is unpacked. Default: true.
        extract: Flag,
        /// Whether the file is made executable. Default: false.
        executable: Flag,
        /// Whether the agent keeps the file for other tasks. Default: false.
        cache: Flag,
        /// The file's name in the sandbox. Default: that in the URL.
        output_file: Text,
    };
}

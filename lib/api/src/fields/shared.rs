//! The objects that definitions of both apps and jobs have.

use super::Shape::{Either, Flag, Map, Number, Objects, Scalar, Text, Words};

crate::object_names! {
    /// The field `resourceLimits`.
    pub RESOURCE_LIMITS = "ResourceLimits" {
        /// CPUs that a task may use when they are idle; at least its request.
        cpus: Either(&[Number, Words(&["unlimited"])]),
        /// Memory in MB above which a task is OOM-killed; at least its request.
        mem: Either(&[Number, Words(&["unlimited"])]),
    };

    /// An option of `docker run`, or an entry of a map that is written as a list.
    pub KEY_VALUE = "KeyValue" requires [key] {
        /// The name; for an option of `docker run`, without its leading dashes.
        key: Text,
        /// The value.
        value: Scalar,
    };

    /// The field `external` of a volume.
    pub NAMED_VOLUME = "NamedVolume" requires [name] {
        /// The volume's name, or its path such as `shop/data`.
        name: Text,
        /// `dvdi` (default) or `local`, which mean the same: a directory on the task's agent.
        provider: Text,
        /// With `create: "false"` a task fails where the volume is missing; with `copy: "false"` an empty volume doesn't
        /// get the image's files. `subpath` mounts only that directory or file of the volume.
        options: Either(&[Map(&Scalar), Objects(&KEY_VALUE)]),
        /// Whether an old and a new instance of an app may use it at the same time. Default: false.
        shared: Flag,
    } hidden { size };
}

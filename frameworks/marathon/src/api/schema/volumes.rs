//! Reads persistent volumes, and checks the rules for apps and pods that have some, with Marathon's messages.

use std::collections::BTreeSet;

use scheduling::json::Field;

use crate::logic::spec::{
    Constraint, Count, DiskType, Operator, PersistentVolume, Share, Spec, UnreachableStrategy, VolumeMode,
};

/// Persistence ids are names of directories: the app's path, the volume's name and 38 more bytes.
const MAX_ID_LENGTH: usize = 255 - 38;

/// Reads the field `persistent` of a volume; `None` if it is missing.
pub(super) fn read(field: &Field<'_>) -> Option<PersistentVolume> {
    let field = field.object()?;
    let size = field.get("size").required("the size in MB is needed");
    let types = [("root", DiskType::Root), ("path", DiskType::Path), ("mount", DiskType::Mount)];
    let volume = PersistentVolume {
        r#type: field.get("type").word(&types).unwrap_or_default(),
        size: size.whole().unwrap_or(1),
        max_size: field.get("maxSize").whole(),
        profile_name: field.get("profileName").filled_text(),
        constraints: field.get("constraints").items().iter().filter_map(read_constraint).collect(),
    };

    if volume.size == 0 {
        size.refuse("got 0, expected more than 0");
    }
    if volume.max_size.is_some() && volume.r#type != DiskType::Mount {
        field.refuse("Only mount volumes can have maxSize");
    }
    if volume.max_size.is_some_and(|max_size| max_size <= volume.size) {
        field.refuse("Max size must be larger than size");
    }
    if !volume.constraints.is_empty() && volume.r#type == DiskType::Root {
        field.refuse("Constraints on root volumes are not supported");
    }
    Some(volume)
}

fn read_constraint(field: &Field<'_>) -> Option<Constraint> {
    let constraint =
        Constraint::from_items(&field.texts()?).map_err(|why| field.refuse(&why.to_string())).ok()?;
    if constraint.field != "path" {
        field.refuse_because("Unsupported field", "constraints of volumes have the field 'path'");
    } else if !matches!(constraint.operator, Operator::Like | Operator::Unlike) {
        field.refuse("Operator must be one of LIKE, UNLIKE");
    }
    Some(constraint)
}

/// Checks where an app's persistent volume is mounted.
pub(super) fn check_mount(volume: &Field<'_>, path: &str, mode: VolumeMode) {
    let field = volume.below("/containerPath");
    if path.contains('/') {
        let why =
            "it is a name in the sandbox; a second volume with this name as its hostPath mounts it elsewhere";
        field.refuse_because("value must not contain \"/\"", why);
    } else if matches!(path, "." | "..") {
        field.refuse("must not be . or ..");
    } else if path.contains(|c: char| c == '#' || c == '\\' || c.is_control()) {
        field.refuse("must not contain #, \\ or control characters");
    }
    if mode != VolumeMode::Rw {
        volume.refuse_at("/mode", "does not equal RW");
    }
    volume.refuse_given(&["hostPath"], "a persistent volume can't have a hostPath");
}

/// The fields of a definition that differ between apps and pods.
pub(super) struct Fields<'a> {
    pub volumes: Field<'a>,
    pub upgrade: Field<'a>,
    pub accepted_roles: Field<'a>,
    pub instances: Field<'a>,
}

/// Checks an app or a pod that has persistent volumes. `id_length` is the length of its path.
pub(super) fn check_resident(
    app: &Field<'_>,
    fields: &Fields<'_>,
    id_length: usize,
    spec: &Spec,
    count: Count,
) {
    if !spec.is_resident() {
        return;
    }

    let kind = if spec.is_pod() { "pod" } else { "app" };
    let mut names = BTreeSet::new();
    if !spec.persistent_volumes().all(|(name, _)| names.insert(name)) {
        fields.volumes.refuse("volume names must be unique");
    }
    if names.iter().any(|name| id_length + name.len() > MAX_ID_LENGTH) {
        fields
            .volumes
            .refuse(&format!("the name of a persistent volume is too long, together with the {kind}'s id"));
    }

    let over_capacity = spec.upgrade_strategy.maximum_over_capacity;
    if over_capacity != Share::NONE {
        let rule = format!("got {:?}, expected 0.0", over_capacity.as_f64());
        fields
            .upgrade
            .below("/maximumOverCapacity")
            .refuse_because(&rule, "two instances can't share persistent volumes");
    }
    if spec.unreachable_strategy != UnreachableStrategy::Disabled {
        let subject = if spec.is_pod() { "pods with persistent volumes" } else { "resident tasks" };
        app.refuse(&format!("unreachableStrategy must be disabled for {subject}"));
    }

    if spec.accepted_resource_roles.iter().flatten().any(|role| role != "*") {
        fields
            .accepted_roles
            .refuse(&format!("A resident {kind} must have `acceptedResourceRoles = [\"*\"]`."));
    }
    if spec.role.as_deref() == Some("*") {
        let rule = format!("Resident {kind}s cannot have the role *");
        app.below("/role").refuse_because(&rule, "resources can't be reserved for this role; omit the role");
    }
    if count == Count::All {
        fields.instances.refuse(&format!("a resident {kind} needs a number of instances"));
    }
}

/// Checks the field `residency`. Marathon: its values have no effect.
pub(super) fn check_residency(field: &Field<'_>, spec: &Spec) {
    field.expect_object();
    // The values are read only to report wrong types.
    field.get("relaunchEscalationTimeoutSeconds").whole::<u64>();
    field.get("taskLostBehavior").word(&[("WAIT_FOREVER", ()), ("RELAUNCH_AFTER_TIMEOUT", ())]);
    if field.is_given() && !spec.is_resident() {
        field.ignore("has no effect without persistent volumes");
    }
}

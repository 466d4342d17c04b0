//! Decides which read-only volumes receive what the host mounts below them later. Does no I/O.
//!
//! The kernel passes such a mount on with the host's flags, so the container can write to it.

use std::path::PathBuf;

use ::api::labels::PROPAGATION_LABEL;
use model::services::STACK_LABEL;
use model::volumes::read_label;
use runtime::Volume;
use wire::v1;

use super::super::docker::is_docker;

/// The targets of those among the task's `volumes`.
pub(in super::super) fn propagated(task: &v1::TaskInfo, volumes: &[Volume]) -> Vec<PathBuf> {
    let has_label =
        |key: &str| task.labels.iter().flat_map(|list| &list.labels).any(|label| label.key == key);
    if has_label(PROPAGATION_LABEL) {
        return read_label(task.labels.as_ref(), PROPAGATION_LABEL);
    }

    // Docker: a bind mount is `rprivate` by default. But a Compose service without the label was deployed by a release
    // that dropped its `rslave`.
    if is_docker(task.container.as_ref()) && !has_label(STACK_LABEL) {
        let declared = task.container.iter().flat_map(|container| &container.volumes);
        let requested = declared.filter(|volume| requests_propagation(volume));
        return requested.map(|volume| volume.container_path.as_str().into()).collect();
    }

    // Mesos: HOST_TO_CONTAINER is the default of all volumes.
    volumes.iter().filter(|volume| volume.read_only).map(|volume| volume.target.clone()).collect()
}

fn requests_propagation(volume: &v1::Volume) -> bool {
    let host_path = volume.source.as_ref().and_then(|source| source.host_path.as_ref());
    host_path.is_some_and(|path| path.mount_propagation.is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_label_decides_and_otherwise_the_kind_of_container() {
        let host_path = json!({"path": "/srv", "mount_propagation": {"mode": "HOST_TO_CONTAINER"}});
        let declared = json!([
            {"container_path": "/a", "mode": "RO", "host_path": "/srv"},
            {"container_path": "/b", "mode": "RO", "source": {"type": "HOST_PATH", "host_path": host_path}},
        ]);
        for (kind, labels, expected) in [
            ("DOCKER", vec![], vec!["/b"]),
            ("DOCKER", vec![(STACK_LABEL, "shop")], vec!["/a", "/b"]),
            ("DOCKER", vec![(STACK_LABEL, "shop"), (PROPAGATION_LABEL, r#"["/a"]"#)], vec!["/a"]),
            ("MESOS", vec![], vec!["/a", "/b"]),
            ("MESOS", vec![(PROPAGATION_LABEL, "[]")], vec![]),
            ("MESOS", vec![(PROPAGATION_LABEL, "no JSON")], vec![]),
        ] {
            let labels: Vec<_> =
                labels.iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
            let task = json!({
                "name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"},
                "container": {"type": kind, "volumes": declared}, "labels": {"labels": labels},
            });
            let task: v1::TaskInfo = wire::json::from_slice(task.to_string().as_bytes()).unwrap();
            let wanted = super::super::parse::volumes(&task).unwrap();
            let volumes: Vec<Volume> = wanted.into_iter().map(|wanted| wanted.volume).collect();

            let expected: Vec<PathBuf> = expected.into_iter().map(PathBuf::from).collect();
            assert_eq!(propagated(&task, &volumes), expected, "{kind} {labels:?}");
        }
    }
}

//! Applies `--default_container_info`. The task is then treated as if it had asked for that container, also by its
//! workload policy. Does no I/O.

use std::sync::Arc;

use wire::v1;

use crate::logic::Program;

/// Gives the default to a program without a container. Returns whether it did.
///
/// Mesos: it is for executors, and so for command tasks, but not for the tasks of a group or the containers of API calls.
pub(super) fn apply(default: &v1::ContainerInfo, program: &mut Program) -> bool {
    match program {
        Program::Task(task) if task.container.is_none() => {
            Arc::make_mut(task).container = Some(default.clone());
        }
        Program::Executor(executor) if executor.container.is_none() => {
            Arc::make_mut(executor).container = Some(default.clone());
        }
        // A default executor has no process that would see an image or volumes. Its tasks get only its namespaces.
        Program::Shared(executor) if executor.container.is_none() => {
            let namespaces = v1::ContainerInfo {
                r#type: v1::container_info::Type::Mesos.into(),
                volumes: Vec::new(),
                mesos: None,
                docker: None,
                ..default.clone()
            };
            Arc::make_mut(executor).container = Some(namespaces);
        }
        _ => return false,
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn default() -> v1::ContainerInfo {
        let json = r#"{"type": "MESOS", "hostname": "h", "volumes": [{"host_path": "t", "container_path": "/tmp", "mode": "RW"}]}"#;
        wire::json::from_slice(json.as_bytes()).unwrap()
    }

    #[test]
    fn only_tasks_and_executors_without_a_container_get_the_default() {
        let with_own = v1::TaskInfo { container: Some(v1::ContainerInfo::default()), ..Default::default() };
        let cases = [
            (Program::Task(Arc::default()), true),
            (Program::Executor(Arc::default()), true),
            (Program::Task(Arc::new(with_own)), false),
            (Program::Client { parent: None, task: Arc::default() }, false),
        ];
        for (before, is_expected) in cases {
            let mut program = before.clone();

            let is_applied = apply(&default(), &mut program);

            assert_eq!((is_applied, program != before), (is_expected, is_expected), "{before:?}");
        }
    }

    #[test]
    fn a_default_executor_gets_no_volumes() {
        let mut program = Program::Shared(Arc::default());

        apply(&default(), &mut program);

        let Program::Shared(executor) = program else { panic!("{program:?}") };
        assert_eq!(executor.container, Some(v1::ContainerInfo { volumes: Vec::new(), ..default() }));
    }
}

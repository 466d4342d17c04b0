//! Finds two mounts at one path, with which an agent would refuse the task. No I/O.

use std::collections::BTreeSet;
use std::path::PathBuf;

use api::definition::Definition;
use compose::stack::Stack;

use crate::logic::planner::findings::Findings;

/// Reports the apps and jobs that couldn't start.
pub fn check(stack: &Stack, findings: &mut Findings) {
    for object in &stack.objects {
        let Some(path) = find_duplicate(&object.definition) else { continue };
        let is_idle = object.definition.app().is_some() && object.definition.count().number() == Some(0);
        let problems = if is_idle { &mut findings.notes } else { &mut findings.errors };
        let path = path.to_string_lossy();
        let message = format!("{} has two mounts at '{}'; remove one", object.id, path.escape_debug());
        problems.push(object.location.problem(message));
    }
}

/// An absolute path at which two volumes, secret files or tmpfs are mounted.
fn find_duplicate(definition: &Definition) -> Option<PathBuf> {
    let volumes = definition.volumes().iter().filter(|volume| !volume.secret.is_set());
    let tmpfs = definition.parameters().iter().filter(|parameter| parameter.key.as_str() == "tmpfs");
    let tmpfs = tmpfs.filter_map(|parameter| parameter.value.as_str().trim().split(':').next());
    let mut files = definition.secret_files();
    // Files that are copied into a volume are not mounted.
    for (target, copy) in definition.copied_directories() {
        files.retain(|path, _| copy.path_of(&target, path.as_ref()).is_none());
    }
    let paths = volumes
        .map(|volume| volume.container_path.as_str())
        .chain(tmpfs)
        .chain(files.keys().map(String::as_str));
    let mut seen = BTreeSet::new();
    paths.map(PathBuf::from).filter(|path| path.is_absolute()).find(|path| !seen.insert(path.clone()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volume_collides_with_a_tmpfs_or_a_file_at_its_path() {
        for (tmpfs, file, is_duplicate) in
            [("/data/:size=1m", "/key", true), ("/run", "/data", true), ("/data/run", "/data/key", false)]
        {
            let volumes = json!([{"containerPath": "/data", "hostPath": "/srv"}, {"containerPath": file, "secret": "a"}]);
            let docker = json!({"parameters": [{"key": "tmpfs", "value": tmpfs}]});
            let app = json!({"container": {"volumes": volumes, "docker": docker}, "secrets": {"a": {"source": "/a"}}});
            assert_eq!(find_duplicate(&Definition::of_app(&app)).is_some(), is_duplicate, "{tmpfs} {file}");
        }
    }
}

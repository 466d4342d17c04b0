//! The virtual paths under which `/files` serves sandboxes and the log.

use model::file_names::{decode, encode};
use model::{ContainerId, ExecutorId, FrameworkId};
use security::Caller;
use security::access::Action;
use serving::files::{self, AttachedPath, AttachedPaths};

use super::{Api, ErrorResponse, containers};
use crate::logic::{
    Executor, ExecutorKind, FoundSandbox, RunId, RunLogs, RunName, SandboxName, View, nested_id,
};
use crate::service::Paths;
use crate::service::nested_sandboxes::locate;
use crate::service::paths::{CONTAINERS, TASKS, run_of};

/// Finds the sandbox or log to which a path belongs. Returns it with its virtual path, or nothing if there is none.
pub(super) async fn find(api: &Api, path: &str, caller: &Caller) -> Result<AttachedPaths, ErrorResponse> {
    api.need_recovered()?;
    let segments = files::segments(path);
    if segments.starts_with(&["slave", "log"]) {
        api.check_action(caller, Action::AccessMesosLog)?;
        return Ok(log(api).into_iter().collect());
    }

    let paths = &api.context.paths;
    let path = |depth: usize| format!("/{}", segments[..depth].join("/"));
    let client_sandboxes = paths.client_sandboxes().to_string_lossy().into_owned();
    let client_segments = files::segments(&client_sandboxes);
    if let Some([name, ..]) = segments.strip_prefix(client_segments.as_slice())
        && let Some(container) = decode(name).map(ContainerId::new)
    {
        check_sandbox(api, caller, &container).await?;
        let sandbox = locate(paths, &SandboxName::of_run(RunId::of_client(container).into()));
        return Ok(AttachedPaths::from([(path(client_segments.len() + 1), sandbox)]));
    }

    // A path that names no run has no candidates, so the result is empty.
    let (depth, candidates) = run_names(&segments, paths).unwrap_or_default();
    for name in candidates {
        let found = api.context.reader.find_sandbox(name).await.ok_or_else(containers::agent_ending)?;
        if let Some(FoundSandbox { run, logs }) = found {
            match &logs {
                Some(logs) => check_logs(api, caller, logs)?,
                None => check_sandbox(api, caller, &run.container).await?,
            }

            let mut attached_paths = AttachedPaths::from([(path(depth), paths.sandbox(&run).into())]);
            if let [TASKS, name, ..] = segments[depth..] {
                let container = match &logs {
                    Some(logs) => logs
                        .tasks
                        .iter()
                        .rfind(|log| log.task.id == name)
                        .and_then(|log| log.container.clone()),
                    None => container_of_task(&*api.view(caller).await?, &run, name),
                };
                let sandbox = container.map(|container| paths.sandbox_of_group_task(&run, &container));
                attached_paths.extend(sandbox.map(|sandbox| (path(depth + 2), sandbox.into())));
            }

            if let [CONTAINERS, _, ..] = segments[depth..] {
                let nested = client_within(&*api.view(caller).await?, &run, &segments[depth..]);
                attached_paths.extend(
                    nested.map(|(extra_depth, name)| (path(depth + extra_depth), locate(paths, &name))),
                );
            }

            return Ok(attached_paths);
        }
    }

    Ok(AttachedPaths::new())
}

/// Requires that a client may read the sandbox of a container.
async fn check_sandbox(api: &Api, caller: &Caller, container: &ContainerId) -> Result<(), ErrorResponse> {
    // Clients that follow a log send many requests, and most of them need no view.
    if api.policy().now().rights(caller.subject()).may_all(&[Action::AccessSandbox]) {
        return Ok(());
    }
    api.check_container(caller, container, &[Action::AccessSandbox], None).await.map(drop)
}

/// Requires that a client may read the sandbox of a run whose executor is forgotten.
fn check_logs(api: &Api, caller: &Caller, logs: &RunLogs) -> Result<(), ErrorResponse> {
    let objects = logs.objects(&api.policy().now().grants);
    api.permit(caller, objects.into_iter().map(|object| (Action::AccessSandbox, object)).collect()).map(drop)
}

/// The container of a default executor's latest task with an id. The link to its sandbox has the encoded id as its
/// name, while a path may have the id itself.
fn container_of_task(view: &View, run: &RunId, id: &str) -> Option<ContainerId> {
    let is_default = |executor: &&Executor| matches!(executor.kind, ExecutorKind::Default(_));
    let executor =
        all_executors(view).filter(is_default).find(|executor| executor.run.container == run.container)?;
    let mut tasks = view.tasks_of(executor).chain(executor.completed.iter().rev());
    tasks.find(|task| task.run.task.as_str() == id)?.container.clone()
}

/// All executors that are known. Oldest first and running ones last.
fn all_executors(view: &View) -> impl Iterator<Item = &Executor> {
    let frameworks = view.completed_frameworks.iter().chain(view.frameworks.values());
    let completed = frameworks.flat_map(|framework| &framework.completed);
    completed.chain(view.executors()).map(|executor| &**executor)
}

/// A container that an API call launched, named by a path below the sandbox of a run. Returns the number of segments
/// that name it, and its sandbox. Earlier releases created such a sandbox outside the parent's sandbox.
fn client_within(view: &View, run: &RunId, path: &[&str]) -> Option<(usize, SandboxName)> {
    let mut container = run.container.clone();
    let mut innermost = None;
    // Each level of nesting takes two segments, `containers/NAME`. The innermost match wins.
    for (depth, names) in path.chunks(2).enumerate() {
        let [CONTAINERS, name] = names else { break };
        container = view.resolve(&nested_id(&container, name));
        let Some(row) = view.containers.get(&container) else { break };
        if row.is_of_client() {
            innermost = view.sandbox_of(&container).map(|sandbox| (2 * depth + 2, sandbox));
        }
    }
    innermost
}

/// The possible names of the run in a path, and the number of segments that name it.
fn run_names(segments: &[&str], paths: &Paths) -> Option<(usize, Vec<RunName>)> {
    if let ["frameworks", framework, "executors", executor, "runs", "latest", ..] = *segments {
        // The ids may be encoded as in the names of directories.
        let ids =
            [Some((framework.to_owned(), executor.to_owned())), decode(framework).zip(decode(executor))];
        let latest_run = |(framework, executor): (String, String)| RunName {
            agent: None,
            framework: FrameworkId::new(framework),
            executor: ExecutorId::new(executor),
            container: None,
        };
        return Some((6, ids.into_iter().flatten().map(latest_run).collect()));
    }

    let sandboxes = paths.sandboxes().to_string_lossy().into_owned();
    let sandboxes = files::segments(&sandboxes);
    match *segments.strip_prefix(sandboxes.as_slice())? {
        [agent, "frameworks", framework, "executors", executor, "runs", container, ..] => {
            let run = run_of(agent, framework, executor, container)?;
            let name = RunName {
                agent: Some(run.agent),
                framework: run.framework,
                executor: run.executor,
                container: (container != "latest").then_some(run.container),
            };
            Some((sandboxes.len() + 7, vec![name]))
        }
        _ => None,
    }
}

/// Maps every virtual path to a path on disk. Mesos: three for each run, and the log under `/slave/log`.
pub(super) async fn all(api: &Api, caller: &Caller) -> Result<AttachedPaths, ErrorResponse> {
    let view = api.view(caller).await?;
    let mut attached_paths = AttachedPaths::new();
    attached_paths.extend(log(api));
    // The newest run is attached last, so `latest` ends up pointing to it.
    all_executors(&view).for_each(|executor| attach(&mut attached_paths, &executor.run, &api.context.paths));
    Ok(attached_paths)
}

/// The virtual path and the file of the agent's log, if an external log file is configured.
fn log(api: &Api) -> Option<(String, AttachedPath)> {
    let file = api.about.config.external_log_file.as_ref()?;
    Some(("/slave/log".to_owned(), file.canonicalize().unwrap_or_else(|_| file.clone()).into()))
}

/// Adds a run's sandbox under its real path, under its `latest` link, and under `/frameworks/…` with plain and encoded ids.
fn attach(attached_paths: &mut AttachedPaths, run: &RunId, paths: &Paths) {
    let sandbox = paths.sandbox(run);
    let Some(runs) = sandbox.parent() else { return };
    let latest = runs.join("latest");
    for path in [&sandbox, &latest] {
        attached_paths.insert(path.to_string_lossy().into_owned(), sandbox.clone().into());
    }
    let framework = run.framework.as_str();
    let executor = run.executor.as_str();
    attached_paths
        .insert(format!("/frameworks/{framework}/executors/{executor}/runs/latest"), sandbox.clone().into());
    let framework = encode(framework);
    let executor = encode(executor);
    attached_paths
        .insert(format!("/frameworks/{framework}/executors/{executor}/runs/latest"), sandbox.into());
}

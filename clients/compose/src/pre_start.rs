//! Expands the steps of `pre_start` into one-shot services, on which their service depends.

use crate::problem::Report;
use crate::{Map, Node, Project, Value};

/// What a step has in common with its service. Its limits count only where the cluster requires some.
const SHARED_KEYS: [&[&str]; 14] = [
    &["configs"],
    &["cpus"],
    &["deploy", "placement"],
    &["deploy", "resources", "limits", "cpus"],
    &["deploy", "resources", "limits", "memory"],
    &["dns"],
    &["dns_opt"],
    &["dns_search"],
    &["environment"],
    &["extra_hosts"],
    &["mem_limit"],
    &["network_mode"],
    &["secrets"],
    &["working_dir"],
];
/// The keys of a step that take the place of its service's.
const STEP_KEYS: [&str; 5] = ["command", "image", "privileged", "user", "working_dir"];

/// The name of each step of a service as a service, with its keys.
pub(crate) fn steps<'a>(name: &'a str, service: &'a Node) -> impl Iterator<Item = (String, &'a Node)> {
    service
        .list("pre_start")
        .iter()
        .zip(1..)
        .map(move |(step, number)| (format!("{name}-pre-start-{number}"), step))
}

/// Adds the steps of all active services to a valid project.
pub(crate) fn expand(project: &mut Project, report: &mut Report) {
    let mut added = Map::new();
    for (name, service) in &project.services {
        let mut previous: Option<String> = None;
        for (step_name, step) in steps(name, service) {
            if project.services.contains_key(&step_name) {
                let why = format!(
                    "services.{name}: a step of pre_start needs the name {step_name}; rename that service"
                );
                report.error(step.at.problem(why));
            }

            let mut node = as_service(step, name, service);
            if !report.spend(&step.at, node.size()) {
                return;
            }
            if let Some(previous) = previous.replace(step_name.clone()) {
                await_completion(&mut node, &previous);
            }
            project.steps.insert(step_name.clone(), name.clone());
            added.insert(step_name, node);
        }
    }

    for (step, name) in &project.steps {
        if let Some(service) = project.services.get_mut(name) {
            await_completion(service, step);
        }
    }
    project.services.extend(added);
}

fn as_service(step: &Node, name: &str, service: &Node) -> Node {
    let mut node = Node::new(&step.at, Value::Null);
    for path in SHARED_KEYS {
        copy(service, path, &mut node);
    }
    if step.get("image").is_none() {
        copy(service, &["image"], &mut node);
        copy(service, &["user"], &mut node);
    }

    add_volumes(&mut node, name, service);

    // The aliases and addresses are the service's alone.
    for (network, _) in service.map("networks") {
        node.or_insert("networks", Value::Null).or_insert(network, Value::Null);
    }
    // A step doesn't run again when a dependency restarts.
    for (name, dependency) in service.map("depends_on") {
        let mut dependency = dependency.clone();
        dependency.remove("restart");
        node.or_insert("depends_on", Value::Null).make_map().insert(name.to_owned(), dependency);
    }

    for key in STEP_KEYS {
        copy(step, &[key], &mut node);
    }
    for (name, _) in step.map("environment") {
        copy(step, &["environment", name], &mut node);
    }
    node
}

/// Gives a step the volumes of its service. The anonymous volumes of several replicas stay theirs, since they would tie
/// all replicas to the step's agent.
fn add_volumes(step: &mut Node, name: &str, service: &Node) {
    let count = service.find(&["deploy", "replicas"]).or(service.get("scale")).and_then(Node::as_i64);
    let is_global = service.find(&["deploy", "mode"]).and_then(Node::as_str) == Some("global");
    if !is_global && count.is_none_or(|count| count <= 1) {
        let source = Node::new(&step.at, name.into());
        return step.set("volumes_from", Value::List(vec![source]));
    }

    copy(service, &["volumes"], step);
    copy(service, &["volumes_from"], step);
    if let Some(mounts) = step.entry_mut("volumes") {
        mounts.for_children(&mut |mount| {
            // Only the service's image fills them.
            if mount.text("type") == Some("volume") {
                mount.or_insert("volume", Value::Null).set("nocopy", Value::Bool(true));
            }
        });
    }
}

/// Copies the value at a path of keys, if there is one.
fn copy(source: &Node, path: &[&str], destination: &mut Node) {
    if let Some(value) = source.find(path) {
        *path.iter().fold(destination, |node, key| node.or_insert(key, Value::Null)) = value.clone();
    }
}

fn await_completion(service: &mut Node, step: &str) {
    let dependency = service.or_insert("depends_on", Value::Null).or_insert(step, Value::Null);
    dependency.set("condition", "service_completed_successfully".into());
    dependency.set("required", Value::Bool(true));
}

impl Project {
    /// The project without the services that stand for steps.
    #[must_use]
    pub fn as_written(&self) -> Project {
        let mut project = self.clone();
        for (step, name) in std::mem::take(&mut project.steps) {
            project.services.remove(&step);
            let Some(service) = project.services.get_mut(&name) else { continue };
            service.or_insert("depends_on", Value::Null).remove(&step);
            if service.map("depends_on").next().is_none() {
                service.remove("depends_on");
            }
        }
        project
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use crate::stack::STEP_LABEL;
    use crate::translate::{self, translate};
    use crate::{Options, Problems, Project};

    const SHOP: &str = "services:
  db: {image: db}
  web:
    image: app
    user: www
    working_dir: /app
    entrypoint: [serve]
    command: [all]
    restart: always
    mem_limit: 300m
    ports: ['80:80']
    environment: {A: web, B: web}
    volumes: ['data:/data']
    networks: {default: {aliases: [shop]}}
    depends_on: {db: {condition: service_started, restart: true}}
    pre_start:
      - {command: migrate all, environment: [B=step]}
      - {image: busybox, privileged: true, working_dir: /data}
  debug: {image: app, profiles: [debug], pre_start: [{command: date}]}
volumes: {data: }";

    fn load(yaml: &str) -> Result<Project, Problems> {
        crate::load(&Options {
            directory: "/nonexistent/shop".into(),
            files: vec!["-".into()],
            stdin: Some(yaml.into()),
            ..Options::default()
        })
    }

    fn first_step(yaml: &str, options: &translate::Options) -> Json {
        let stack = translate(&load(yaml).unwrap(), options).unwrap();
        let step = stack.objects.iter().find(|object| object.id == "shop-web-pre-start-1").unwrap();
        assert!(step.one_shot && !step.is_repeated_by_up() && stack.retries.is_empty());
        assert_eq!(step.definition.label(STEP_LABEL), Some("web"));
        step.definition.to_json()
    }

    #[test]
    fn a_step_has_the_data_and_the_networks_of_its_service_but_not_its_process() {
        let project = load(SHOP).unwrap();
        let [first, second] =
            [1, 2].map(|number| project.services[&format!("web-pre-start-{number}")].to_json());

        assert_eq!([&first["image"], &first["user"], &first["working_dir"]], ["app", "www", "/app"]);
        assert_eq!(first["command"], json!(["migrate", "all"]));
        assert_eq!(first["environment"], json!({"A": "web", "B": "step"}));
        assert_eq!(first["volumes"][0]["source"], "data");
        assert_eq!(first["networks"], json!({"default": null}));
        assert_eq!([&second["image"], &second["working_dir"]], ["busybox", "/data"]);
        assert!(second["privileged"] == true && first["privileged"].is_null());
        for key in ["command", "entrypoint", "ports", "restart", "user"] {
            assert!(second[key].is_null(), "{key}");
        }
    }

    #[test]
    fn steps_run_in_order_between_the_dependencies_and_their_service() {
        let project = load(SHOP).unwrap();
        let dependencies =
            |name: &str| Vec::from_iter(project.services[name].map("depends_on").map(|(name, _)| name));

        assert_eq!(dependencies("web-pre-start-1"), ["db"]);
        assert_eq!(dependencies("web-pre-start-2"), ["db", "web-pre-start-1"]);
        assert_eq!(dependencies("web"), ["db", "web-pre-start-1", "web-pre-start-2"]);
        assert!(project.services["web-pre-start-1"].find(&["depends_on", "db", "restart"]).is_none());
        assert!(project.disabled.contains("debug-pre-start-1"));
    }

    #[test]
    fn the_written_project_has_no_trace_of_the_expansion() {
        let file = load("services: {web: {image: app, pre_start: [{command: a}, {command: b}]}}")
            .unwrap()
            .as_written()
            .to_json();
        let steps = json!([{"command": ["a"]}, {"command": ["b"]}]);
        assert_eq!(
            file["services"],
            json!({"web": {"image": "app", "networks": {"default": null}, "pre_start": steps}})
        );
    }

    #[test]
    fn a_step_runs_the_one_build_of_its_service() {
        let yaml = "services: {web: {build: ., pre_start: [{command: a}, {image: busybox}]}}";
        let stack = translate(&load(yaml).unwrap(), &translate::Options::default()).unwrap();

        assert_eq!(stack.builds.len(), 1);
        assert_eq!(Vec::from_iter(&stack.builds[0].users), ["web", "web-pre-start-1"]);
        assert_eq!(stack.objects[0].definition.image(), stack.objects[1].definition.image());
    }

    #[test]
    fn a_step_gets_the_limits_of_its_service_only_where_it_needs_some() {
        let free = first_step(SHOP, &translate::Options::default());
        assert_eq!(free["resourceLimits"]["mem"], "unlimited");

        let team = translate::Options { limits_are_requests: true, ..translate::Options::default() };
        assert_eq!(first_step(SHOP, &team)["mem"].as_f64(), Some(300.0));
    }

    #[test]
    fn a_step_has_the_anonymous_volumes_only_of_a_single_replica() {
        let mounted = |keys: &str| {
            let yaml = SHOP
                .replace("volumes: ['data:/data']", &format!("volumes: ['data:/data', /cache]\n    {keys}"));
            let step =
                api::definition::Definition::of_job(&first_step(&yaml, &translate::Options::default()));
            std::collections::BTreeSet::from_iter(step.named_volumes())
        };

        assert_eq!(Vec::from_iter(mounted("")), ["/shop/anon.web_cache.1", "/shop/data"]);
        assert_eq!(Vec::from_iter(mounted("scale: 2")), ["/shop/data"]);
    }

    #[test]
    fn a_step_takes_the_name_of_no_service() {
        let yaml = "services: {web: {image: app, pre_start: [{command: a}]}, web-pre-start-1: {image: app}}";
        assert!(load(yaml).unwrap_err().0[0].message.contains("rename that service"));
    }
}

//! Reads the containers of a pod.

use std::collections::BTreeSet;

use scheduling::json::Field;

use super::app::{amount, env};
use super::{checks, fetch, rules};
use crate::logic::Uuid;
use crate::logic::spec::{
    Endpoint, Exec, HealthCheck, HealthProtocol, Image, ImageKind, Lifecycle, Network, NetworkMode,
    PodCommand, PodContainer, PodResources, ResourceLimits, Spec, VolumeMount,
};

const MAX_NAME_LENGTH: usize = 63;

/// The pod's settings that are needed to read one of its containers.
pub(super) struct PodContext<'a> {
    pub networks: &'a [Network],
    /// The pod names no network and gets that of its team. Its endpoints work as in the host's network.
    pub is_network_implied: bool,
}

impl PodContext<'_> {
    fn has(&self, mode: NetworkMode) -> bool {
        self.networks.iter().any(|network| network.mode == mode)
    }
}

/// The name of a container, an endpoint or a volume.
pub(super) fn name(field: &Field<'_>) -> String {
    let Some(name) = field.required("a name is needed").text() else { return String::new() };
    if !rules::is_label(&name) || name.len() > MAX_NAME_LENGTH {
        let why = "must be lower-case letters, digits, and dashes between them, 63 at most";
        field.invalid("error.pattern", why);
    }
    name
}

pub(super) fn read(field: &Field<'_>, context: &PodContext<'_>) -> PodContainer {
    let name_field = field.get("name");
    let resources = read_resources(field);
    let container = PodContainer {
        name: name(&name_field),
        exec: read_exec(&field.get("exec")),
        resource_limits: ResourceLimits::read(field, resources.cpus, resources.mem),
        resources,
        endpoints: field.get("endpoints").objects().iter().map(|item| endpoint(item, context)).collect(),
        image: read_image(&field.get("image")),
        environment: env(&field.get("environment")),
        user: field.get("user").loose_text().filter(|user| !user.is_empty()),
        volume_mounts: field.get("volumeMounts").objects().iter().map(read_mount).collect(),
        artifacts: fetch::read_list(&field.get("artifacts")),
        labels: field.get("labels").map(),
        lifecycle: read_lifecycle(&field.get("lifecycle")),
        linux_info: super::linux_info::read(field),
    };

    // A container named like a UUID would have task ids that look like those of an app.
    if container.name.parse::<Uuid>().is_ok() {
        name_field.refuse("must not be a UUID");
    }
    if !field.get("exec").is_given() && !field.get("image").is_given() {
        field.refuse("a container needs a command (exec) or an image that has one");
    }
    rules::check_aliases(field, &container.labels);

    field.refuse_given(&["tty"], "terminals are not supported yet");
    if field.get("check").is_given() {
        field.get("check").ignore("Marathon doesn't run such checks in pods; use healthCheck");
    }
    container
}

fn read_resources(container: &Field<'_>) -> PodResources {
    let field = container.get("resources").required("the resources of the container are needed");
    let default = Spec::default();
    field.expect_object();
    PodResources {
        cpus: amount(&field.get("cpus"), default.cpus),
        mem: amount(&field.get("mem"), default.mem),
        disk: amount(&field.get("disk"), default.disk),
        gpus: Some(field.get("gpus").whole().unwrap_or_default()),
    }
}

fn read_exec(field: &Field<'_>) -> Option<Exec> {
    let field = field.object()?;
    let override_entrypoint = field.get("overrideEntrypoint").boolean();
    Some(Exec { command: read_command(&field.get("command"))?, override_entrypoint })
}

/// A line for the shell, or the arguments of a program.
fn read_command(field: &Field<'_>) -> Option<PodCommand> {
    field.required("a command with 'shell' or 'argv' is needed").object()?;
    let shell = field.get("shell");
    let argv = field.get("argv");
    match (shell.is_given(), argv.is_given()) {
        (true, false) => shell.filled_text().map(PodCommand::Shell),
        (false, true) => {
            let arguments = argv.texts()?;
            if arguments.is_empty() {
                argv.invalid("error.minLength", "must not be empty");
            }
            Some(PodCommand::Argv(arguments))
        }
        _ => {
            field.refuse("a command must have either 'shell' or 'argv'");
            None
        }
    }
}

fn read_image(field: &Field<'_>) -> Option<Image> {
    let field = field.object()?;
    let id = field.get("id").required("the reference of an image is needed");
    Some(Image {
        kind: field.get("kind").word(&[("DOCKER", ImageKind::Docker)]).unwrap_or_default(),
        id: id.filled_text()?,
        pull_config: super::secrets::name(&field.get("pullConfig")),
        force_pull: field.get("forcePull").boolean(),
        labels: field.get("labels").map(),
    })
}

fn read_mount(field: &Field<'_>) -> VolumeMount {
    let path = field.get("mountPath").required("the path in the container is needed");
    VolumeMount {
        name: name(&field.get("name")),
        mount_path: path.filled_text().unwrap_or_default(),
        read_only: field.get("readOnly").boolean().unwrap_or(false),
    }
}

fn read_lifecycle(field: &Field<'_>) -> Option<Lifecycle> {
    field.expect_object();
    let grace = field.get("killGracePeriodSeconds");
    let seconds = || amount(&grace, Default::default());
    grace.is_given().then(|| Lifecycle { kill_grace_period_seconds: seconds() })
}

/// Marathon: an endpoint has a host port unless the pod has addresses of its own.
fn endpoint(field: &Field<'_>, context: &PodContext<'_>) -> Endpoint {
    let on_host = context.has(NetworkMode::Host);
    let has_address = context.has(NetworkMode::Container);
    let requested_port: Option<u16> = field.get("hostPort").whole();
    let endpoint = Endpoint {
        name: name(&field.get("name")),
        container_port: field.get("containerPort").whole().or(context.is_network_implied.then_some(0)),
        host_port: if has_address && !context.is_network_implied {
            requested_port
        } else {
            requested_port.or(Some(0))
        },
        protocol: field.get("protocol").texts().unwrap_or_default(),
        labels: field.get("labels").map(),
        network_names: field.get("networkNames").texts().unwrap_or_default(),
    };

    if on_host && endpoint.container_port.is_some() {
        field.refuse_at("/containerPort", "is not allowed when using host-mode networking");
    } else if has_address && endpoint.container_port.is_none() {
        field.refuse_at("/containerPort", "is required when using container-mode networking");
    } else if context.networks.is_empty() && endpoint.container_port.is_some() {
        field
            .get("containerPort")
            .ignore("has no effect in the host's network, the default for a pod without networks");
    }

    let protocols: BTreeSet<&String> = endpoint.protocol.iter().collect();
    if protocols.len() < endpoint.protocol.len() {
        field.refuse_at("/protocol", "Duplicate protocols within the same endpoint are not allowed");
    }
    check_networks(field, &endpoint, context.networks);
    endpoint
}

/// Checks that an endpoint names only networks of the pod, and exactly one if it has a host port and there are several.
fn check_networks(field: &Field<'_>, endpoint: &Endpoint, networks: &[Network]) {
    let pod_networks: Vec<&str> = networks.iter().filter_map(|network| network.name.as_deref()).collect();
    for (i, _) in
        endpoint.network_names.iter().enumerate().filter(|(_, name)| !pod_networks.contains(&name.as_str()))
    {
        field.refuse_at(
            &format!("/networkNames({i})"),
            &format!("is not one of ({})", pod_networks.join(",")),
        );
    }
    if pod_networks.len() > 1 && endpoint.host_port.is_some() && endpoint.network_names.len() != 1 {
        field.refuse(rules::ONE_NETWORK_NAME);
    }
}

/// Reads the health check of a container. Its first endpoint has the number `first_port` among those of the pod.
pub(super) fn read_check(item: &Field<'_>, container: &PodContainer, first_port: u32) -> Option<HealthCheck> {
    let field = item.get("healthCheck");
    let field = field.object()?;
    let (http, tcp, exec) = (field.get("http"), field.get("tcp"), field.get("exec"));
    if [&http, &tcp, &exec].iter().filter(|kind| kind.is_given()).count() != 1 {
        field.refuse("Only one of http, tcp, or command may be specified");
        return None;
    }

    let mut check = HealthCheck { container: Some(container.name.clone()), ..checks::timing(field) };
    if check.timeout_seconds >= check.interval_seconds {
        let rule = format!("got {}, expected less than {}", check.timeout_seconds, check.interval_seconds);
        field.below("/timeoutSeconds").refuse_because(&rule, "this is intervalSeconds");
    }

    if exec.is_given() {
        check.protocol = HealthProtocol::Command;
        check.command = read_command(&exec.get("command")).map(Into::into);
        return Some(check);
    }

    let schemes = [("HTTP", HealthProtocol::MesosHttp), ("HTTPS", HealthProtocol::MesosHttps)];
    check.protocol = if http.is_given() {
        http.get("scheme").word(&schemes).unwrap_or(HealthProtocol::MesosHttp)
    } else {
        HealthProtocol::MesosTcp
    };
    check.path = http.get("path").filled_text();

    let endpoint = if http.is_given() { http.get("endpoint") } else { tcp.get("endpoint") };
    let endpoint_name = endpoint.required("the name of an endpoint is needed").text()?;
    let Some(index) = container.endpoints.iter().position(|endpoint| endpoint.name == endpoint_name) else {
        endpoint.refuse("contained in the container endpoints");
        return None;
    };
    check.port_index = Some(first_port + u32::try_from(index).unwrap_or_default());
    Some(check)
}

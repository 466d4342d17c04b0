//! The OCI runtime spec from which libcontainer creates a container.
use std::path::{Path, PathBuf};

use oci_spec::runtime::{Linux, LinuxDevice, LinuxNamespace, LinuxNamespaceType, Mount, Process, Root, Spec};

use crate::isolators::filesystem;
use crate::spec::ContainerSpec;

/// The root filesystem in a bundle.
pub(crate) const ROOTFS: &str = "/rootfs";

/// Plans the container. `binds` are mounted in their order, on top of the standard filesystems. `pid_namespace` is
/// that of another container, if it joins one.
pub(crate) fn oci_spec(
    spec: &ContainerSpec,
    runtime_dir: &Path,
    binds: Vec<Mount>,
    devices: Vec<LinuxDevice>,
    pid_namespace: Option<PathBuf>,
) -> Spec {
    let mut root = Root::default();
    root.set_path(ROOTFS.into()).set_readonly(Some(spec.read_only_rootfs));

    let mut mounts = filesystem::filesystems(spec);
    mounts.extend(binds);

    let (masked, read_only) = filesystem::protected(spec, runtime_dir);
    let mut linux = Linux::default();
    linux
        .set_namespaces(Some(namespaces(spec, pid_namespace)))
        .set_devices(Some(devices))
        .set_masked_paths(Some(masked))
        .set_readonly_paths(Some(read_only))
        // The bundle shows only the container's own cgroup, whose limits are in force already.
        .set_cgroups_path(Some("/".into()))
        .set_resources(None);

    let mut oci = Spec::default();
    oci.set_root(Some(root))
        .set_mounts(Some(mounts))
        .set_linux(Some(linux))
        .set_process(Some(process()))
        .set_hostname(None)
        .set_annotations(None);
    oci
}

/// The others are inherited from the builder, which needs them for the network and the sysctls.
fn namespaces(spec: &ContainerSpec, pid_namespace: Option<PathBuf>) -> Vec<LinuxNamespace> {
    let namespace = |kind, path| LinuxNamespace::default().set_typ(kind).set_path(path).clone();
    let mut namespaces = vec![namespace(LinuxNamespaceType::Mount, None)];
    if spec.isolation.pid {
        namespaces.push(namespace(LinuxNamespaceType::Pid, pid_namespace));
    }
    namespaces
}

/// A process that stays root: it drops its privileges later, in the same way as commands that join.
fn process() -> Process {
    let mut process = Process::default();
    process
        // Without HOME the C library would look up the user in the container, with modules from there.
        .set_env(Some(vec!["HOME=/".to_owned()]))
        .set_capabilities(None)
        .set_rlimits(None)
        .set_no_new_privileges(None);
    process
}

//! Name resolution in a container with its own network or DNS settings: binds new `/etc/resolv.conf`, `/etc/hosts` and
//! `/etc/hostname` over those of the image or the host. As in Docker's containers, the command may change them. A
//! container in another one's network has the same files.
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, openat};

use super::host_files;
use crate::kernel::{Mounts, chown};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::{ContainerSpec, NameResolution, Network};

/// Whether the container gets these files, instead of the host's or none.
pub(super) fn are_needed(spec: &ContainerSpec) -> bool {
    matches!(spec.isolation.network, Network::Attached(_) | Network::Container(_))
        || !changes(spec).is_empty()
}

/// The changes to the files that the container gets from its network.
fn changes(spec: &ContainerSpec) -> NameResolution {
    let mut changes = spec.names.clone();
    // By now a container whose parent is on the host's network has that in its own spec.
    if spec.isolation.network == Network::Host && !spec.host_network_dns.is_empty() {
        changes.servers.clone_from(&spec.host_network_dns);
    }
    changes
}

/// Creates the mount points that a volume at `/etc` lacks, as Docker does. It replaces nothing, and a read-only volume
/// stays without them.
pub(super) fn add_mount_points(volume: BorrowedFd<'_>) {
    let create = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    for name in host_files::FILES {
        let _ = openat(volume, name, create, Mode::from_raw_mode(0o644));
    }
}

/// Creates the files in `directory`, which is removed with the container, and binds them over the files of that name below
/// `root`.
pub(crate) fn bind(
    mounts: &dyn Mounts,
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    directory: &Path,
) -> Result<(), Failure> {
    let name = host_name(spec);
    // Docker: `hostname -f` includes the domain name.
    let names = spec
        .sysctls
        .get("kernel.domainname")
        .map_or_else(|| name.clone(), |domain| format!("{name}.{domain} {name}"));

    // A host may lack these files.
    let read_host_file =
        |path: &str| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let (resolv_conf, hosts) = match &spec.isolation.network {
        Network::Attached(network) => (network.resolv_conf.clone(), hosts(&network.addresses, &names)),
        Network::Host => (read_host_file("/etc/resolv.conf"), read_host_file("/etc/hosts")),
        Network::None | Network::Container(_) => (String::new(), hosts(&[], &name)),
    };

    let changes = changes(spec);
    let files = [
        ("resolv.conf", changes.resolv_conf(&resolv_conf)),
        ("hosts", changes.hosts(&hosts)),
        ("hostname", format!("{name}\n")),
    ];
    files.iter().try_for_each(|(file, content)| {
        let what = format_args!("failed to create /etc/{file} of the container");
        bind_one(mounts, spec, root, &directory.join(file), content).or_failure(Stage::Rootfs, what)
    })
}

/// Binds the files of another container, given as detached mounts with their names, over those below `root`.
pub(crate) fn bind_shared(
    mounts: &dyn Mounts,
    files: &[(&str, OwnedFd)],
    root: BorrowedFd<'_>,
) -> Result<(), Failure> {
    files.iter().try_for_each(|(name, mount)| {
        let bound = host_files::existing(root, name).and_then(|target| match target {
            Some(target) => mounts.attach(mount.as_fd(), target.as_fd()),
            None => Ok(()),
        });
        bound.or_failure(
            Stage::Rootfs,
            format_args!("failed to bind-mount /etc/{name} of the other container"),
        )
    })
}

/// Writes `content` to `source`, and binds it over the file of the same name in the container's `/etc`, if there is one.
fn bind_one(
    mounts: &dyn Mounts,
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    source: &Path,
    content: &str,
) -> io::Result<()> {
    let name = source.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let Some(target) = host_files::existing(root, name)? else { return Ok(()) };
    fs::write(source, content)?;
    if let Some(ids) = spec.user_namespace {
        chown(CWD, source, (ids.base, ids.base))?;
    }
    mounts.attach(mounts.clone_mount(source)?.as_fd(), target.as_fd())
}

/// Host name of the container; without a UTS namespace of its own that of the host.
fn host_name(spec: &ContainerSpec) -> String {
    match &spec.hostname {
        Some(name) if spec.isolation.uts => name.clone(),
        _ => rustix::system::uname().nodename().to_string_lossy().into_owned(),
    }
}

/// Content of `/etc/hosts`: localhost, and `name` for each of the container's addresses.
fn hosts(addresses: &[IpAddr], name: &str) -> String {
    let mut lines = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_owned();
    for address in addresses {
        lines.push_str(&format!("{address}\t{name}\n"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::ContainerId;

    #[test]
    fn name_servers_for_the_host_network_apply_only_there() {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".to_owned()]);
        spec.isolation.network = Network::Host;
        assert!(!are_needed(&spec));
        spec.host_network_dns = vec![[10, 0, 0, 1].into()];
        assert!(are_needed(&spec));
        spec.names.servers = vec![[10, 0, 0, 2].into()];
        let host_file = "nameserver 127.0.0.53\nsearch example.com\n";
        assert_eq!(changes(&spec).resolv_conf(host_file), "search example.com\nnameserver 10.0.0.1\n");
        spec.isolation.network = Network::None;
        assert_eq!(changes(&spec), spec.names);
    }

    #[test]
    fn the_hosts_file_has_the_name_of_the_container() {
        let addresses: [IpAddr; 2] =
            ["10.215.0.2", "fd74:6570:7569::ad7:2"].map(|address| address.parse().unwrap());
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".to_owned()]);
        spec.hostname = Some("web".to_owned());
        assert_eq!(host_name(&spec), "web");
        let hosts = hosts(&addresses, "web");
        assert!(hosts.ends_with("\n10.215.0.2\tweb\nfd74:6570:7569::ad7:2\tweb\n"), "{hosts}");
        spec.isolation.uts = false;
        assert_ne!(host_name(&spec), "web");
    }
}

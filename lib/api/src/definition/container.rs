//! The container of an app or a job. Both define volumes and ports in the same way.

use model::docker::NetworkOwner;
use model::named_volumes::DRIVER;
use serde_json::{Number, Value};

use super::field::objects;
use super::{Field, Network, Scalars, SecretName};

objects! {
    struct Container {
        /// `DOCKER` or `MESOS`.
        kind as "type": String,
        volumes: Vec<Volume>,
        // Only in apps:
        docker: Docker,
        port_mappings as "portMappings": Vec<Port>,
        linux_info as "linuxInfo": LinuxInfo,
        // Only in jobs, though Marathon 0.6 had `image` here too:
        image: String,
        force_pull_image as "forcePullImage": bool,
        parameters: Vec<Parameter>,
        network: String,
        network_name as "networkName": String,
        network_infos as "networkInfos": Vec<Network>,
    }
    struct Docker {
        image: String,
        force_pull_image as "forcePullImage": bool,
        pull_config as "pullConfig": SecretName,
        privileged: bool,
        parameters: Vec<Parameter>,
        // The format before Marathon 1.5:
        network: String,
        port_mappings as "portMappings": Vec<Port>,
    }
    struct LinuxInfo { seccomp: Seccomp }
    struct Seccomp { profile_name as "profileName": String, unconfined: bool }
    /// An option of `docker run`.
    struct Parameter { key: String, value: String }
    /// Each is a number or `"unlimited"`.
    struct ResourceLimits { cpus: Value, mem: Value }

    /// A port definition, which has `port`, or a port mapping.
    struct Port {
        name: String,
        protocol: String,
        port: u16,
        container_port as "containerPort": u16,
        host_port as "hostPort": u16,
        network_names as "networkNames": Vec<String>,
        labels: Scalars,
    }

    struct Volume {
        container_path as "containerPath": String,
        mode: String,
        host_path as "hostPath": String,
        external: External,
        persistent: Persistent,
        image: String,
        secret: String,
        file_mode as "fileMode": String,
    }
    /// A named volume.
    struct External { name: String, provider: String, options: Scalars, shared: bool }
    struct Persistent { size: Number }
}

impl Container {
    /// Its Docker parameters. A job has them outside of `docker`.
    pub fn docker_parameters(&self) -> &[Parameter] {
        self.docker.get().map_or(&self.parameters, |docker| &docker.parameters).items()
    }

    /// The app in whose network namespace it runs.
    pub fn network_owner(&self) -> Option<NetworkOwner> {
        let parameters = self.docker_parameters().iter();
        NetworkOwner::find(parameters.map(|parameter| (parameter.key.as_str(), parameter.value.as_str())))
    }

    /// Gives a container without an image and a type the type MESOS, the only one that needs no image.
    pub fn default_to_mesos(&mut self) {
        if !self.docker.is_set() && !self.image.is_set() && !self.kind.is_set() {
            self.kind = "MESOS".into();
        }
    }

    /// Sets the networks of a job. `mode` is `HOST`, `BRIDGE` or `USER`.
    pub fn set_job_networks(&mut self, mode: &str, names: &[impl AsRef<str>]) {
        self.network_name.clear();
        self.network = mode.into();
        self.network_infos =
            names.iter().map(|name| Network { name: name.as_ref().into(), ..Network::default() }).collect();
    }
}

impl Field<Container> {
    pub fn volumes(&self) -> &[Volume] {
        self.get().map_or(&[], |container| container.volumes.items())
    }
}

impl Port {
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.get()?.get(key)?.as_str()
    }

    /// A port definition; 0 means any port.
    pub fn on_host(port: u16) -> Port {
        Port { port: port.into(), ..Port::default() }
    }

    /// A port mapping of an app in these overlay networks. Marathon: with several networks, it must name one.
    pub fn mapped(host: Option<u16>, container: u16, networks: &[String]) -> Port {
        let network_names = (networks.len() > 1).then(|| networks[..1].to_vec()).into();
        Port { host_port: host.into(), container_port: container.into(), network_names, ..Port::default() }
    }
}

impl Volume {
    /// A mount point whose source is yet to be set.
    pub fn at(path: &str, is_writable: bool) -> Volume {
        let mode = if is_writable { "RW" } else { "RO" };
        Volume { container_path: path.into(), mode: mode.into(), ..Volume::default() }
    }

    /// A file with the value of an entry of `secrets`.
    pub fn secret_file(path: &str, secret: &str) -> Volume {
        Volume { container_path: path.into(), secret: secret.into(), ..Volume::default() }
    }

    /// Its name if it is a persistent volume.
    pub fn persistent_name(&self) -> Option<&str> {
        self.persistent.get().map(|_| self.container_path.as_str())
    }

    /// Its name if it is a named volume.
    pub fn external_name(&self) -> Option<&str> {
        self.external.get().map(|external| external.name.as_str())
    }
}

impl External {
    /// Sets an option of the driver, such as `create`.
    pub fn set_option(&mut self, name: &str, value: bool) {
        self.options.edit().insert(format!("dvdi/{name}"), value.to_string().into());
    }

    /// Mounts a directory or file of the volume in place of the whole volume. The path must pass
    /// [`model::named_volumes::parse_subpath`]. The agent follows no symlinks, creates a missing directory, and copies
    /// nothing from the container's image.
    ///
    /// The files of a project are described as for a mount of the *whole* volume at the same mount point: secret files,
    /// the labels of [`model::project_files`] and the image at its `SOURCE_PREFIX` are relative to the volume's top. They
    /// are copied before the subpath is resolved. A mount brings [only](model::project_files::CopiedDirectory::only) the
    /// files of its subpath.
    pub fn set_subpath(&mut self, subpath: &str) {
        self.options.edit().insert("dvdi/subpath".to_owned(), subpath.into());
    }

    /// See [`External::set_subpath`].
    pub fn subpath(&self) -> Option<&str> {
        let options = self.options.get()?;
        options.get("dvdi/subpath").or_else(|| options.get("subpath"))?.as_str()
    }

    /// A boolean option of the driver; `None` if it is missing or not a boolean.
    fn option(&self, name: &str) -> Option<bool> {
        self.options.get()?.get(&format!("dvdi/{name}"))?.as_str()?.parse().ok()
    }

    /// See [`model::named_volumes::NamedVolume::is_file`].
    pub fn is_file(&self) -> bool {
        self.option("file") == Some(true)
    }

    /// See [`model::named_volumes::NamedVolume::is_provisional`].
    pub fn is_provisional(&self) -> bool {
        self.is_file() && self.option("create") != Some(false)
    }

    pub fn new(name: &str) -> External {
        let options = Scalars::from([("dvdi/driver".to_owned(), DRIVER.into())]);
        External {
            name: name.into(),
            provider: "dvdi".into(),
            options: options.into(),
            ..External::default()
        }
    }
}

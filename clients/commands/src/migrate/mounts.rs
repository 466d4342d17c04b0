//! The data that a workload mounts, by its `volumes` or by the Docker parameters `volume` and `mount`. No I/O.

use api::definition::{Definition, External, Volume};
use model::docker::Parameters;
use model::named_volumes::named_source;
use wire::v1::volume::Mode;

pub(super) struct Mounts {
    pub host_paths: Vec<String>,
    pub written_host_paths: Vec<String>,
    /// With their full paths.
    pub named_volumes: Vec<String>,
}

impl Mounts {
    pub fn of(definition: &Definition) -> Mounts {
        let mut parameters = Parameters::default();
        for parameter in definition.parameters() {
            // The scheduler's dry run reports an invalid one.
            let _ = parameters.add(&parameter.key.text(), &parameter.value.text());
        }
        let mut whole = definition.clone();
        for mount in &parameters.run.volumes {
            let mut volume = Volume::at(&mount.container_path, mount.mode() == Mode::Rw);
            match named_source(mount) {
                Some(source) => *volume.external.edit() = External::new(&source.name),
                None => volume.host_path = mount.host_path().into(),
            }
            if let Some(container) = whole.container_mut() {
                container.volumes.edit().push(volume);
            }
        }
        Mounts {
            host_paths: whole.host_paths().map(|(path, _)| path.to_owned()).collect(),
            written_host_paths: whole.written_host_paths().map(str::to_owned).collect(),
            named_volumes: whole.named_volumes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn docker_parameters_mount_data_too() {
        let parameters = [
            ("volume", "rows:/data"),
            ("--Volume", "/srv:/srv:ro"),
            ("mount", "type=bind,src=/log,dst=/log"),
        ];
        let docker =
            json!({"parameters": parameters.map(|(key, value)| json!({"key": key, "value": value}))});
        let mounts =
            Mounts::of(&Definition::of_app(&json!({"id": "/shop/db", "container": {"docker": docker}})));
        assert_eq!(mounts.host_paths, ["/srv", "/log"]);
        assert_eq!(mounts.written_host_paths, ["/log"]);
        assert_eq!(mounts.named_volumes, ["/shop/rows"]);
    }
}

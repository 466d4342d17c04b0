//! What each form of a bind mount does with a source that is present, empty or missing, at `up` and after a reboot.

use integration::docker::{Docker, assert_same_observations, scripts};
use integration::images::{Layer, busybox};

use super::{Comparison, OBSERVATION_SECONDS, SCENARIO_SECONDS, agent_flags};

impl Comparison {
    /// Runs a stage on the server's host, since `--in_place` needs that. Docker sees the same files.
    #[track_caller]
    fn compare_binds(&self, docker: &Docker, stage: &str) {
        let Comparison { hosts, registry, site } = self;
        let images = site.user.path("images");
        let patience = testkit::timeout_secs(OBSERVATION_SECONDS).as_secs();
        let sides = [
            ("docker", docker.compose_words().join(" "), ""),
            ("tepui", "tepui compose".into(), "--in_place"),
        ];
        let runs = sides.map(|(side, compose, flags)| {
            hosts[0].spawn(&format!(
                "cp -rT '{}' {side} && cd {side}/binds && COMPOSE='{compose}' UP_FLAGS={flags} IMAGES='{}' \
                 REGISTRY={registry}/{side} PATIENCE={patience} STAGE={stage} ./steps.sh",
                scripts().display(),
                images.display()
            ))
        });
        let [theirs, ours] = runs.map(|run| run.wait_within(testkit::timeout_secs(SCENARIO_SECONDS)));
        assert_same_observations(&format!("binds at {stage}"), theirs, &ours);
    }
}

#[test]
#[ignore = "needs root, Docker"]
fn sources_are_created_and_filled_as_under_docker() {
    let state = Layer::new().owned_dir("state", 0o750, 33).owned("state/seed", 0o640, 33, "seed\n");
    let mut comparison = Comparison::start(1, &[("stateful", busybox().layer(state))]);
    let mut docker = comparison.start_docker();
    comparison.compare_binds(&docker, "up");

    docker.reboot();
    let host = &mut comparison.hosts[0];
    host.reboot();
    host.start(&format!("tepui server --agent {}", agent_flags(&comparison.registry)));
    comparison.compare_binds(&docker, "reboot");
}

//! What a builder gets and what is taken from it, with buildah and with Docker's containerd image store.

use std::collections::BTreeSet;
use std::fs;

use integration::docker::Docker;
use integration::{FreshHost, OrFail, needs};

use crate::app_commands::assert_contains;
use crate::server::site::{Site, Size, start_first_server};

const DOCKERFILE: &str = "FROM scratch\nCOPY bin /bin\nCOPY answer /\nCMD [\"/bin/sleep\", \"9999\"]\n";
/// Without the cache, two runs of a builder never yield the same digest.
const SHARED: &str = "services:
  a: {build: {no_cache: true}}
  b: {build: {no_cache: true}, image: shop-b}
  c: {build: {no_cache: true, args: [OTHER=1]}}
";
const WITH_KEYS: &str = "services:
  web:
    build:
      additional_contexts: {extra: ../extra}
      extra_hosts: {db: 192.0.2.7}
      shm_size: 7m
      ulimits: {nofile: 777}
      secrets: [key]
      network: host
      platforms: [linux/s390x, linux/amd64, linux/arm64]
      dockerfile_inline: |
        FROM scratch
        COPY bin /bin
        COPY --from=extra word /
        RUN --mount=type=secret,id=key --mount=type=secret,id=argument \\
            (cat /word /run/secrets/key /run/secrets/argument /etc/hosts /proc/mounts; echo files=$$(ulimit -n)) >/seen
    command: /bin/sleep 9999
secrets: {key: {file: ../extra/key}}
";
/// The user `user` with the password `s3cret`.
const HTPASSWD: &str = "user:$2y$05$abcdefghijklmnopqrstuuLK7U1u6pVRmL7L1BBM2aS35PSZnDXlK\n";
const UNIQUE: &str = "localhost/tepui-build";

/// A cluster of one host, a registry that requires credentials, and the project `shop` on the user's machine.
struct Workshop {
    site: Site,
    registry: String,
    /// Precedes each command, to select the builder.
    variables: String,
    builder: &'static str,
    _server: FreshHost,
}

impl Workshop {
    fn new(builder: &'static str) -> Workshop {
        needs!("docker-registry");
        let mut site = Site::new();
        let registry = format!("{}:5000", site.user.network.ip);
        let settings = format!(
            "{{version: 0.1, storage: {{filesystem: {{rootdirectory: registry}}}}, http: {{addr: '{registry}'}}, \
             auth: {{htpasswd: {{realm: test, path: htpasswd}}}}}}"
        );
        site.user.run("mkdir -p shop/bin extra && cd shop && echo one >answer && cp /bin/busybox bin");
        site.user.run("for name in sh cat sleep; do ln -s busybox shop/bin/$name; done");
        for (name, text) in
            [("registry.yml", &*settings), ("htpasswd", HTPASSWD), ("shop/Dockerfile", DOCKERFILE)]
        {
            fs::write(site.user.path(name), text).or_fail(name);
        }
        site.user.start("docker-registry serve registry.yml >registry.log 2>&1");
        let mut server = site.host(1);
        let line = format!(
            "TEPUI_READY_DELAY=0secs TEPUI_DRAIN_DELAY=0secs tepui server --agent --insecure_registries={registry}"
        );
        site.user.run(&start_first_server(&mut server, &line).login);
        site.wait_until_healthy(Size { servers: 1, agents: 1 });
        Workshop { site, registry, variables: String::new(), builder, _server: server }
    }

    fn define(&self, compose: &str) {
        fs::write(self.site.user.path("shop/compose.yaml"), compose).or_fail("compose.yaml");
    }

    /// Runs a line in the home directory, and returns both of its outputs.
    #[track_caller]
    fn expect(&self, code: i32, line: &str) -> String {
        let Workshop { variables, builder, .. } = self;
        let line = format!("export TEPUI_BUILDER={builder} {variables}; exec 2>&1; {line}");
        self.site.user.try_run(&line).expect(code).stdout.trim().to_owned()
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.expect(0, line)
    }

    fn unique_tags(&self) -> Vec<String> {
        let list = self.run(&format!("{} images", self.builder));
        let lines = list.lines().filter_map(|line| line.strip_prefix(UNIQUE)?.split_whitespace().next());
        lines.map(str::to_owned).collect()
    }

    fn check_cache_and_tags(&self) {
        let builder = self.builder;
        self.define("services: {web: {build: .}}");
        assert_contains(
            &self.run("tepui apply -f shop"),
            &[&format!("built with {builder}"), "shop: applied"],
        );
        assert_eq!(self.run("tepui exec /shop/web cat /answer"), "one");
        assert_eq!(self.unique_tags(), [""; 0]);

        // The tags of a command that was killed long ago, and of one that still runs.
        let running = format!("{}-0", self.run("date +%s"));
        for tag in ["1000-0", &running] {
            self.run(&format!("{builder} tag tepui.internal/shop/web {UNIQUE}:{tag}"));
        }
        assert_contains(&self.run("tepui apply -f shop"), &["shop: up to date"]);
        assert_eq!(self.unique_tags(), [running.as_str()]);
        let prune = if builder == "docker" { "image prune --force" } else { "rmi --prune" };
        self.run(&format!("{builder} rmi {UNIQUE}:{running} && {builder} {prune}"));
        assert_contains(&self.run("tepui apply -f shop"), &["shop: up to date"]);
    }

    fn check_shared_build(&self) {
        self.define(SHARED);
        let output = self.run("cd shop && tepui compose build --push");
        let digests = ["a", "b", "c"].map(|service| {
            let (_, rest) =
                output.split_once(&format!("pushed tepui.internal/shop/{service}@")).or_fail(&output);
            rest.split_whitespace().next()
        });
        assert_eq!(digests[0], digests[1], "{output}");
        assert_eq!(BTreeSet::from(digests).len(), 2, "{output}");
        self.run(&format!("{} inspect shop-b", self.builder));
    }

    fn check_keys(&self) {
        self.run("cd extra && for name in word key argument; do echo the-$name >$name; done");
        self.define(&WITH_KEYS.replace(", linux/amd64, linux/arm64", ""));
        assert_contains(
            &self.expect(1, "tepui apply -f shop"),
            &["build.platforms lacks the agents' platform"],
        );
        self.define(WITH_KEYS);
        self.run("tepui apply -f shop --builder_args='--secret id=argument,src=../extra/argument'");
        let seen = self.run("tepui exec /shop/web cat /seen");
        assert_contains(&seen, &["the-word", "the-key", "the-argument", "192.0.2.7", "files=777"]);
        // buildah's chroot isolation has the host's /dev/shm.
        assert!(self.builder == "buildah" || seen.contains("size=7168k"), "{seen}");
    }

    fn check_outside_registry(&self) {
        let Workshop { registry, builder, .. } = self;
        self.define("services: {a: {build: .}, b: {build: .}}");
        let push = format!("cd shop && tepui compose build --push --build_registry={registry}");
        assert_contains(&self.expect(1, &push), &["failed to push"]);
        let login = if *builder == "docker" { "docker login" } else { "buildah login --tls-verify=false" };
        self.run(&format!("echo s3cret | {login} --username=user --password-stdin {registry}"));
        let output = self.run(&push);
        for service in ["a", "b"] {
            let link = format!(
                "registry/docker/registry/v2/repositories/shop/{service}/_manifests/tags/latest/current/link"
            );
            let digest = self.run(&format!("cat {link}"));
            assert_contains(&output, &[&format!("pushed {registry}/shop/{service}@{digest:.15}")]);
        }

        self.define(&format!("services: {{a: {{build: ., image: '{registry}/named:1'}}}}"));
        self.run("cd shop && tepui compose build && tepui compose push");
        self.run("test -e registry/docker/registry/v2/repositories/named/_manifests/tags/1");
        assert_eq!(self.unique_tags(), [""; 0]);
    }

    /// The project has a Dockerfile of its own, which must not be used.
    fn check_remote_context(&self) {
        self.run(
            "cp -a shop remote && echo 'ENV WHO=remote' >>remote/Dockerfile && tar cf remote.tar -C remote .",
        );
        self.run("busybox httpd -p 127.0.0.1:8080 >/dev/null 2>&1");
        self.define("services: {web: {build: 'http://127.0.0.1:8080/remote.tar'}}");
        for flags in ["", "--builder_args='--secret id=key,src=answer'"] {
            self.run(&format!("tepui apply -f shop {flags}"));
            assert_eq!(self.run("tepui exec /shop/web -- sh -c 'echo $WHO'"), "remote");
        }
    }

    fn check_missing_image(&self) {
        let registry = &self.registry;
        // Nothing listens on this port.
        let down = registry.replace(":5000", ":5001");
        self.define(&format!("services: {{new: {{build: ., image: '{down}/app'}}}}"));
        assert_contains(
            &self.expect(1, "tepui apply -f shop"),
            &["To build the image instead, give --build"],
        );

        // The agent has no credentials.
        self.define(&format!(
            "services: {{new: {{build: ., image: '{registry}/app'}}, user: {{image: '{registry}/app:latest'}}}}"
        ));
        assert_contains(&self.expect(1, "tepui apply -f shop --no_build"), &["can't look up the image"]);
        assert_contains(&self.run("tepui apply -f shop --prune"), &["Building it instead", "shop: applied"]);
        assert_eq!(self.run("tepui exec /shop/user cat /answer"), "one");
        let again = self.run("tepui apply -f shop");
        assert!(again.contains("shop: up to date") && !again.contains("built with"), "{again}");
    }
}

#[test]
#[ignore = "needs root, current Docker"]
fn docker_builds_with_the_containerd_image_store() {
    let mut shop = Workshop::new("docker");
    let flags = ["--iptables=false", "--bridge=none", "--insecure-registry", &shop.registry];
    let docker = Docker::start_current(&shop.site.network.host(7), &flags);
    shop.variables = docker.variables();
    assert_contains(&shop.run("docker info"), &["io.containerd.snapshotter"]);
    shop.check_cache_and_tags();
    shop.check_shared_build();
    shop.check_keys();
    shop.check_outside_registry();
}

#[test]
#[ignore = "needs root"]
fn buildah_builds_only_from_its_inputs() {
    needs!("buildah");
    let mut shop = Workshop::new("buildah");
    // The test hosts' /var/lib is an overlay already.
    shop.run("mkdir -p containers /var/lib/containers && mount --bind containers /var/lib/containers");
    let settings = format!("[[registry]]\nlocation = '{}'\ninsecure = true\n", shop.registry);
    fs::write(shop.site.user.path("registries.conf"), settings).or_fail("registries.conf");
    // crun, buildah's default runtime, refuses hybrid cgroups.
    "BUILDAH_ISOLATION=chroot CONTAINERS_REGISTRIES_CONF=$HOME/registries.conf"
        .clone_into(&mut shop.variables);
    shop.check_cache_and_tags();

    // Earlier releases exported by id. Another digest would restart their services.
    let id = "$(buildah images --quiet tepui.internal/shop/web)";
    shop.run(&format!("buildah push {id} docker-archive:by-id.tar"));
    let digest = shop.run("tepui image push docker-archive:by-id.tar tepui.internal/shop/by-id 2>/dev/null");
    assert_contains(
        &shop.run("tepui app show /shop/web --json"),
        &[&format!("tepui.internal/shop/web@{digest}")],
    );

    shop.check_shared_build();
    shop.check_keys();
    shop.check_outside_registry();

    // The pull needs the settings, whose path is relative to the user's directory.
    let base = format!("FROM {}/shop/a", shop.registry);
    shop.define(&format!("services: {{web: {{build: {{pull: true, dockerfile_inline: '{base}'}}}}}}"));
    shop.run("cd shop && CONTAINERS_REGISTRIES_CONF=../registries.conf tepui compose build");

    shop.check_remote_context();
    shop.check_missing_image();
}

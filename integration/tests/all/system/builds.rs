//! From sources to running services, with real builders and the servers' registry.

use std::fs;
use std::path::PathBuf;

use integration::docker::Docker;
use integration::images::{Image, Layer, Packing, busybox};
use integration::{FreshHost, OrFail, needs, within};

use crate::app_commands::assert_contains;
use crate::server::site::{CHANGE_TIMEOUT, Site, Size, start_first_server};

const DOCKERFILE: &str = r#"FROM scratch
COPY bin /bin
ARG GREETING
ENV GREETING=$GREETING
COPY answer /
CMD ["/bin/sleep", "9999"]
"#;
const COMPOSE: &str = "services: {web: {build: {args: [GREETING=hello]}, mem_limit: 32m}}";
const WITH_DIRECTORIES: &str = "services:
  web:
    volumes: ['./site:/site:ro', './work:/work']
    user: '33:33'
secrets: {key: {file: site/key}}
";
const BUILDAH: &str = "TEPUI_BUILDER=buildah";
const SERVER: &str = "echo $$ >pid; TEPUI_READY_DELAY=0secs TEPUI_DRAIN_DELAY=0secs exec tepui server";
/// The digests of so many zeros.
const ZEROS_400_MB: &str = "sha256:6ed5e85372e488807486f4446e2a3a501d319be812e969e3de426db798cc5704";
const ZEROS_2_GB: &str = "sha256:a7c744c13cc101ed66c29f672f92455547889cc586ce6d44fe76ae824958ea51";
const IMAGES: &str = "tepui image list --cluster --json";

pub(super) fn write_project(user: &FreshHost) {
    needs!("buildah", "skopeo", "restic");
    // The test hosts' /var/lib is an overlay already.
    user.run("mkdir -p containers /var/lib/containers && mount --bind containers /var/lib/containers");
    user.run("mkdir -p shop/bin && cd shop && echo one >answer && cp /bin/busybox bin");
    user.run("for name in sh cat sleep touch; do ln -s busybox shop/bin/$name; done");
    for (name, text) in [("shop/Dockerfile", DOCKERFILE), ("shop/compose.yaml", COMPOSE)] {
        fs::write(user.path(name), text).or_fail(name);
    }
}

#[track_caller]
fn apply(user: &FreshHost) -> String {
    user.run(&format!("{BUILDAH} tepui apply -f shop 2>&1"))
}

#[track_caller]
fn assert_reads(site: &Site, files: &str, expected: &str) {
    site.wait_for(&format!("tepui exec /shop/web cat {files}"), |output| output.stdout.trim() == expected);
}

#[track_caller]
fn assert_fails(user: &FreshHost, line: &str, words: &str) {
    let output = user.try_run(line);
    assert_ne!(output.code, 0, "{line}");
    assert_eq!(
        output.stderr.lines().filter(|line| line.contains(words)).count(),
        1,
        "{line}: {}",
        output.stderr
    );
}

#[test]
#[ignore = "needs root"]
fn built_image_outlives_the_server_that_received_it_and_returns_after_a_restore() {
    let site = Site::new();
    let user = &site.user;
    let mut first = site.host(1);
    let printed = start_first_server(&mut first, SERVER);
    let join = printed.server.replace("tepui server", SERVER);
    let others = vec![site.host_with(2, &join), site.host_with(3, &join)];
    let _agent = site.host_with(4, &printed.agent);
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 3, agents: 1 });
    write_project(user);

    assert_contains(&apply(user), &["built with buildah", "shop: applied"]);
    user.run("tepui exec /shop/web touch /dev/shm/survivor && touch shop/answer");
    assert_contains(&apply(user), &["shop: up to date"]);
    user.run("tepui exec /shop/web cat /dev/shm/survivor && echo two >shop/answer");
    user.run("tepui diff -f shop && tepui apply -f shop --no_build");
    user.try_run(&format!("{BUILDAH} tepui diff -f shop --build")).expect(1);
    apply(user);
    assert_reads(&site, "/answer", "two");
    user.run("tepui app rollback /shop/web");
    assert_reads(&site, "/answer", "one");
    check_slow_link(user);

    let join = site.join_command("agent");
    user.run("tepui agents deactivate h4");
    busybox().write(&user.path("tool"));
    let address = first.network.ip;
    let login = "--dest-tls-verify=false --dest-creds=me:$(tepui context token)";
    user.run(&format!("skopeo copy {login} oci:tool:latest docker://{address}:8000/tool:1"));
    first.network.shell("ip link set eth0 down");
    drop(first);
    let new_agent = site.host_with(5, &join);
    site.wait_for("tepui agents list", |output| output.stdout.contains(&new_agent.network.ip.to_string()));
    site.wait_for("tepui run tepui.internal/tool:1 echo pulled", |output| output.stdout == "pulled\n");
    check_restore(&site, others);
}

/// The server checks the digest of what it has decoded.
fn check_slow_link(user: &FreshHost) {
    let layer = Layer::new().packed(Packing::Plain).file("text", "line\n".repeat(2 << 20));
    Image::of(layer).write(&user.path("text"));
    user.network.shell("tc qdisc add dev eth0 root tbf rate 20mbit burst 32kb latency 100ms");
    user.run("tepui image push oci:text tepui.internal/text:1");
    let sent = user.run("tc -s qdisc show dev eth0 | awk '/Sent/ { print $2 }'");
    user.network.shell("tc qdisc delete dev eth0 root");
    assert!(sent.parse::<u64>().or_fail(&sent) < 3 << 20, "{sent} bytes were sent for a layer of 10 MiB");
}

/// The image `later` is pushed to two of three servers, and after the cluster's backup.
fn check_restore(site: &Site, servers: Vec<FreshHost>) {
    let user = &site.user;
    let target = "echo passphrase-of-volumes >pass; mkdir -p target; tepui volume target set $PWD/target --passphrase_file=pass";
    site.wait_for(target, |output| output.code == 0);
    site.wait_for("tepui app list && tepui job list && tepui servers list", |output| output.code == 0);
    site.back_up();
    user.run("tepui image push oci:tool tepui.internal/shop/later:1");
    site.wait_for(&format!("{IMAGES} | jq '.images | all(.is_backed_up)'"), |output| {
        output.stdout == "true\n"
    });
    drop(servers);
    site.network.host(1).shell("ip link set eth0 up");
    let mut server = site.restore();
    start_first_server(&mut server, SERVER);
    for name in ["shop/later:1", "shop/web"] {
        site.wait_for(&skopeo_pull(&server, name), |output| output.code == 0);
    }
}

fn skopeo_pull(server: &FreshHost, name: &str) -> String {
    let login = "--src-tls-verify=false --src-creds=me:$(tepui context token)";
    format!("rm -rf copy; skopeo copy {login} docker://{}:8000/{name} oci:copy:1", server.network.ip)
}

#[test]
#[ignore = "needs root, Docker"]
fn builds_and_large_directories_are_private_and_failures_change_nothing() {
    let mut site = Site::new();
    let outside = format!("{}:5000", site.user.network.ip);
    let storage = "{filesystem: {rootdirectory: registry}}";
    let settings = format!("{{version: 0.1, storage: {storage}, http: {{addr: '{outside}'}}}}");
    fs::write(site.user.path("registry.yml"), settings).or_fail("registry.yml");
    site.user.start("docker-registry serve registry.yml >registry.log 2>&1");
    let user = &site.user;
    let mut server = site.host(1);
    let printed =
        start_first_server(&mut server, &format!("{SERVER} --agent --insecure_registries={outside}"));
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    create_team(user, "lab", "anna");
    create_team(user, "shop", "ben");
    write_project(user);

    let docker = Docker::start(&site.network.host(7), &["--insecure-registry", &outside]);
    for (flag, registry) in [(outside.as_str(), outside.as_str()), ("none", "tepui.internal")] {
        let up = format!(
            "cd shop && {} tepui compose up --build --wait --build_registry={flag} 2>&1",
            docker.variables()
        );
        assert_contains(&user.run(&up), &[&format!("built with docker; pushed {registry}/shop/web@sha256:")]);
        assert_eq!(user.run("tepui exec /shop/web -- sh -c 'echo $GREETING'"), "hello");
    }
    drop(docker);

    check_failures(&site, &server);
    check_directories(&site, &server);
    check_other_team(&site, &server);
    check_collection_during_large_push(&site, &mut server);
    check_deletion(&site);
    // The team's network is released meanwhile.
    check_dev(&site.host(2));
    check_later_team(&site);
}

/// Also selects its member's context.
fn create_team(user: &FreshHost, team: &str, member: &str) {
    user.run(&format!("tepui context use default && tepui team create {team} --members={member}"));
    let token = format!("tepui token create user --name={member} --role=edit --path=/{team}");
    user.run(&format!("tepui login --join=$({token}) --context={member}"));
}

fn check_failures(site: &Site, server: &FreshHost) {
    let user = &site.user;
    let line = format!("{BUILDAH} tepui apply -f shop");
    user.run("tepui exec /shop/web touch /dev/shm/survivor && rm shop/answer");
    let bare = "env PATH=/nonexistent $(command -v tepui)";
    assert_contains(&user.run(&format!("{bare} diff -f shop 2>&1")), &["sources were not compared"]);
    assert_fails(user, &format!("{bare} apply -f shop"), "apt-get install buildah");
    assert_fails(user, &line, "failed to build web");

    user.run("head -c 9M /dev/urandom >shop/answer && tepui team update shop --images=8MB --context=default");
    assert_fails(user, &line, "exceed their quota of 8MB");
    user.try_run("tepui team update shop --images=1TB").expect(1);
    user.run("tepui team update shop --images=10GB --context=default");

    // Each connection breaks after 2 MB.
    server.network.shell(
        "nft 'add table inet cut; add chain inet cut input { type filter hook input priority -5; }; \
         add rule inet cut input tcp dport 8000 ct original bytes > 2000000 reject with tcp reset'",
    );
    assert_fails(user, &line, "the upload was interrupted");
    server.network.shell("nft delete table inet cut");

    busybox().write(&user.path("damaged"));
    user.run("cd damaged/blobs/sha256 && echo more >>$(ls -S | head -n 1)");
    assert_fails(user, "tepui image push oci:damaged tepui.internal/shop/tool:1", "instead of sha256:");
    user.run("tepui exec /shop/web cat /dev/shm/survivor");
    assert_contains(&apply(user), &["uploaded 8", "shop: applied"]);
    user.run("echo private >shop/answer");
}

fn images_of(server: &FreshHost) -> PathBuf {
    server.state_dir().join("server/pushed-images")
}

fn check_directories(site: &Site, server: &FreshHost) {
    let user = &site.user;
    fs::write(user.path("shop/compose.override.yaml"), WITH_DIRECTORIES).or_fail("the override");
    user.run("cd shop; for d in site work; do mkdir $d; truncate -s 1M $d/large; echo 1 >$d/page; done");
    user.run("echo hush-hush >shop/site/key");
    assert_contains(&apply(user), &["packed site", "packed work"]);
    assert_reads(site, "/site/page /work/page /site/key", "1\n1\nhush-hush");
    user.try_run(&format!("grep -r hush-hush {}", images_of(server).display())).expect(1);
    assert_fails(user, "tepui exec /shop/web touch /site/new", "Read-only");
    user.run("touch shop/site/page && tepui diff -f shop");

    user.run("tepui exec /shop/web -- sh -c 'echo mine >/work/large' && echo 2 | tee shop/*/page");
    user.try_run("tepui diff -f shop").expect(1);
    apply(user);
    assert_reads(site, "/site/page /work/page /work/large", "2\n2\nmine");
    user.run("truncate -s 2M shop/work/large");
    assert_fails(user, "tepui apply -f shop --no_build", "large has changed both");
}

fn check_other_team(site: &Site, server: &FreshHost) {
    let user = &site.user;
    let pull = skopeo_pull(server, "shop/web");
    user.run(&format!("{pull} && mv copy original"));
    let digest =
        user.run("tepui image list --cluster --json | jq -r '.images[] | select(.tags != []).digest'");
    user.run("tepui context use anna");
    assert_fails(user, &pull, "denied");
    assert!(!user.run("tepui image list --cluster 2>&1").contains("shop"));
    user.try_run("tepui image push oci:original tepui.internal/shop/web").expect(1);
    for name in ["tepui.internal/shop/web".to_owned(), format!("tepui.internal/shop/web@{digest}")] {
        assert_fails(user, &format!("tepui run {name} cat /answer"), "is for /shop and all below it");
        assert_fails(user, &format!("tepui app create --id=/lab/web --image={name}"), "is for /shop");
    }
    assert_fails(user, &format!("tepui run tepui.internal/lab/web@{digest} cat /answer"), "lab/web");

    let mount = format!(
        "curl -sk -o /dev/null -w '%{{http_code}}' -X POST --oauth2-bearer $(tepui context token) \
         'https://{}:8000/v2/lab/web/blobs/uploads/?from=shop/web&mount={digest}'",
        server.network.ip
    );
    assert_eq!(user.run(&mount), "202", "it begins an upload instead");
    user.try_run("tepui image prune --cluster /shop").expect(1);

    // The other team's configuration, and so its diffIDs, with empty layers.
    user.run(
        "mkdir borrowed && cd borrowed && from=../original/blobs/sha256 \
         && manifest=$from/$(jq -r '.manifests[0].digest[7:]' ../original/index.json) \
         && cp $from/$(jq -r '.config.digest[7:]' $manifest) config.json \
         && head -c 1024 /dev/zero | gzip >layer \
         && jq '[{Config: \"config.json\", Layers: [.layers[] | \"layer\"]}]' $manifest >manifest.json \
         && tar czf ../borrowed.tgz config.json layer manifest.json",
    );
    user.run("tepui image push docker-archive:borrowed.tgz tepui.internal/lab/borrowed");
    assert_fails(user, "tepui run tepui.internal/lab/borrowed cat /answer", "Can't pull the image");
    user.run("tepui context use default");
}

/// The server starts with images that have expired, so its first collection finds no leader of Marathon or master.
fn check_collection_during_large_push(site: &Site, server: &mut FreshHost) {
    let user = &site.user;
    let list =
        format!("{IMAGES} | jq -r '.images[] | select(.name == \"tepui.internal/shop/web\").digest' | sort");
    let versions = user.run(&list);
    assert_eq!(versions.lines().count(), 3);
    busybox().write(&user.path("tool"));
    let unused = user.run(
        "tepui image push oci:tool tepui.internal/shop/tool@$(jq -r '.manifests[0].digest' tool/index.json)",
    );
    server.run("kill -KILL $(cat pid); while [ -e /proc/$(cat pid) ]; do sleep 0.1; done");
    server.run(&format!(
        "cd {}/* && jq '.repositories[].images[].stamp |= 1000000 | .uptime += 1000000000000' catalog.json >aged \
         && mv aged catalog.json && touch -d '1 month ago' blobs/*/*",
        images_of(server).display()
    ));
    server.start(&format!("{SERVER} --agent"));
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let peak_kb = || -> u64 {
        server.run("awk '/^VmHWM/ { print $2 }' /proc/$(cat pid)/status").parse().or_fail("the peak memory")
    };
    let (megabytes, digest) = if testkit::is_soak() { (2048, ZEROS_2_GB) } else { (400, ZEROS_400_MB) };
    let before = peak_kb();
    // The upload can't end before the collection has.
    let upload = user.spawn(&format!(
        "{{ head -c $(({megabytes} - 1))M /dev/zero; left=1024; \
            until [ -e collected ]; do head -c 1K /dev/zero; left=$((left - 1)); sleep 0.5; done; \
            head -c ${{left}}K /dev/zero; }} \
         | curl -fsSk -X POST -T - --oauth2-bearer $(tepui context token) \
           'https://{}:8000/v2/large/layer/blobs/uploads/?digest={digest}'; code=$?; touch sent; exit $code",
        server.network.ip
    ));
    within(CHANGE_TIMEOUT, "the upload has ended", || {
        if !user.run(&format!("sleep 0.5 && tepui app list && {IMAGES}")).contains(&unused) {
            user.run("touch collected");
        }
        user.path("sent").exists().then_some(())
    });
    upload.wait().expect(0);
    let growth = peak_kb().saturating_sub(before);
    println!("the server grew by {growth} kB");
    assert!(growth < 200 << 10, "the server grew by {growth} kB");
    assert_eq!(user.run(&list), versions);
    assert_contains(&user.run(IMAGES), &["lab/borrowed", "shop/web_files"]);
    user.run(&format!("tepui image prune --cluster /large && {}", skopeo_pull(server, "shop/web")));
}

/// What must stay exceeds the quota, and the app is stopped.
fn check_deletion(site: &Site) {
    let user = &site.user;
    user.run("tepui image quota /shop 1MB && tepui context use ben && tepui app scale /shop/web 0");
    assert_fails(user, "tepui image delete --cluster tepui.internal/shop/web", "the app /shop/web uses");
    let push = "tepui image push oci:tool tepui.internal/shop/tool:1";
    assert_fails(user, push, "tepui image prune --cluster /shop");
    user.run("tepui image quota /shop 12MB --context=default");
    user.run(&format!("tepui image prune --cluster /shop --all && {push}"));
    assert_fails(user, "cd shop && tepui app rollback web", "was pruned or deleted");
    assert_eq!(user.run("tepui image tags tepui.internal/shop/web"), "latest");
    assert_contains(&user.run("tepui team show shop"), &["of 12"]);
    assert_eq!(user.run("tepui run tepui.internal/shop/web cat /answer"), "private");
    user.run("tepui delete -f shop --volumes --yes && tepui context use default");
}

/// The agent still holds the deleted team's image.
fn check_later_team(site: &Site) {
    let user = &site.user;
    let run = "tepui run tepui.internal/shop/web cat /answer";
    site.wait_for("tepui team delete shop --force", |output| output.code == 0);
    create_team(user, "shop", "carl");
    assert_eq!(user.run(&format!("{IMAGES} | jq -c .images")), "[]");
    assert_fails(user, run, "Can't pull the image");
    user.run("tepui image push docker-archive:borrowed.tgz tepui.internal/shop/web");
    assert_fails(user, run, "Can't pull the image");
}

fn check_dev(host: &FreshHost) {
    let dev = host.spawn("tepui dev --no_ensemble");
    write_project(host);
    within(CHANGE_TIMEOUT, "tepui dev has started", || dev.stdout().contains("console at").then_some(()));
    apply(host);
    assert_eq!(host.run("tepui exec /shop/web cat /answer"), "one");
    assert_fails(host, "tepui image delete --cluster tepui.internal/shop/web", "the app /shop/web uses");

    // Neither `run` nor `scale` builds an edit.
    let compose = |verb: &str| host.run(&format!("cd shop && {BUILDAH} tepui compose {verb} 2>&1"));
    host.run("echo unfinished >shop/answer");
    compose("scale web=1");
    assert!(compose("run -T web cat /answer").ends_with("one"));

    // `run` and `up` take what `build` has made, and not a later edit.
    let named = COMPOSE.replace("mem_limit", "image: tepui.internal/shop/named, mem_limit");
    fs::write(host.path("shop/compose.yaml"), named).or_fail("compose.yaml");
    host.run("echo second >shop/answer");
    compose("build");
    compose("push");
    assert_eq!(host.run("tepui image tags tepui.internal/shop/named"), "latest");
    host.run("echo third >shop/answer");
    assert_contains(&compose("run -T web cat /answer"), &["differs from what is deployed", "second"]);
    assert_contains(&compose("up --wait"), &["uses the result of `tepui compose build`"]);
    assert_eq!(host.run("tepui exec /shop/web cat /answer"), "second");
    assert_contains(&compose("up -d"), &["it keeps its last build"]);

    // Without `image`, only `run` and `up --no-build` do.
    fs::write(host.path("shop/compose.yaml"), COMPOSE).or_fail("compose.yaml");
    compose("build");
    host.run("echo fourth >shop/answer");
    assert!(compose("run -T web cat /answer").ends_with("third"));
    compose("up --wait --no-build");
    assert_eq!(host.run("tepui exec /shop/web cat /answer"), "third");

    // `up` couldn't repeat a build that had arguments, so it keeps that one until --build.
    compose("build --build-arg EDITION=pro");
    host.run("echo fifth >shop/answer");
    for (flags, answer) in [("", "fourth"), ("", "fourth"), ("--build", "fifth"), ("", "fifth")] {
        compose(&format!("up --wait {flags}"));
        assert_eq!(host.run("tepui exec /shop/web cat /answer"), answer);
    }
    assert_contains(&compose("down --rmi local"), &["deleted the image tepui.internal/shop/web"]);
}

//! The content and owners of named volumes, for users other than root.

use integration::images::{Layer, busybox};
use integration::{Cluster, Options, needs};

fn check_owners(options: Options) {
    needs!();
    let cluster = Cluster::start_with(options);
    let files = Layer::new().dir("data").owned("data/own", 0o600, 33, "seed\n").file("data/roots", "");
    busybox().layer(files).write(&cluster.path("image"));
    let image = format!("oci:{}", cluster.path("image").display());
    let run = |user: &str, volume: &str, script: &str| {
        cluster.run(&["--quiet", user, "-v", volume, &image, "sh", "-ec", script]).expect(0).stdout
    };
    let write = "cd /data; echo more >>own; touch new; stat -c '%n %u' . *";
    assert_eq!(run("--user=web", "db:/data", write), ". 33\nnew 33\nown 33\nroots 0\n");
    let read = "cd /tmp; cat own; stat -c %u . new; ! touch other 2>/dev/null";
    assert_eq!(run("--user=root", "db:/tmp:ro", read), "seed\nmore\n33\n33\n");
    let show = "echo $MESOS_SANDBOX; test -e stdout; ls -A /mnt";
    for volume in ["db:/mnt", "db:/mnt:ro"] {
        assert_eq!(run("--user=root", volume, show), "/.sandbox\nnew\nown\nroots\n");
    }
}

#[test]
#[ignore = "needs root"]
fn a_seeded_volume_belongs_to_its_first_user() {
    check_owners(Options::default());
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root, idmapped mounts"]
    fn named_volumes_have_mapped_owners() {
        check_owners(Options::default().agent("--isolation=cgroups,namespaces,namespaces/user"));
    }
}

//! A host loses power while a deploy replaces the files of a mounted directory.

use std::fs;

use integration::images::busybox;
use integration::{OrFail, needs};
use serde_json::json;

use crate::server::site::{Site, Size, start_first_server};

const FILES: usize = 300;
/// `noauto_da_alloc` turns off ext4's flush on rename, which would hide a missing fsync.
const DISK: &str =
    "truncate --size=1G disk && mkfs.ext4 -q disk && mount -o loop,noauto_da_alloc disk /var/lib/tepui";
/// EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_LOGFLUSH: the journal reaches the disk, and unsynced data doesn't.
const POWER_CUT: &str = r#"python3 -c 'import fcntl, os, struct
fcntl.ioctl(os.open("/var/lib/tepui", os.O_RDONLY), 0x8004587d, struct.pack("I", 1))'"#;

#[test]
#[ignore = "needs root, loop devices"]
fn each_file_is_old_or_new_after_a_power_cut() {
    needs!("mkfs.ext4", "python3");
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    busybox().write(&server.path("busybox"));
    server.run(DISK);
    let start = "tepui server --agent --min_free_disk=40MB --local_image_dirs=$PWD";
    user.run(&start_first_server(&mut server, start).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });

    let image = format!("oci:{}", server.path("busybox").display());
    let service =
        json!({"image": image, "command": "sleep 999", "init": true, "volumes": ["./pages:/pages"]});
    let file = json!({"name": "site", "services": {"web": service}});
    fs::write(user.path("compose.yaml"), file.to_string()).or_fail("compose.yaml");
    let write = |text: &str| {
        user.run(&format!(
            "mkdir -p pages; for n in $(seq {FILES}); do yes {text} | head -n 1000 >pages/page$n; done"
        ));
    };
    write("old");
    user.run("tepui compose up -d");
    let first = server.run("cd /var/lib/tepui && sync -f . && find . -path '*/volumes/*/data/page1'");

    write("new");
    let _deploy = user.spawn("tepui compose up -d");
    server.run(&format!("until grep -q new /var/lib/tepui/{first}; do sleep 0.01; done; {POWER_CUT}"));

    server.run("cp disk cut && mkdir after && mount -o loop cut after");
    let contents =
        server.run(&format!("for file in $(dirname after/{first})/*; do uniq -c $file | xargs; done"));
    let count = |content: &str| contents.lines().filter(|line| *line == content).count();
    assert_eq!(count("1000 old") + count("1000 new"), FILES, "{contents}");
    assert_ne!(count("1000 new"), 0);
}

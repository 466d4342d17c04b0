//! A team's backups and archives stay within its volumes and its quota.

use std::fs;

use integration::OrFail;

use super::cluster::Cluster;

pub fn check_isolation(cluster: &Cluster) {
    for team in ["shop", "blog"] {
        let quota = "--quota=cpus:1,mem:1GiB,disk:4MiB";
        cluster.run(&format!("tepui team create {team} --members={team}-user {quota}"));
        let token = format!("tepui token create user --name={team}-user");
        cluster.run(&format!("tepui login --join=$({token}) --context={team} && tepui context use default"));
    }
    // All hosts see the directory `outside`.
    cluster.run(
        "mkdir in outside && echo private >outside/private && echo first >in/file && ln in/file in/same && \
         ln -s $PWD/outside in/link && ln -s $PWD/outside/private in/file-link && tar -C in -cf in.tar .",
    );
    cluster.run("tepui context use shop && tepui volume import files in.tar --to=a0");
    refuse_archives(cluster);
    cluster.assert_fails("tepui volume schedule /shop --every=1m", "15 minutes");
    cluster.assert_fails("tepui volume target remove", "not allowed");

    // Links stay links through a stream, and through a backup and its restore.
    cluster.run("tepui volume move files a1 --direct && tepui volume backup files");
    cluster.run("tepui volume restore files --to=a0 --yes");
    cluster.run("mkdir out && tepui volume export files | tar -C out -x && diff -r --no-dereference in out");
    assert!(cluster.run("tepui volume backups").contains("/shop/files"));
    delay_purge(cluster);
    bound_share(cluster);

    cluster.run("tepui context use blog");
    assert!(!cluster.run("tepui volume backups --json && tepui volume list --json").contains("/shop"));
    for command in [
        "backups /shop/files",
        "backups --scan",
        "restore /shop/files --as=/blog/copy --to=a0",
        "restore /shop/files --backup=latest --to=a0 --yes",
        "import /shop/files in.tar --to=a0 --yes",
        "purge /shop/files --backups --yes",
    ] {
        cluster.assert_fails(&format!("tepui volume {command}"), "not allowed");
    }
    cluster.assert_fails("tepui volume restore files --as=/blog/copy --context=shop", "not allowed");

    cluster.run("tepui context use default && tepui volume delete /shop/files");
    let refusal = cluster.site.user.try_run("tepui team delete shop").expect(1).stderr;
    assert!(refusal.contains("--backups"), "{refusal}");
    cluster.run("tepui volume purge /shop/files --backups --yes && tepui team delete shop");
    assert_eq!(cluster.target.run("find store/bucket/path-shop/snapshots -type f"), "");
}

fn delay_purge(cluster: &Cluster) {
    cluster.run("tepui volume purge files --backups --yes");
    assert_eq!(cluster.list("tepui volume backups files", "backups").len(), 1);
    let is_pending = || cluster.run("tepui status --json").contains("volume_purge_pending");
    assert!(is_pending());
    cluster.run("tepui volume purge /shop/files --cancel --context=default");
    assert!(!is_pending());
}

/// The share is as large as the disk quota, until an admin sets it.
fn bound_share(cluster: &Cluster) {
    assert_eq!(cluster.run("tepui team show shop --json | jq .backups.limit"), (4 << 20).to_string());
    cluster.assert_fails("tepui volume quota shop 1GiB", "not allowed");
    cluster.run("tepui volume quota shop 100KiB --context=default");
    cluster.run("mkdir big && head -c 200K /dev/urandom >big/file && tar -C big -c . | tepui volume import big --to=a0");
    cluster.assert_fails("tepui volume backup big", "tepui volume quota");
    cluster.run("tepui volume delete big && tepui volume purge /shop/big --backups --yes --context=default");
}

fn refuse_archives(cluster: &Cluster) {
    let import = "tepui volume import files --yes";
    cluster.assert_fails(&format!("{import} data.tar"), "quota");
    for (name, cause) in [("link/new", "symlink"), ("../new", "outside"), ("$PWD/outside/new", "outside")] {
        let archive = format!("tar -P -C in --transform=\"s,^file$,{name},\" -c link file");
        cluster.assert_fails(&format!("{archive} | {import}"), cause);
    }
    assert_eq!(fs::read_dir(cluster.site.user.path("outside")).or_fail("the directory").count(), 1);
}

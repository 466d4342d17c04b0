//! Teams that write without end on the small disk of a one-host cluster.

use integration::images::busybox;

use super::site::{Site, Size, start_first_server};
use super::traffic::{Https, Traffic};

/// About 20 MB per second.
const ENDLESS: &str = "while :; do head -c 2000000 /dev/zero; sleep 0.1; done";

#[test]
#[ignore = "needs root"]
fn endless_writers_are_stopped_while_another_team_deploys_and_serves() {
    let site = Site::new();
    let mut server = site.host(1);
    let image = server.path("busybox");
    busybox().write(&image);
    server.run("mount -t tmpfs -o size=300m,mode=755 none /var/lib/tepui");
    let start =
        format!("tepui server --agent --resources='cpus:4;disk:200' --local_image_dirs={}", image.display());
    let admin = &site.user;
    admin.run(&start_first_server(&mut server, &start).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    admin.run("tepui team create shop --quota=disk:20MiB && tepui team create lab && tepui team create bank");
    let small = format!("--image=oci:{} --cpus=0.1 --mem=256", image.display());
    let deploy = |name: &str| {
        admin.run(&format!(
            "tepui app create --id=/bank/{name} {small} --expose={name}.example \
             --command='echo open >/tmp/index.html; exec httpd -f -h /tmp -p $PORT'"
        ));
        let request = Https::ingress(admin, &format!("{name}.example"), server.network.ip);
        integration::eventually("the app is served", || (request.send().status == 200).then_some(()));
        request
    };
    let traffic = Traffic::start(deploy("web"), "open");

    let run =
        |flags: &str, command: &str| format!("tepui run --role=shop {small} {flags} -- sh -c '{command}'");
    let logged = admin.try_run(&(run("", ENDLESS) + " >/dev/null"));
    assert!(logged.stderr.contains("exceeds its quota (20MB)"), "{}", logged.stderr);
    let deleted = admin.try_run(&run("", &format!("exec >/tmp/big; rm /tmp/big; {ENDLESS}")));
    assert!(deleted.stderr.contains("exceeds its quota (20MB)"), "{}", deleted.stderr);
    for team in ["shop", "lab"] {
        admin.run(&format!(
            "tepui app create --id=/{team}/fill {small} --volume=data:/data --wait=false \
             --command='echo kept >/data/first; {ENDLESS} >>/data/big'"
        ));
    }
    site.wait_for("tepui status", |status| {
        status.stdout.contains("Disk usage of /shop") && status.stdout.contains("Disk usage of /lab")
    });
    deploy("second");
    let refused = admin.try_run(&run("-v data:/data", "true"));
    assert!(refused.code != 0 && refused.stderr.contains("--ulimit=fsize=0"), "{}", refused.stderr);

    admin.run("tepui app delete /shop/fill");
    assert_eq!(admin.run(&run("--ulimit=fsize=0 -v data:/data", "cat /data/first; rm /data/big")), "kept");
    site.wait_for(&run("-v data:/data", "echo more >/data/second"), |output| output.code == 0);
    traffic.assert_none_failed();
}

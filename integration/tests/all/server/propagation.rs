//! What a container sees of a disk that its host mounts later below a read-only path.

use std::fs;

use integration::OrFail;
use integration::images::busybox;

use super::site::{Site, Size, start_first_server};

const COMPOSE_FILE: &str = "services:
  viewer:
    image: oci:${HOME}/image
    command: sleep 999
    volumes: ['/srv:/private:ro', '/srv:/slave:ro,rslave']
";
/// Prints the paths at which the container sees the photo, once the host has mounted it.
const FIND_PHOTO: &str =
    "echo waiting; until [ -e /private/go ]; do sleep 0.1; done; echo /*/disk/later/photo";

#[test]
#[ignore = "needs root"]
fn later_mounts_reach_a_read_only_path_only_on_request() {
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    // Systemd makes all mounts shared. The later one is below a mount inside the volume.
    server.run(
        "mount -t tmpfs --make-shared srv /srv && mkdir /srv/disk && mount -t tmpfs disk /srv/disk && mkdir /srv/disk/later",
    );
    let line = format!("tepui server --agent --local_image_dirs={}", user.path("").display());
    user.run(&start_first_server(&mut server, &line).login);
    busybox().write(&user.path("image"));
    fs::write(user.path("compose.yaml"), COMPOSE_FILE).or_fail("compose.yaml");
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    user.run("tepui compose up -d");

    let viewers = [
        ("tepui compose exec -T viewer", "/slave"),
        ("tepui compose run -T --rm viewer", "/slave"),
        ("tepui run -v /srv:/private:ro --image=oci:$HOME/image --", "/*"),
        (
            r#"tepui run -v /srv:/private:ro -l 'tepui.propagation=["/private"]' --image=oci:$HOME/image --"#,
            "/private",
        ),
    ];
    let commands = viewers.map(|(command, _)| user.spawn(&format!("{command} sh -c '{FIND_PHOTO}'")));
    integration::eventually("all containers run", || {
        commands.iter().all(|command| command.stdout().contains("waiting")).then_some(())
    });
    server.run("mount -t tmpfs later /srv/disk/later && touch /srv/disk/later/photo /srv/go");

    for (command, (line, path)) in commands.into_iter().zip(viewers) {
        assert_eq!(command.wait().expect(0).stdout, format!("waiting\n{path}/disk/later/photo\n"), "{line}");
    }
}

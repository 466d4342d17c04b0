//! What Docker has no counterpart for: a team's replica volumes on two agents, the trash, and copies of project files.

use std::fs;

use integration::{OrFail, needs};

use super::{Comparison, images};
use crate::app_commands::assert_contains;

const SHOP: &str = "services:
  db:
    image: IMAGE
    entrypoint: [sh, -c, 'echo $$HOSTNAME >>/state/starts; echo starts $$(cat /state/starts); exec sleep 1000']
  app:
    image: IMAGE
    entrypoint: [sleep, '1000']
    read_only: true
    volumes: [./src:/src, ./conf:/conf:ro]
";

#[test]
#[ignore = "needs root"]
fn replica_volumes_and_changed_project_files_are_never_lost() {
    needs!();
    let cluster = Comparison::start(2, &[("declaring", images::declaring("1"))]);
    let site = &cluster.site;
    let user = &site.user;
    let image = format!("{}/declaring", cluster.registry);
    fs::write(user.path("compose.yaml"), SHOP.replace("IMAGE", &image)).or_fail("compose.yaml");
    user.run(&format!("skopeo copy -q --dest-tls-verify=false oci:images/declaring docker://{image}"));
    user.run("tepui team create acme --members=dev --quota=cpus:2,mem:2GiB");
    user.run("echo COMPOSE_PROJECT_NAME=acme/shop >.env");
    user.run("mkdir -p src/lib conf && echo 1 | tee src/notes src/lib/code conf/a && tepui apply");
    let inside =
        |line: &str| user.try_run(&format!("tepui exec acme/shop/app sh -c '{line}'")).expect(0).stdout;
    let wait_for_log =
        |line: &str| site.wait_for("tepui app logs acme/shop/db", |log| log.stdout.contains(line));

    inside("echo mine >/src/notes && touch /src/lib/new /state/new");
    user.run("tepui compose run --rm -T --entrypoint sh app -c 'test ! -e /state/new && touch /state/seed'");
    let refused = user.try_run("echo 2 | tee src/notes src/lib/code && tepui apply").expect(1);
    assert_contains(&refused.stderr, &["notes has changed both in the project and in the volume"]);
    assert_eq!(inside("cat /src/notes /src/lib/code"), "mine\n1\n");
    user.run("rm src/notes && tepui apply");
    assert_eq!(inside("cat /src/notes /src/lib/code"), "mine\n2\n");
    user.run("rm -r src && tepui diff && tepui app rollback acme/shop/app");
    assert_eq!(inside("cat /src/notes /src/lib/code"), "mine\n1\n");

    user.run("for count in 3 1 3; do tepui app scale acme/shop/db $count || exit; done");
    for line in ["starts db\n", "starts db-2 db-2\n", "starts db-3 db-3\n"] {
        wait_for_log(line);
    }
    user.run("tepui delete && tepui volume restore /acme/shop/anon.db_state.1 && tepui apply");
    wait_for_log("starts db db\n");
    inside("test ! -e /state/new && grep mine /src/notes");
    user.run("tepui compose down -v && mkdir src && echo 3 >src/notes");
    user.try_run("tepui compose up -d app").expect(1);
    let read = "tepui compose run -T --no-deps --entrypoint cat app /src/notes";
    assert_eq!(user.try_run(read).expect(0).stdout, "mine\n");
    user.run("tepui compose up -d --overwrite_files app");
    assert_eq!(inside("cat /src/notes"), "3\n");

    inside("head -c 9 /dev/zero >/src/table && echo mine >/src/notes");
    assert_contains(
        &user.run("tepui compose up -d --overwrite_files app"),
        &["keeps 1 file (notes) as changed"],
    );
    let refused = user.try_run("echo 4 >src/table && tepui compose up -d --overwrite_files app").expect(1);
    let advice =
        refused.stderr.split('`').find(|part| part.contains("volume delete")).or_fail(&refused.stderr);
    user.run(&format!("{advice} && tepui compose up -d app"));
    assert_eq!(inside("cat /src/*"), "3\n4\n");

    let deleted = user.try_run("tepui delete && tepui delete -p acme/shop --volumes --yes").expect(0);
    assert_contains(&deleted.stdout, &["- volume /acme/shop/bind.src on "]);
}

//! `tepui apply`, `diff` and `delete` with native definitions, against a cluster of `tepui dev`.

use std::fs;

use integration::{CommandOutput, OrFail, needs};

use crate::app_commands::{Dev, assert_contains};

const DATABASE: &str = "
id: /shop/db
cmd: echo start >>data/starts; cp data/starts OUT; exec sleep 1000
cpus: 0.01
mem: 32
container: {type: MESOS, volumes: [{containerPath: data, mode: RW, persistent: {size: 8}}]}
";
const OTHERS: &str = "
- {name: report, parents: [nightly], command: 'true'}
- {name: nightly, schedule: 30 2 * * *, command: 'true'}
- {kind: network, name: blue}
- id: /shop
  apps:
    - {id: web, cmd: sleep 1000, instances: 0, networks: [{name: blue}], container: {type: MESOS}}
";

#[track_caller]
fn run(dev: &Dev, line: &str, code: i32) -> CommandOutput {
    dev.start_stack_command(&line.split(' ').collect::<Vec<_>>()).wait().expect(code)
}

#[test]
#[ignore = "needs root"]
fn a_native_stack_is_applied_pruned_and_deleted() {
    needs!();
    let dev = Dev::start();
    let directory = dev.env.dir().join("shop");
    fs::create_dir(&directory).or_fail("the stack's directory");
    let write = |name: &str, text: &str| fs::write(directory.join(name), text).or_fail(name);
    let starts = dev.env.dir().join("starts");
    write("db.yaml", &DATABASE.replace("OUT", &starts.display().to_string()));
    write("others.yml", &OTHERS.replace("instances: 0", "instances: none").replace("30 2", "99 2"));
    let errors = run(&dev, "apply -f shop", 1).stderr;
    assert_contains(
        &errors,
        &["others.yml:3: job nightly: schedule: ", "others.yml:7: app /shop/web: instances: "],
    );
    run(&dev, "diff -f shop", 2);

    write("others.yml", OTHERS);
    let created = "+ app /shop/db\n+ job report\n+ job nightly\n+ network blue\n+ app /shop/web\n";
    assert_eq!(run(&dev, "diff -f shop", 1).stdout, created);
    assert_contains(&run(&dev, "apply -f shop", 0).stdout, &["/shop/db: 1 instance runs", "shop: applied"]);
    assert_eq!(run(&dev, "apply -f shop", 0).stdout, "shop: up to date\n");
    assert_contains(&run(&dev, "apply -f shop -p blog", 1).stderr, &["belongs to the stack shop; --adopt"]);

    let partial = run(&dev, "diff -f shop/db.yaml --prune", 0).stderr;
    assert_contains(&partial, &["job report stays, because shop/others.yml defines it"]);
    write("others.yml", "");
    assert_contains(&run(&dev, "apply -f shop --prune", 1).stderr, &["others.yml: the file is empty"]);
    write("others.yml", "kind: Deployment");
    assert_contains(&run(&dev, "delete -f shop/others.yml", 1).stderr, &["kind: expected app"]);

    write("others.yml", "[]");
    assert_contains(&run(&dev, "diff -f shop", 0).stderr, &["job report is no longer in the files"]);
    let pruned = run(&dev, "apply -f shop --prune", 0).stdout;
    assert_eq!(pruned, "- job report\n- job nightly\n- app /shop/web\n- network blue\nshop: applied\n");

    assert_contains(&run(&dev, "delete -f shop", 0).stdout, &["~ app /shop/db: scaled to 0"]);
    run(&dev, "apply -f shop", 0);
    integration::eventually("the database has its data again", || {
        (fs::read_to_string(&starts).ok()? == "start\nstart\n").then_some(())
    });
    assert_contains(&run(&dev, "delete -p shop --volumes", 1).stderr, &["1 volume would be destroyed"]);
    assert_contains(&run(&dev, "delete -p shop --volumes --yes", 0).stdout, &["- app /shop/db\n- volume "]);
    assert_eq!(run(&dev, "delete -p shop", 0).stdout, "shop: nothing to delete\n");
}

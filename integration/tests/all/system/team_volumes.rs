//! Named volumes of a team, on two agents and through the gateway.

use integration::eventually;
use integration::images::busybox;

use crate::server::site::{Site, Size, start_first_server};

#[test]
#[ignore = "needs root"]
fn team_workloads_follow_their_named_volumes_and_never_start_empty() {
    let site = Site::new();
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server");
    let user = &site.user;
    busybox().write(&user.path("image"));
    let image = format!("oci:{}", user.path("image").display());
    let allow = format!("--local_image_dirs={}", user.path("").display());
    let agents = [2, 3].map(|number| site.host_with(number, &format!("{} {allow}", printed.agent)));
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    for team in ["shop", "blog"] {
        user.run(&format!("tepui team create {team} --members={team}-user --quota=cpus:2,mem:1GiB"));
        let token = format!("tepui token create user --name={team}-user --role=edit --path=/{team}");
        user.run(&format!("tepui login --join=$({token}) --context={team} && tepui context use default"));
    }
    let run = |team: &str, volume: &str, script: &str| {
        user.try_run(&format!("tepui run --context={team} --quiet -v {volume}:/d {image} sh -c '{script}'"))
    };
    for _ in 0..5 {
        run("shop", "data", "echo run >>/d/log").expect(0);
    }
    assert_eq!(run("shop", "data", "grep -c run /d/log").expect(0).stdout, "5\n");
    assert_eq!(run("default", "/shop/data", "grep -c run /d/log").expect(0).stdout, "5\n");
    assert_eq!(run("blog", "data", "ls /d").expect(0).stdout, "");
    let refusal = run("blog", "shop/data", "true").expect(1).stderr;
    let why = "the volume /shop/data is for /shop and all below it, not for /blog";
    assert!(refusal.contains(why) && refusal.lines().count() == 1, "{refusal}");
    assert!(!user.run("tepui volume list --context=blog").contains("/shop"));
    user.try_run("tepui volume delete /shop/data --context=blog").expect(1);

    let [first, second] = agents.each_ref().map(|agent| agent.network.ip);
    user.run(&format!("tepui volume create /spare {first} && tepui volume delete /spare"));
    user.run(&format!("tepui volume create /spare {second}"));
    let refusal = user.try_run("tepui volume restore /spare </dev/null").expect(1).stderr;
    assert!(refusal.contains(&format!("the other copy of /spare, on {second}")), "{refusal}");
    user.run("tepui volume restore /spare --yes");
    user.run(&format!("tepui volume delete /spare@{first} && tepui volume delete /spare@{second}"));

    let refusal = user.try_run("tepui volume schedule /shop --every=1h").expect(1).stderr;
    assert!(
        refusal.contains("volume target set") && !user.run("tepui volume schedule").contains("/shop"),
        "{refusal}"
    );

    user.run("tepui context use shop && tepui volume delete data && tepui volume restore data");
    assert_eq!(run("shop", "/shop/data", "grep -c run /d/log").expect(0).stdout, "5\n");

    let app = serde_json::json!({"id": "/shop/db", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 32, "instances": 2,
        "container": {"docker": {"image": image}, "volumes": [{"containerPath": "/d", "mode": "RW", "external": {"name": "db"}}]}});
    user.run(&format!("echo '{app}' >app.json; tepui app create app.json && tepui app restart /shop/db"));
    let volumes = user.run("tepui volume list");
    assert_eq!(volumes.matches("/shop/db").count(), 1, "{volumes}");

    let elsewhere = r#"echo '{"constraints": [["hostname", "IS", "other"]]}' >move.json; tepui app update /shop/db move.json"#;
    assert!(user.try_run(elsewhere).expect(1).stderr.contains("which the constraints exclude"));

    let pod = serde_json::json!({"id": "/shop/pod", "volumes": [{"name": "d", "external": {"name": "data"}}],
        "containers": [{"name": "c", "resources": {"cpus": 0.1, "mem": 32}, "image": {"kind": "DOCKER", "id": image},
            "exec": {"command": {"shell": "echo pod >>/d/log; exec sleep 1000"}}, "volumeMounts": [{"name": "d", "mountPath": "/d"}]}]});
    user.run(&format!("echo '{pod}' >pod.json; tepui app create pod.json"));
    user.run(&format!(
        "tepui job create --name=dump --group=/shop --schedule='0 0 1 1 *' --image={image} -v /shop/data:/d \
         --command='echo job >>/d/log' && tepui job run dump"
    ));
    eventually("the lines of pod and job", || {
        (run("shop", "data", "wc -l </d/log").stdout.trim() == "7").then_some(())
    });
    site.wait_for("tepui volume list --wide", |listed| listed.stdout.contains(" /shop/pod,("));
    user.run("tepui app delete /shop/pod");

    // The data disk is not mounted, comes back, and is then lost for good.
    let directories = agents.iter().map(|agent| agent.state_dir().join("agent/volumes/named/shop%2Fdata"));
    let [data] = &directories.filter(|directory| directory.exists()).collect::<Vec<_>>()[..] else {
        panic!("not one copy")
    };
    let aside = data.with_file_name("../aside");
    std::fs::rename(data, &aside).unwrap();
    assert!(run("shop", "data", "true").expect(1).stderr.contains("tepui volume forget"));
    let is_missing = |expected| {
        site.wait_for("tepui status --json", |status| status.stdout.contains("volume_missing") == expected)
    };
    is_missing(true).expect(1);
    std::fs::rename(&aside, data).unwrap();
    is_missing(false);
    assert_eq!(run("shop", "data", "grep -c run /d/log").expect(0).stdout, "5\n");
    user.try_run("tepui volume forget data").expect(1);
    std::fs::remove_dir_all(data).unwrap();
    is_missing(true);
    user.run("tepui volume forget data");
    assert_eq!(run("shop", "data", "ls /d").expect(0).stdout, "");
}

#[test]
#[ignore = "needs root"]
fn only_an_admin_sees_and_attaches_the_directories_of_mesos() {
    let site = Site::new();
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server");
    let user = &site.user;
    busybox().write(&user.path("image"));
    let agent =
        site.host_with(2, &format!("{} --local_image_dirs={}", printed.agent, user.path("").display()));
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let old = agent.state_dir().join("agent/volumes/roles/shop/payroll#data#1");
    std::fs::create_dir_all(&old).unwrap();
    std::fs::write(old.join("rows"), "precious").unwrap();
    user.run("tepui team create shop --members=ann --quota=cpus:2,mem:1GiB,disk:1GiB");
    let token = "tepui token create user --name=ann --role=edit --path=/shop";
    user.run(&format!("tepui login --join=$({token}) --context=shop && tepui context use default"));
    user.run(&format!(
        "tepui app create --context=shop --id=/shop/db --instances=0 --cpus=0.1 --mem=32 --image=oci:{} \
         --volume=data:/db,10MiB --command='exec sleep 1000'",
        user.path("image").display()
    ));

    assert!(!user.run("tepui volume list --context=shop").contains("payroll"));
    user.try_run("tepui volume restore 'payroll#data#1' /shop/db --context=shop").expect(1);
    assert!(user.run("tepui volume list").contains("orphaned"));
    user.run("tepui volume restore 'payroll#data#1' /shop/db && tepui app scale /shop/db 1");
    assert_eq!(user.run("tepui exec --context=shop /shop/db -- cat /db/rows").trim(), "precious");
}

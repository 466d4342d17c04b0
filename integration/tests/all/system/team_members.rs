//! A team's own admin, job names and plain secret names, and a grant outside of all teams, through the gateway. Then the
//! same cluster in a browser.

use integration::images::busybox;
use serde_json::json;

use crate::server::site::{Site, Size, start_first_server};

#[test]
#[ignore = "needs root, chromium"]
fn teams_manage_their_own_members_jobs_and_secrets() {
    let site = Site::new();
    let user = &site.user;
    busybox().write(&user.path("image"));
    let image = format!("oci:{}", user.path("image").display());
    let mut server = site.host(1);
    let line = format!(
        "TEPUI_READY_DELAY=0secs tepui server --agent --local_image_dirs={}",
        user.path("").display()
    );
    user.run(&start_first_server(&mut server, &line).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    user.run(
        "tepui team create shop --admins=anna && tepui team create bank --members=ben --quota=disk:100MiB",
    );
    for (name, grant) in [("anna", ""), ("ben", ""), ("carl", "--role=edit --path=/shops")] {
        let token = format!("tepui token create user --name={name} {grant}");
        user.run(&format!("tepui login --join=$({token}) --context={name} && tepui context use default"));
    }
    assert!(user.try_run("tepui run --context=carl -- true").expect(1).stderr.contains("rule no-image"));
    user.run(&format!("tepui run --context=carl {image} true"));

    for name in ["ben", "anna"] {
        user.run(&format!("echo of-{name} | tepui secret set pw --context={name}"));
        let job = format!("tepui job create --context={name} --image={image} --secret_env=PW=pw");
        user.run(&format!("{job} --name=backup --schedule=@yearly --command='test $PW = of-{name}'"));
        user.run(&format!("{job} --name=report --parents=backup --command=true"));
        user.run(&format!("tepui job run backup --context={name}"));
    }
    site.wait_for("tepui job history report --context=anna", |output| output.stdout.contains("succe"));

    // An admin's commands take nothing from a team, and give nothing away, by mistake.
    let job = format!("tepui job create --name=backup --schedule=@weekly --image={image} --command=true");
    for (command, refusal) in [
        ("echo key | tepui secret set license", "give the whole path"),
        ("echo key | tepui secret set /pw", "would get /pw instead of /bank/pw"),
        ("tepui policy set /bank/tools --allow=no-image,host-users", "root on the agents"),
        ("tepui policy set /bank --role=other", "job /bank/backup"),
        ("tepui policy delete /bank", "--unrestricted"),
        ("tepui team create bank --members=eve", "the new members could use its data"),
        (job.as_str(), "exists in the group /bank"),
        (format!("{job} --dry_run").as_str(), "exists in the group /bank"),
    ] {
        let output = user.try_run(command);
        assert!(output.code != 0 && output.stderr.contains(refusal), "{command}: {}", output.stderr);
    }
    let unchecked = site.api(&server, "/mesos/secrets/pw").with("--request", "PUT").with("--data", "key");
    assert_eq!(unchecked.send().status, 409);
    user.run("echo old | tepui secret set /license && echo new | tepui secret set /license");

    user.run("tepui job delete report --context=anna && tepui job show report --context=ben");

    let docker = |key, value| json!({"image": image, "parameters": [{"key": key, "value": value}]});
    for (docker, why) in
        [(docker("network", "host"), "network 'host'"), (docker("volume", "bank/d:/d"), "is for /bank")]
    {
        let app = json!({"id": "/shop/web", "cmd": "true", "instances": 0, "container": {"docker": docker}});
        let refusal =
            user.try_run(&format!("echo '{app}' >app.json; tepui app create app.json --context=anna"));
        assert!(refusal.code != 0 && refusal.stderr.contains(why), "{}", refusal.stderr);
    }

    user.run("tepui team update shop --add=ben --context=anna");
    assert_eq!(
        user.run(&format!("tepui run --context=ben --quiet --secret_env=PW=pw {image} sh -c 'echo $PW'")),
        "of-ben"
    );
    user.run("tepui team show shop --context=ben && tepui team update shop --remove=ben --context=anna");
    user.try_run("tepui team show shop --context=ben").expect(1);

    user.try_run("tepui team update shop --remove=Anna").expect(1);
    user.run("tepui token create ci --name=deploy --role=edit --path=/shop");
    user.try_run("tepui team update shop --admins=dora --context=anna").expect(1);
    let handover = user.run("tepui team update shop --admins=dora --force --context=anna 2>&1");
    assert!(!handover.contains("revoked"), "{handover}");

    // A later team with the same name can't read the logs of the first.
    user.run("tepui team create lab --members=carl");
    user.run(&format!("tepui run --context=carl --role=lab --name=old {image} echo private"));
    assert!(user.run("tepui logs old --context=carl").contains("private"));
    site.wait_for("tepui team delete lab", |output| output.code == 0);
    user.run("tepui team create lab --members=carl");
    site.wait_for("tepui logs old --context=carl", |output| output.code == 1);
    assert!(user.run("tepui logs old").contains("private"));

    super::invited_viewer::check_console(&site, &server);
}

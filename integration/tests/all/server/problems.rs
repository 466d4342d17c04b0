//! The list of problems, as administrators, team members and Prometheus see it.

use std::collections::BTreeSet;

use integration::images::busybox;
use integration::{CommandOutput, FreshHost, eventually};
use serde_json::{Value, json};

use super::settings::{stop, stoppable};
use super::site::{Site, Size, start_first_server};

/// The problems in the output of `tepui status --json`, each as `KIND NAME`.
fn listed(output: &CommandOutput) -> BTreeSet<String> {
    let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    let problems = status["problems"].as_array().into_iter().flatten();
    problems
        .map(|problem| format!("{} {}", problem["kind"], problem["subject"]["name"]).replace('"', ""))
        .collect()
}

#[test]
#[ignore = "needs root"]
fn problems_of_workloads_and_hosts_are_listed_until_they_are_resolved() {
    let site = Site::new();
    let admin = &site.user;
    let wait_for = |code, expected: &[&str]| {
        site.wait_for("tepui status --json", |output| {
            output.code == code && expected.iter().all(|problem| listed(output).contains(*problem))
        })
    };
    let image = admin.path("busybox");
    busybox().write(&image);
    let image = image.display();
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, &stoppable("tepui server --ingress_wait=0secs"));
    let _agent = site.host_with(2, &format!("{} --hostname=h2 --local_image_dirs={image}", printed.agent));
    admin.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    admin.run("tepui team create shop --members=anna");
    let member = site.host(3);
    member.run(&format!("tepui login --join={}", admin.run("tepui token create user --name=anna")));

    let create = "tepui app create --mem=32 --wait=false";
    member.run(&format!("{create} --id=/shop/crash --cpus=0.1 --image=oci:{image} --command='exit 3'"));
    admin.run(&format!("{create} --id=big --cpus=500 --command='sleep 1000'"));
    admin.run(&format!(
        "{create} --id=deaf --cpus=0.1 --ports=0 --expose=deaf.example --command='sleep 1000'"
    ));
    admin.run("tepui job create --name=dump --schedule='0 0 1 1 *' --retries=0 --command='exit 4'");
    admin.try_run("tepui job run dump");
    let request = format!("curl -si -H Host:deaf.example {}", server.network.ip);
    site.wait_for(&request, |output| output.stdout.starts_with("HTTP/1.1 502"));
    wait_for(0, &["app_down /shop/crash", "app_down /big", "app_unreachable /deaf", "job_failed dump"]);
    site.wait_for("tepui status --strict", |output| {
        output.code == 1 && output.stdout.contains("500 requested")
    });
    let metrics = site.api(&server, "/cluster/metrics").send().text;
    assert!(metrics.contains(r#"mesos_tepui_problems{kind="job_failed",severity="warning"} 1"#), "{metrics}");
    let page = site.api(&server, "/ui/cluster").send().text;
    assert!(page.contains("connect to its instance") && page.contains("its last run failed"), "{page}");
    let visible = eventually("the member sees her app", || {
        Some(listed(&member.try_run("tepui status --json").expect(0))).filter(|list| !list.is_empty())
    });
    assert!(visible.iter().all(|problem| problem.ends_with(" /shop/crash")), "{visible:?}");

    admin.run("tepui agents deactivate h2");
    wait_for(1, &["no_ready_agent "]);
    admin.run("tepui agents reactivate h2 && tepui job delete dump");
    admin.run("for app in big deaf shop/crash; do tepui app delete /$app --force || exit; done");
    site.wait_for("tepui status --strict", |output| output.code == 0);

    assert_silent_agent_is_shown(&site, &mut server, &member, &image.to_string());

    stop(&server);
    server.run("umask 077; echo 'correct horse battery' >passphrase; touch backups");
    server.start(
        "tepui server --cluster_port=6055 --backup_dir=backups --backup_passphrase_file=passphrase \
         --backup_interval=10secs",
    );
    wait_for(1, &["host_cut_off h2", "backup_failed h1"]);
    assert_eq!(listed(&member.try_run("tepui status --json")), BTreeSet::new());
}

/// Stops the agent of a team's app and restarts the server, which then knows nothing of that agent's tasks.
fn assert_silent_agent_is_shown(site: &Site, server: &mut FreshHost, member: &FreshHost, image: &str) {
    let admin = &site.user;
    let line = stoppable(&format!("{} --hostname=h4 --local_image_dirs={image}", site.join_command("agent")));
    let mut agent = site.host_with(4, &line);
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    let version = admin.run("tepui --version | head -n 1 | cut -d ' ' -f 2-");
    let status = admin.run("tepui status");
    assert!(status.contains(&format!("Version:      {version} on h1, h2, h4")), "{status}");
    let unset = admin.try_run("tepui status --notify_test").expect(1);
    assert!(unset.stderr.contains("no server has a receiver"), "{}", unset.stderr);
    assert!(member.try_run("tepui status --notify_test").expect(1).stderr.contains("test notification"));

    admin.run("tepui team update shop --quota=cpus:1");
    let app = json!({
        "id": "/shop/web", "cpus": 0.1, "mem": 32, "cmd": "sleep 1000", "labels": {"tepui.stack": "shop"},
        "constraints": [["hostname", "CLUSTER", "h4"]], "container": {"docker": {"image": format!("oci:{image}")}},
    });
    admin.run(&format!("echo '{app}' | tepui app create -"));
    stop(&agent);
    let unknown = "the state of 1 instance is unknown: no response from the agent on h4";
    eventually("the stack's page is not green", || {
        let page = site.api(server, "/ui/stack/shop").send().text;
        (page.contains(unknown) && page.contains("1 needs attention")).then_some(())
    });
    site.wait_for("tepui compose -p shop start", |output| {
        output.code == 1 && output.stderr.contains("/shop/web: its agent h4 doesn't answer")
    });

    stop(server);
    server.start(&stoppable("tepui server"));
    site.wait_for("tepui status --json", |output| listed(output).contains("task_cut_off /shop/web"));
    site.wait_for("tepui agents list", |output| output.stdout.contains(" active "));
    assert!(listed(&member.try_run("tepui status --json")).contains("task_cut_off /shop/web"));
    let apps = member.try_run("tepui app list").expect(0);
    assert!(apps.stdout.contains("unknown  0/1") && apps.stderr.contains(unknown), "{apps:?}");
    assert!(member.run("tepui app show /shop/web").contains(unknown));
    assert!(member.run("tepui app explain /shop/web").contains(unknown));
    let team = member.run("tepui team show shop");
    assert!(team.contains("any tasks and data on h4"), "{team}");
    let run = member.spawn(&format!("tepui run --cpus=0.1 --mem=32 --image=oci:{image} -- true"));
    eventually("`run` explains its wait", || run.stderr().contains("waiting").then_some(()));
    assert!(run.stderr().contains("the quota of the role shop may be in use on h4"), "{}", run.stderr());

    agent.start(&line);
    run.wait().expect(0);
    site.wait_for("tepui app list", |output| output.stdout.contains("running  1/1"));
    admin.run("tepui app delete /shop/web");

    super::lost_agent::assert_stack_commands_go_on(site, server, &agent, image);
    agent.start(&line);
    site.wait_for("tepui compose -p site down --volumes", |output| {
        output.code == 0 && !output.stderr.contains("stay")
    });
}

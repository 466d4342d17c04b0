//! Logins and CI tokens within a team: invitations of existing users, what a team's admin sees, expiry, and retired keys.

use integration::{FreshHost, OrFail, needs};
use serde_json::json;

use super::site::{Site, Size, start_first_server};
use crate::authentication::token;

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no '{part}' in: {text}");
}

/// Lets the context `by` invite a user, and saves the login as the context `machine`.
fn log_in(site: &Site, by: &str, flags: &str, machine: &str) {
    let token = site.user.run(&format!("tepui token create user --context={by} {flags}"));
    site.user.run(&format!("tepui login --join={token} --context={machine} && tepui context use default"));
}

/// The logins and tokens of a name that a context sees, through a jq filter.
fn listing(context: &str, name: &str, filter: &str) -> String {
    format!(
        r#"tepui token list --json --context={context} | jq -r '.[] | select(.user.name == "{name}") | {filter}'"#
    )
}

#[test]
#[ignore = "needs root"]
fn a_team_admin_manages_logins_without_changing_roles() {
    needs!("openssl");
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    user.run(&start_first_server(&mut server, "tepui server").login);
    user.run(
        "tepui team create shop --members=carl,dora --admins=anna,erik && tepui access grant dora view /bank",
    );
    for name in ["anna", "carl", "dora", "erik"] {
        log_in(&site, "default", &format!("--name={name}"), name);
    }

    let early = user.run("tepui token create user --name=vera --context=anna");
    let again = "tepui token create user --name=vera --role=view --context=anna";
    assert_has(&user.try_run(again).expect(1).stderr, "vera has an open invitation with another role");
    let second = user.try_run(&format!("{again} --yes")).expect(0);
    let namesake = user.try_run("tepui token create user --name=dora --role=view --path=/blog").expect(1);
    assert_has(&namesake.stderr, "the invitation signs in as that user");
    user.run(&format!(
        "tepui login --join={} --context=vera && tepui context use default",
        second.stdout.trim()
    ));
    user.run(&format!("tepui login --join={early} --context=early && tepui context use default"));
    log_in(&site, "anna", "--name=vera", "laptop");
    log_in(&site, "anna", "--name=erik --path=/shop", "erik2");
    log_in(&site, "anna", "--name=new", "new");
    user.try_run("tepui token create user --name=unknown --path=/shop --context=anna").expect(2);
    let roles = r#"tepui user list | awk '$1 ~ /^(erik|new|vera)$/ {print $1, $(NF-1)}'"#;
    assert_eq!(user.run(roles), "erik admin\nnew edit\nvera view");

    let counts = "tepui user list --context=anna | awk '$1 ~ /^(carl|dora)$/ {print $2}'";
    assert_eq!(user.run(counts), "1\n?");
    assert_eq!(user.run(&listing("anna", "dora", ".id")), "");
    user.run("tepui app list --context=carl");
    let last_use = listing("anna", "carl", ".last_use.address");
    assert_eq!(user.run(&last_use), user.network.ip.to_string());
    user.run(&format!("tepui token revoke --context=anna $({})", listing("anna", "carl", ".id")));
    site.wait_for("tepui app list --context=carl", |output| output.code == 1);

    // Each way to end an admin's access names the logins that she has invited.
    log_in(&site, "erik2", "--name=carl", "carl2");
    let named = format!("tepui token revoke {}", user.run(&listing("default", "carl", ".id")));
    for command in [
        "access revoke anna /shop",
        "team update shop --remove=anna",
        "token revoke --user=anna",
        "user remove anna --force",
        "token revoke $(tepui context token --context=erik2)",
    ] {
        let output = user.run(&format!("tepui {command} 2>&1"));
        assert!(output.contains(&named) && !output.contains("login of dora"), "{command}: {output}");
    }

    user.run("tepui token create ci --name=deploy --role=edit --path=/shop --valid=3days");
    for command in
        ["token create ci --name=deploy --role=view --path=/shop", "access token deploy view /shop"]
    {
        assert_has(&user.try_run(&format!("tepui {command}")).expect(1).stderr, "its other tokens lose");
    }
    let brief = user.run("tepui token create ci --name=brief --role=edit --path=/shop --valid=1secs");
    user.run("tepui team create bank --members=ben");
    log_in(&site, "default", "--name=ben", "ben");
    for context in ["default", "dora"] {
        site.wait_for(&format!("tepui status --context={context}"), |output| {
            ["token deploy: it expires at", "token brief: it expired at"]
                .iter()
                .all(|it| output.stdout.contains(it))
        });
    }
    assert!(site.api(&server, "/ui/cluster").send().text.contains("it expires at"));
    assert!(!user.try_run("tepui status --context=ben").stdout.contains("deploy"));
    let refusal = user.try_run(&format!("TEPUI_TOKEN={brief} tepui ps")).expect(1).stderr;
    assert_has(&refusal, "replace it with `tepui token create ci --name=brief --role=edit --path=/shop`");
    user.run("tepui token create ci --name=deploy --role=edit --path=/shop");
    user.run(&format!("tepui token revoke $({})", listing("default", "brief", ".id")));
    site.wait_for("tepui status", |output| output.code == 0 && !output.stdout.contains("it expire"));
    assert!(!user.run("tepui access list").contains("brief"));
    check_ci_name(&site);
    check_last_days(&site, &server);
}

/// The name `deploy` has CI tokens at /shop.
fn check_ci_name(site: &Site) {
    let user = &site.user;
    let refusal = user.try_run("tepui token create user --name=deploy").expect(1).stderr;
    assert_has(&refusal, "belongs to a CI token");
    let removal = user.run("tepui team update shop --remove=deploy 2>&1");
    assert_has(&removal, "its pipeline will fail (ci token of deploy edit /shop)");
    site.wait_for("tepui status", |output| {
        output.stdout.contains("token deploy: its name has lost the role")
    });
    user.run("tepui access grant deploy edit /shop");
    site.wait_for("tepui status", |output| output.code == 0 && !output.stdout.contains("token deploy"));
}

/// Uses a JWT of the admin that was signed a year ago, and has a day left.
fn check_last_days(site: &Site, server: &FreshHost) {
    let user = &site.user;
    assert!(!user.try_run("tepui app list").expect(0).stderr.contains("expires"));
    let now: u64 = user.run("date +%s").parse().or_fail("the time");
    let claims = json!({"sub": "admin", "iat": now - 364 * 86_400, "exp": now + 86_400});
    let key = server.try_run("cat /var/lib/tepui/server/keys/jwt.key").expect(0).stdout;
    let jwt = token(r#"{"alg":"HS256"}"#, &claims.to_string(), &key);
    user.run(&format!("umask 077; echo {jwt} >old.jwt; cp old.jwt ~/.config/tepui/contexts/ben/token"));
    assert_has(
        &user.try_run("tepui ps --token_file=old.jwt").expect(0).stderr,
        "the token of admin expires at",
    );
    let create = "tepui token create ci --name=late --role=view --path=/shop --context=ben";
    let notes = user.try_run(create).expect(0).stderr;
    assert_has(&notes, "`tepui token create user --name=admin`");
    assert_has(&notes, "the token expires with your own credentials");
    assert_has(&user.try_run(&format!("{create} --valid=90days")).expect(1).stderr, "can't outlive");
}

#[test]
#[ignore = "needs root"]
fn a_backup_with_a_retired_token_key_is_reported_before_and_after_its_restore() {
    let site = Site::new();
    let user = &site.user;
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server");
    let agent = site.host_with(2, &printed.agent);
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    log_in(&site, "default", "--name=anna --role=view", "anna");
    site.back_up();

    user.run("tepui key rotate token --overlap=0secs");
    site.wait_for("tepui status", |output| output.stdout.contains("has the former token key"));
    assert_eq!(user.run(&listing("default", "anna", ".state")), "retired-key");
    site.wait_for(&listing("default", "admin", ".state"), |output| output.stdout.trim() == "valid");
    integration::eventually("the agent knows of the retirement", || {
        (agent.try_run("grep -q key_retired /var/lib/tepui/agent/meta/grants.json").code == 0).then_some(())
    });

    drop(server);
    let mut server = site.restore();
    start_first_server(&mut server, "tepui server");
    let status = || server.try_run("tepui status");
    integration::eventually("status reports the key", || {
        Some(status()).filter(|output| output.code == 1 && output.stdout.contains("was retired later"))
    });
    server.run("tepui key rotate token --overlap=0secs");
    integration::eventually("the report is gone", || {
        Some(status()).filter(|output| output.code == 0 && !output.stdout.contains("was retired later"))
    });
}

//! The commands of a stack while the agent of its database is lost, and its containers run on.

use std::fs;

use integration::{FreshHost, OrFail as _};
use serde_json::json;

use super::settings::{stop, stoppable};
use super::site::Site;

/// `agent` is h4, and h2 is the only other one. It stays stopped.
pub fn assert_stack_commands_go_on(site: &Site, server: &mut FreshHost, agent: &FreshHost, image: &str) {
    let user = &site.user;
    let assert_fails = |line: &str, cause: &str| {
        let output = user.try_run(line).expect(1);
        assert!(output.stderr.contains(cause), "{line}: {}", output.stderr);
    };
    let running = || user.run("tepui compose ps --status=running --services");

    let web = json!({"image": format!("oci:{image}"), "command": "sleep 1000", "mem_limit": "32m", "stop_signal": "SIGKILL"});
    let mut services = json!({"web": web, "api": web, "db": web, "report": web});
    services["report"]["x-tepui-schedule"] = json!("30 2 1 1 *");
    services["api"]["depends_on"] = json!(["db"]);
    services["db"]["volumes"] = json!(["data:/data"]);
    let stack = json!({"name": "site", "services": services, "volumes": {"data": {}}});
    fs::write(user.path("compose.yaml"), stack.to_string()).or_fail("the Compose file");
    user.run("tepui agents deactivate h2 && tepui apply && tepui agents reactivate h2");

    // The new master knows nothing of the tasks on h4.
    stop(agent);
    stop(server);
    server.start(&stoppable("tepui server --agent_ping_timeout=2secs --max_agent_ping_timeouts=3"));
    site.wait_for("tepui compose ps --status=running", |output| output.stdout.matches(" h2 ").count() == 2);

    user.run("tepui compose stop web && tepui compose start web");
    assert_fails("tepui compose stop", "/site/db: may still run on h4");
    assert_fails("tepui compose stop db", "/site/db: may still run on h4");
    assert!(user.run("tepui compose ps -a db").contains("may still run on h4"));
    assert_fails("tepui compose start", "/site/api: left as it was, since it waits for /site/db");
    assert_eq!(running(), "web");

    let down = user.try_run("tepui compose down").expect(0);
    assert!(down.stderr.contains("stays, because h4 doesn't answer"), "{}", down.stderr);
    user.run("tepui compose up -d web");
    assert_eq!(running(), "web");
    assert_fails("tepui apply", "/site/db: its agent h4 doesn't answer");
    user.run("tepui job show site-report");
    user.run("tepui compose down");
}

//! Notifications of three servers, each with a receiver on its loopback interface.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use integration::webhook::Webhook;
use integration::{FreshHost, within};
use serde_json::Value;

use super::settings::stoppable;
use super::site::{CHANGE_TIMEOUT, Site};

const PORT: u16 = 9999;
const SECRET: &str = "s3cr3t";
const DELAY: Duration = Duration::from_secs(6);

/// The receivers of the servers on the hosts 1 to 3.
pub struct Notifications<'a> {
    site: &'a Site,
    webhook: Webhook,
}

/// Kills the process of a [`stoppable`] line.
pub fn kill(host: &FreshHost) {
    host.run("kill -KILL $(cat pid) && while kill -0 $(cat pid); do sleep 0.1; done");
}

impl<'a> Notifications<'a> {
    pub fn listen(site: &'a Site) -> Notifications<'a> {
        let webhook = Webhook::default();
        for number in 1..=3 {
            site.network.host(number).run(|| webhook.listen(PORT));
        }
        Notifications { site, webhook }
    }

    /// Adds the flags to the command of a server, and lets the test kill it. The query is the one that ntfy needs.
    pub fn server_command(line: &str) -> String {
        let url = format!("http://127.0.0.1:{PORT}");
        stoppable(&format!(
            "{line} --notify_url='{url}/hooks/{SECRET}?tpl=1&m={{{{.text}}}}' --heartbeat_url={url}/ping/{SECRET} \
             --notify_delay={}secs",
            DELAY.as_secs()
        ))
    }

    /// What has been announced and not resolved, each as `KIND NAME` without a server's address.
    fn open_problems(&self) -> BTreeSet<String> {
        let names = |list: &Value| {
            let name = |problem: &Value| {
                let name = problem["subject"]["name"].as_str()?.split(' ').next()?;
                Some(format!("{} {name}", problem["kind"].as_str()?))
            };
            list.as_array().into_iter().flatten().filter_map(name).collect::<Vec<_>>()
        };
        let mut open = BTreeSet::new();
        for request in self.webhook.requests() {
            open.extend(names(&request.body["problems"]));
            let resolved = names(&request.body["resolved"]);
            open.retain(|problem| !resolved.contains(problem));
        }
        open
    }

    #[track_caller]
    fn wait_for(&self, what: &str, is_expected: impl Fn(&BTreeSet<String>) -> bool) {
        let mut printed = self.webhook.requests().len();
        within(CHANGE_TIMEOUT, what, || {
            for request in &self.webhook.requests()[printed..] {
                println!("{} {}", request.line, request.body["text"]);
                printed += 1;
            }
            is_expected(&self.open_problems()).then_some(())
        });
    }

    /// Deploys an app, then kills the agent on host 4, the sender and the quorum, and starts them again.
    pub fn assert_outages_are_reported(
        &self,
        servers: &mut [FreshHost],
        agent: &mut FreshHost,
        agent_line: &str,
    ) {
        let user = &self.site.user;
        let start = Instant::now();
        user.run("tepui app create --id=/blog --cpus=0.1 --mem=32 --command='sleep 1000'");
        // On a slow host, the first instance may rightly be reported as down.
        let must_be_silent = start.elapsed() < DELAY;
        user.run("tepui app restart /blog && tepui app delete /blog");

        self.assert_receivers_can_be_tested();
        self.webhook.set_refusing(true);
        kill(agent);
        let status =
            self.site.wait_for("tepui status", |output| output.stdout.contains("a notification is pending"));
        let failed = user.try_run("tepui status --notify_test").expect(1).stdout;
        assert!(failed.contains("failed: 503 Service Unavailable no POST /hooks/…"), "{failed}");
        self.webhook.set_refusing(false);
        self.wait_for("the agent is announced", |open| open.contains("agent_down h4"));

        kill(&servers[0]);
        self.wait_for("the sender is announced", |open| {
            open.contains("server_down h1") && !open.contains("no_leader ")
        });
        kill(&servers[1]);
        self.wait_for("the quorum is announced", |open| {
            open.contains("server_down h2") && open.contains("no_leader ")
        });
        assert!(self.open_problems().contains("agent_down h4"), "it is unknown, not resolved");

        for server in &mut servers[..2] {
            server.start(&Notifications::server_command("tepui server"));
        }
        agent.start(agent_line);
        let outages = ["agent_down h4", "server_down h1", "server_down h2", "no_leader "];
        self.wait_for("all are resolved", |open| outages.iter().all(|outage| !open.contains(*outage)));

        let requests = self.webhook.requests();
        let about_deploy = requests.iter().find(|request| request.body.to_string().contains("/blog"));
        assert!(about_deploy.is_none() || !must_be_silent, "{about_deploy:?}");
        let flags = self.site.api(&servers[2], "/mesos/flags").send().text;
        for text in servers.iter().map(FreshHost::log).chain([status.stdout, failed, flags]) {
            assert!(!text.contains(SECRET), "{text}");
        }
    }

    fn assert_receivers_can_be_tested(&self) {
        let count =
            |line: &str| self.webhook.requests().iter().filter(|request| request.line == line).count();
        assert!(count(&format!("GET /ping/{SECRET}")) >= 3, "each server sends a heartbeat at its start");
        let tested = self.site.user.run("tepui status --notify_test");
        assert_eq!(tested.matches("delivered: 200 OK ok").count(), 6, "{tested}");
        assert!(count(&format!("POST /hooks/{SECRET}?tpl=1&m={{{{.text}}}}")) >= 3);
    }
}

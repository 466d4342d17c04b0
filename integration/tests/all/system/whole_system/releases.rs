//! Releases of the whole stack, most of them bad, and their rollbacks. For these steps the stack also has a worker, which
//! takes the new version even when the web app doesn't.

use std::fs;

use integration::client::Request;
use integration::{CommandOutput, OrFail, TestCommand, eventually, within};

use super::Run;
use super::cluster::{RECORD_PID, System};
use super::plan::{Release, Rollback};
use super::workloads::{App, Identity, apply_with, find_instance, scan};
use crate::server::site::CHANGE_TIMEOUT;

const WITH_WORKER: &str = "-f compose.yaml -f worker.yaml";

/// The Compose file that gives a release its flaw.
fn flaw(release: Release) -> &'static str {
    match release {
        Release::Good => "services: {web: {mem_limit: 64m}}",
        Release::Crash => "services: {web: {command: sh -c 'exit 3'}}",
        Release::WrongPort => {
            "services: {web: {command: httpd -f -p 81, healthcheck: {test: [CMD, 'true']}}}"
        }
        Release::ClosedRoute => {
            "services:
  web:
    labels:
      traefik.http.routers.web.middlewares: unknown
      traefik.http.middlewares.unknown.plugin.example.enabled: 'true'"
        }
        Release::FailedMigration => {
            "services:
  migrate:
    image: ${IMAGE}
    command: sh -c 'exit 3'
    mem_limit: 32m
    deploy: {resources: {reservations: {cpus: '0.01'}}}
    depends_on: {worker: {condition: service_healthy}}
  web:
    depends_on: {migrate: {condition: service_completed_successfully}}"
        }
    }
}

/// If a command has succeeded, each URL that it printed without a remark must answer at once. Returns their number.
#[track_caller]
pub fn assert_urls_answer(system: &System, output: &CommandOutput) -> usize {
    if output.code != 0 {
        return 0;
    }
    let lines = output.stdout.lines();
    let urls: Vec<&str> = lines
        .filter_map(|line| line.split_once(": http://")?.1.strip_suffix(" through the gateway"))
        .collect();
    for url in &urls {
        let (host, path) = url.split_at(url.find('/').or_fail(url));
        let request = Request::new("GET", path).header("Host", host);
        let reply = request.send(system.ingress()).or_fail(url);
        assert_eq!(reply.status, 200, "{url} says {} after:\n{}", reply.text(), output.stdout);
    }
    urls.len()
}

impl Run {
    /// Applies a new release, and returns to the one before. The database runs on, and the invariants check its lines.
    pub fn release_and_roll_back(&mut self, release: Release, rollback: Rollback) {
        let files = [("worker.yaml", include_str!("worker.yaml")), ("flaw.yaml", flaw(release))];
        for (name, content) in files {
            fs::write(self.system.member.path(name), content).or_fail(name);
        }
        let version = self.expected.version.clone();
        self.apply_version(&version, WITH_WORKER).expect(0);
        let number =
            self.system.member.run("tepui compose -p shop history --format=json | jq -er '.[0].Release'");
        let database = find_instance(&self.system, App::Database).identity.task;

        let flag = if rollback == Rollback::ByApply { "--rollback" } else { "" };
        let applied = self.apply_version("next", &format!("{WITH_WORKER} -f flaw.yaml {flag}"));
        applied.expect(i32::from(release != Release::Good));
        if rollback != Rollback::ByApply {
            assert_eq!(self.defined_worker_version().as_deref(), Some("next"));
            self.interrupt_rollback(rollback, &number);
        }

        assert_eq!(self.system.member.run("tepui exec /shop/worker -- sh -c 'echo $VERSION'"), version);
        // Instances that get no more requests may still be stopping.
        eventually("all web instances run the earlier release", || {
            let web = scan(&self.system).into_iter().filter(|instance| instance.identity.app == App::Web);
            let versions: Vec<String> = web.map(|instance| instance.identity.version).collect();
            (versions == self.expected.versions(App::Web)).then_some(())
        });
        let web = self.system.get_json("/marathon/v2/apps/shop/web").or_fail("the web app");
        assert_eq!(web["app"]["env"]["VERSION"], version);
        assert_eq!(find_instance(&self.system, App::Database).identity.task, database);
        self.apply_version(&version, "--prune").expect(0);
    }

    fn apply_version(&self, version: &str, flags: &str) -> CommandOutput {
        self.finish(apply_with(&self.system, version, self.expected.instances, flags))
    }

    fn finish(&self, command: TestCommand) -> CommandOutput {
        let output = command.wait_within(testkit::timeout(CHANGE_TIMEOUT));
        println!("{}{}", output.stdout, output.stderr);
        assert_urls_answer(&self.system, &output);
        output
    }

    fn defined_worker_version(&self) -> Option<String> {
        let worker = self.system.get_json("/marathon/v2/apps/shop/worker").ok()?;
        worker["app"]["env"]["VERSION"].as_str().map(str::to_owned)
    }

    /// Interrupts a rollback once it has changed the worker. If it fails, a rollback to release `number` must finish it.
    fn interrupt_rollback(&mut self, rollback: Rollback, number: &str) {
        let mut first = self.system.member.spawn(&format!("{RECORD_PID} tepui rollback -p shop"));
        eventually("the rollback has changed the worker", || {
            let has_exited = !first.runs();
            let is_changed = self.defined_worker_version()? == self.expected.version;
            assert!(is_changed || !has_exited, "{}{}", first.stdout(), first.stderr());
            is_changed.then_some(())
        });
        if rollback == Rollback::WithKilledCli {
            // It may have finished meanwhile.
            self.system.member.try_run("kill -KILL $(cat service.pid)");
        } else {
            self.kill_server();
            // The command may have succeeded just before the server, and so the ingress, went down.
            eventually("the ingress is back", || {
                Identity::fetch(&App::Web.request("GET", "/"), self.system.ingress()).ok()
            });
        }
        let has_succeeded = self.finish(first).code == 0;
        // The ingress starts from its state file, before the agents and schedulers are back.
        within(CHANGE_TIMEOUT, "all agents are active", || {
            let agents = self.system.registered_agents().ok()?;
            self.system.hostnames.iter().all(|name| agents.get(name) == Some(&true)).then_some(())
        });
        within(CHANGE_TIMEOUT, "the schedulers answer", || {
            (self.system.member.try_run("tepui app list && tepui job list").code == 0).then_some(())
        });
        if has_succeeded {
            return;
        }
        // The long form waits until the lease of the first command has expired.
        let flag = if testkit::is_soak() { "" } else { "--force_unlock" };
        self.finish(self.system.member.spawn(&format!("tepui rollback -p shop {number} {flag}"))).expect(0);
    }
}

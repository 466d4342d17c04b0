//! What the team's member does to the apps, and the admin to the cluster.

use integration::{TestCommand, eventually};

use super::Run;
use super::workloads::{App, BROKEN_VERSION, QUOTA_INSTANCES, apply, scan};

impl Run {
    pub fn apply_expected(&self) {
        apply(&self.system, &self.expected.version, self.expected.instances).wait().expect(0);
    }

    fn roll_back(&self) {
        self.system.member.run("tepui app rollback /shop/web");
    }

    pub fn update(&mut self) {
        self.expected.version.push('+');
        self.apply_expected();
    }

    pub fn update_and_roll_back(&mut self) {
        let version = self.expected.version.clone();
        self.update();
        self.converge();
        self.roll_back();
        self.expected.version = version;
    }

    /// The old instances keep all traffic until the update is rolled back.
    pub fn update_to_broken_version(&mut self) {
        let stuck = apply(&self.system, BROKEN_VERSION, self.expected.instances);
        eventually("a broken instance listens", || {
            scan(&self.system).into_iter().find(|instance| instance.identity.version == BROKEN_VERSION)
        });
        self.expected.is_deployment_stuck = true;
        self.converge();
        self.roll_back();
        self.expect_failure(stuck);
    }

    pub fn scale(&mut self, instances: usize) {
        self.system.member.run(&format!("tepui app scale /shop/web {instances}"));
        self.expected.instances = instances;
    }

    pub fn exceed_quota(&mut self) {
        let instances = self.expected.instances;
        let refused = apply(&self.system, &self.expected.version, QUOTA_INSTANCES + 2).wait().expect(1);
        assert!(refused.stderr.contains("the quota of shop"), "{}", refused.stderr);
        self.system.member.run(&format!("tepui app scale /shop/web {} --no-wait", QUOTA_INSTANCES + 2));
        self.expected.instances = QUOTA_INSTANCES;
        self.expected.is_deployment_stuck = true;
        self.converge();
        eventually("`app explain` names the quota", || {
            self.system.member.run("tepui app explain /shop/web").contains("quota").then_some(())
        });
        self.expected.instances = instances;
        self.apply_expected();
        self.expected.is_deployment_stuck = false;
    }

    /// Waits for a `tepui apply` whose stuck deployment was replaced.
    fn expect_failure(&mut self, stuck: TestCommand) {
        stuck.wait().expect(1);
        self.expected.is_deployment_stuck = false;
    }

    pub fn restart(&self, app: App) {
        self.system.member.run(&format!("tepui app restart {} --no-wait", app.id()));
    }

    /// Deletes the Compose stack and applies it again. The database must find its named volume.
    pub fn recreate_stack(&self) {
        self.system.member.run("tepui delete -p shop");
        eventually("the stack has no instances", || {
            self.reachable_tasks(&[App::Web, App::Database]).is_empty().then_some(())
        });
        self.apply_expected();
    }
}

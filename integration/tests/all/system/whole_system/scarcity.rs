//! What the database can't obtain again: an app waits for its memory, and the token for its image has expired.

use std::fs;

use integration::{OrFail, eventually};

use super::Run;
use super::cluster::System;
use super::plan::Target;
use super::workloads::{App, apply_with};

/// An app of another role. It fits on the database's host only without the database, and then leaves it no room.
pub const WAITING_APP: &str = "/waiting";

impl System {
    /// Stores a new, valid token for the team, as a pipeline does before it deploys.
    pub fn renew_token(&mut self) {
        self.tokens += 1;
        let user = format!("token{}", self.tokens);
        let password = self.registry.admit_only(&user);
        let address = self.registry.address();
        self.member
            .run(&format!("echo {password} | tepui image login {address} --path=/shop --username={user}"));
    }

    /// Leaves the team with an expired token, which has never pulled an image.
    pub fn expire_token(&mut self) {
        self.renew_token();
        self.registry.admit_only("nobody");
    }
}

impl Run {
    pub fn add_waiting_app(&mut self) {
        if std::mem::replace(&mut self.expected.has_waiting_app, true) {
            return;
        }

        // The pattern also matches the host after it is renamed.
        let agent = self.agent_of(Target::HostOf(App::Database));
        let admin = self.system.admin();
        admin.run(&format!(
            "tepui app create --id={WAITING_APP} --cpus=0.01 --mem=2048 --command='sleep 3600' --no-wait \
             --constraint='hostname:LIKE:agent{agent}x*'"
        ));
        eventually("the app waits for memory", || {
            let queue = self.system.get("/marathon/v2/queue?embed=lastUnusedOffers").ok()?;
            queue.contains(r#"["InsufficientMemory"]"#).then_some(())
        });
    }

    pub fn remove_waiting_app(&mut self) {
        if std::mem::take(&mut self.expected.has_waiting_app) {
            self.system.admin().run(&format!("tepui app delete {WAITING_APP} --force"));
        }
    }

    /// Updates the database to more memory, and back.
    pub fn resize_database(&mut self) {
        let file = self.system.member.path("larger.yaml");
        fs::write(&file, "services: {db: {mem_limit: 3200m}}").or_fail(file.display());
        let flags = "-f compose.yaml -f larger.yaml";
        apply_with(&self.system, &self.expected.version, self.expected.instances, flags).wait().expect(0);

        self.converge();
        self.apply_expected();
    }
}

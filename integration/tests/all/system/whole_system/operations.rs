//! What an operator does to the apps and agents.

use std::fs;
use std::process::Command;

use integration::process::check_output;
use integration::{OrFail, eventually};
use serde_json::{Value, json};

use super::Run;
use super::cluster::hostname;
use super::invariants::volume_directories;
use super::workloads::{App, BROKEN_VERSION, QUOTA_INSTANCES, scan, volume_container};

impl Run {
    fn change_web(&self, fields: &Value) {
        self.system.marathon.send("PUT", "/v2/apps/shop/web?force=true", fields).expect(200);
    }

    fn roll_back(&self) {
        self.system.app_command(&["rollback", &App::Web.id()]).expect(0);
    }

    pub fn update(&mut self) {
        self.expected.version.push('+');
        self.change_web(&json!({"env": {"VERSION": self.expected.version}}));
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
        self.change_web(&json!({"env": {"VERSION": BROKEN_VERSION}}));
        eventually("a broken instance listens", || {
            scan(&self.system).into_iter().find(|instance| instance.identity.version == BROKEN_VERSION)
        });
        self.expected.is_deployment_stuck = true;
        self.converge();
        self.roll_back();
        self.expected.is_deployment_stuck = false;
    }

    pub fn scale(&mut self, instances: usize) {
        self.change_web(&json!({"instances": instances}));
        self.expected.instances = instances;
    }

    pub fn exceed_quota(&mut self) {
        let instances = self.expected.instances;
        self.change_web(&json!({"instances": QUOTA_INSTANCES + 2}));
        self.expected.instances = QUOTA_INSTANCES;
        self.expected.is_deployment_stuck = true;
        self.converge();
        eventually("`app explain` names the quota", || {
            self.explain(App::Web).contains("quota").then_some(())
        });
        self.scale(instances);
        self.expected.is_deployment_stuck = false;
    }

    pub fn restart_database(&self) {
        self.system.marathon.send("POST", "/v2/apps/shop/db/restart", &Value::Null).expect(200);
    }

    /// The web instances move away. The database can't, and keeps running.
    pub fn drain(&mut self, agent: usize) {
        let name = hostname(agent);
        self.system.master.cli(&["agents", "drain", &name]).wait().expect(0);
        self.expected.drained = Some(agent);
        self.converge();
        eventually(format!("{name} can be reactivated"), || {
            (self.system.master.cli(&["agents", "reactivate", &name]).wait().code == 0).then_some(())
        });
        self.expected.drained = None;
    }

    /// Restores a backup of Marathon's records that lacks the newest app. That app's data must stay.
    pub fn back_up_and_restore(&mut self) {
        let records = self.system.marathon.records();
        let backup = records.with_file_name("backup");
        self.system.marathon.kill();
        check_output(Command::new("cp").arg("-a").arg(&records).arg(&backup));
        self.system.resume_marathon();

        let name = format!("newer{}", self.expected.kept_files.len());
        let app = json!({
            "id": name, "cmd": format!("touch data/{name}; exec sleep 3600"), "cpus": 0.01, "mem": 32,
            "portDefinitions": [], "container": volume_container(),
        });
        self.system.marathon.send("POST", "/v2/apps", &app).expect(201);
        let file = eventually("the newer app writes to its volume", || {
            volume_directories(&self.system)
                .iter()
                .map(|volume| volume.join(&name))
                .find(|file| file.exists())
        });
        self.expected.kept_files.push(file);

        self.system.marathon.kill();
        fs::remove_dir_all(&records).or_fail("removing Marathon's records");
        fs::rename(&backup, &records).or_fail("restoring the backup");
        self.system.resume_marathon();
    }
}

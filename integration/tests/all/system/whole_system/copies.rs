//! Old copies of the database's volume: on a clone of its host, and after a revert to a snapshot.

use integration::{OrFail, eventually};

use super::cluster::{ADD_DEFAULT_ROUTE, WORKERS, kill_service, wait_for_exit};
use super::plan::Target;
use super::volumes::DIRECTORY;
use super::workloads::{App, DATABASE_VOLUME, find_instance};
use super::{RECORD_PID, Run};

/// The first host after the server and the agents.
const SPARE_HOST: usize = WORKERS + 3;
const REVERTED: &str = "volume_reverted";

impl Run {
    /// The clone is refused, also while the original restarts. By the printed steps it joins as a new host.
    pub fn clone_host(&mut self) {
        let agent = self.agent_of(Target::HostOf(App::Database));
        let mut clone = self.system.site.host(SPARE_HOST);
        clone.network.shell(ADD_DEFAULT_ROUTE);
        clone.run(&format!(
            "tar -C {} --exclude=agent/images --exclude=agent/provisioner -c agent | tar -C /var/lib/tepui -x",
            self.system.agents[agent].state_dir().display()
        ));

        let assert_refused = |line: &str, cause: &str| {
            let refusal = clone.try_run(line).expect(1).stderr;
            assert!(refusal.contains(cause), "{refusal}");
            refusal.split('`').find(|part| part.contains("mv ")).or_fail(&refusal).to_owned()
        };
        let join = self.system.site.join_command("agent");
        assert_refused("tepui agent", "now has another address");
        let remedy = assert_refused(&join, "is running at");
        kill_service(&self.system.agents[agent]);
        assert_refused(&join, "has already joined as");
        assert_refused(&self.system.site.join_command("agent"), "a machine is still on");
        self.system.start_agent(agent, "tepui agent");

        clone.run(&remedy);
        if self.system.is_encrypted {
            clone.start_wireguard();
        }
        clone.start(&format!("{RECORD_PID} {join} --hostname=clone --resources=mem:1"));
        eventually("the clone is an agent beside its original", || {
            let agents = self.system.registered_agents().ok()?;
            (*agents.get("clone")? && *agents.get(&self.system.hostnames[agent])?).then_some(())
        });
        clone.run(&format!("test -s /var/lib/tepui/agent.copy-of-*/volumes/{DIRECTORY}/data/lines"));

        self.system.admin().run("tepui agents remove clone --force");
        wait_for_exit(&clone);
    }

    /// The volume returns to a state from before its last backup. The database waits until that backup is restored: a line
    /// that it acknowledged on the old data would count as lost.
    pub fn revert_volume(&mut self) {
        let old = find_instance(&self.system, App::Database);
        let volume = format!("/var/lib/tepui/agent/volumes/{DIRECTORY}");
        let host = &self.system.agents[old.agent];
        host.run(&format!("cp -a {volume} snapshot"));
        let backup = self.back_up_database();

        kill_service(host);
        self.kill_instance(App::Database);
        host.run(&format!("rm -r {volume} && mv snapshot {volume}"));
        self.system.start_agent(old.agent, "tepui agent");
        eventually("status names the reverted volume", || self.is_critical(REVERTED).then_some(()));
        self.system.member.try_run(&format!("tepui volume backup {DATABASE_VOLUME}")).expect(1);

        self.follow_remedies(REVERTED, "tepui volume restore", "--yes");
        self.expect_restored(&old.identity.task, old.agent, backup);
    }
}

//! Permissions: grants and ACL files in a running cluster.

mod acl_files;
mod every_route;
mod grants;
mod identities;
mod secrets;

use std::net::SocketAddr;

use integration::client::{Reply, Request};
use integration::process::CommandOutput;
use integration::scheduler::Scheduler;
use integration::task::{framework, shell, task};
use integration::{Cluster, Options, OrFail, eventually};
use serde_json::{Value, json};

use crate::authentication::{KEY, file, login};

/// All logins. `vera` may view `/shop`, `ed` may edit it, `nora` has no role.
const PEOPLE: [&str; 4] = ["ops", "vera", "ed", "nora"];
/// The word in all names, roles and files that don't belong to `/shop`.
const HIDDEN: &str = "vault";
/// With this flag of the master the frameworks belong to `ops`, and keep their subscriptions in a closed cluster.
const FRAMEWORK_LOGINS: &str = "--authenticate_http_frameworks";

/// A cluster in which one framework runs a task at `/shop/web` and one at `/vault/db`, like Marathon.
struct Shop {
    scheduler: Scheduler,
    /// A framework in the role `vault`, without tasks.
    other_scheduler: Scheduler,
    cluster: Cluster,
    agent: String,
    /// Containers of the tasks `web` and `t-hidden`.
    containers: [String; 2],
    /// Values of the header `Authorization`, in the order of [`PEOPLE`].
    logins: [String; 4],
}

/// A task with a path, which prints its name and then runs a command.
fn task_at(id: &str, path: &str, offer: &Value, command: &str) -> Value {
    let mut task = task(id, offer, shell(&format!("echo output of {path}; {command}")));
    task["name"] = path.into();
    task["labels"] = json!({"labels": [{"key": "tepui.path", "value": path}]});
    task
}

impl Shop {
    /// Starts the cluster with its tasks. Everyone is still admin.
    fn open(master_flags: &[&str], agent_flags: &[&str]) -> Shop {
        let resources = Some("cpus:8;mem:4096;cpus(vault):1;disk:1024".to_owned());
        let mut cluster = Cluster::empty(Options { resources, ..Options::default() });
        let lines = PEOPLE.map(|name| format!("{name} hush-{name}\n"));
        for (name, line) in PEOPLE.iter().zip(&lines) {
            file(&cluster, name, line);
        }
        let (all, key) = (file(&cluster, "logins", &lines.concat()), file(&cluster, "key", KEY));
        let flags = |logins: &str, more: &[&str]| -> Vec<String> {
            let file_flags =
                [format!("--{logins}={}", all.display()), format!("--jwt_secret_key={}", key.display())];
            let realms = ["--authenticate_http_readwrite", "--authenticate_http_readonly"];
            file_flags.into_iter().chain(realms.iter().chain(more).map(|flag| (*flag).to_owned())).collect()
        };
        cluster.options().master = flags("credentials", master_flags);
        cluster.options().agent = flags("http_credentials", agent_flags);
        cluster.start_master();
        cluster.launch_agent();
        let subscribe = |info| {
            if master_flags.contains(&FRAMEWORK_LOGINS) {
                Scheduler::subscribe_as(cluster.master(), info, login("ops", "hush-ops"))
            } else {
                Scheduler::subscribe(cluster.master(), info)
            }
        };
        let mut scheduler = subscribe(framework());
        let offer = scheduler.offer();
        let tasks = [("web", "/shop/web", "sleep 1000"), ("t-hidden", "/vault/db", "sleep 1000")];
        let tasks = tasks.into_iter().chain([("t-hidden-ended", "/vault/old", "exit 1")]);
        scheduler
            .launch(&offer, tasks.map(|(id, path, command)| task_at(id, path, &offer, command)).collect());
        let containers = ["web", "t-hidden"].map(|id| {
            let status = scheduler.wait_for_running(id);
            status["container_status"]["container_id"]["value"].as_str().or_fail(&status).to_owned()
        });
        scheduler.wait_for_end("t-hidden-ended");
        let mut info = framework();
        (info["name"], info["roles"]) = (json!("vault-batch"), json!([HIDDEN]));
        let other_scheduler = subscribe(info);
        other_scheduler.send(json!({"type": "SUPPRESS"}));
        let agent = offer["agent_id"]["value"].as_str().or_fail("an agent").to_owned();
        let logins = PEOPLE.map(|name| login(name, &format!("hush-{name}")));
        Shop { scheduler, other_scheduler, cluster, agent, containers, logins }
    }

    /// Starts the cluster, and replaces `everyone admin /` by grants for [`PEOPLE`].
    fn closed() -> Shop {
        let shop = Shop::open(&[FRAMEWORK_LOGINS], &[]);
        shop.grant_roles();
        shop.close();
        shop
    }

    fn grant_roles(&self) {
        for line in ["grant ops admin", "team shop ed", "grant team:shop edit /shop", "grant vera view /shop"]
        {
            self.access("ops", line).expect(0);
        }
        self.access("ops", "grant vault-keeper edit /vault").expect(0);
    }

    /// Revokes the first grant, and waits until the agent has learned of that.
    fn close(&self) {
        self.access("ops", "revoke everyone --force").expect(0);
        self.wait_for_agent_status("nora", 403);
    }

    fn wait_for_agent_status(&self, name: &str, status: u16) {
        eventually(format!("the agent answers {name} with {status}"), || {
            let request = Request::new("GET", "/state").header("Authorization", self.login(name));
            request.send(self.cluster.agent()).ok().filter(|reply| reply.status == status)
        });
    }

    fn login(&self, name: &str) -> &str {
        &self.logins[PEOPLE.iter().position(|person| *person == name).or_fail(name)]
    }

    /// Runs a command of two words, such as `task logs`, with a person's login.
    fn command(&self, name: &str, line: &str) -> CommandOutput {
        let credential = format!("--credential={}", self.cluster.path(name).display());
        let mut words: Vec<&str> = line.split(' ').collect();
        words.insert(2, &credential);
        self.cluster.cli(&words).wait()
    }

    fn access(&self, name: &str, line: &str) -> CommandOutput {
        self.command(name, &format!("access {line}"))
    }

    #[track_caller]
    fn send(&self, name: &str, to: SocketAddr, request: Request<'_>) -> Reply {
        request.header("Authorization", self.login(name)).send(to).or_fail(to)
    }

    /// GET at the master.
    #[track_caller]
    fn get(&self, name: &str, path: &str) -> Reply {
        self.send(name, self.cluster.master(), Request::new("GET", path))
    }

    /// Virtual path of a task's sandbox.
    fn sandbox(&self, task: &str) -> String {
        format!("/frameworks/{}/executors/{task}/runs/latest", self.scheduler.id())
    }
}

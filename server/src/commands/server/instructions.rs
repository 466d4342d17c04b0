//! The commands that a new cluster's first server prints.

use std::net::SocketAddr;

use authority::host_port;
use cluster::{ClusterView, NewToken, User};
use command_line::cluster_api::ClusterApi;

/// For a server that has printed no tokens.
pub const TOKEN_HINT: &str =
    "to add an agent, a server or a user, run `tepui token create agent`, `server` or `user` on this host";

/// The first tokens of a cluster, as text.
pub struct Tokens {
    pub agent: String,
    pub user: String,
    /// `None` in a rehearsal, which has only one server.
    pub server: Option<String>,
}

impl Tokens {
    /// `create` returns the text of a new token.
    pub async fn create(
        view: &ClusterView,
        create: impl AsyncFn(NewToken) -> anyhow::Result<String>,
    ) -> anyhow::Result<Tokens> {
        Ok(Tokens {
            agent: create(NewToken::agent()).await?,
            user: create(NewToken::user(User::first_admin())).await?,
            server: if view.is_rehearsal() { None } else { Some(create(NewToken::server(2)).await?) },
        })
    }

    /// `host_flags` are appended to the commands for hosts. Each token appears once, since scripts search for them.
    pub async fn instructions(&self, api: &ClusterApi, gateway: SocketAddr, host_flags: &str) -> String {
        let Tokens { agent, user, server } = self;
        // A firewall may let users reach only the first port, and hosts only the second.
        let servers =
            [gateway.port(), api.view().settings.ports.cluster].map(|port| host_port(gateway.ip(), port));
        let install = Box::pin(api.install_command(&servers)).await.map(|command| {
            format!("On a Linux machine without tepui, first install this server's binary; on a host, as root:\n  {command}\n\n")
        });
        let install = install.unwrap_or_default();

        let Some(server) = server else {
            return format!(
                "The rehearsal is running. Its console is at https://{gateway}/\n\n{install}\
                 Log in as its administrator; production's logins don't work here:\n  \
                 tepui login --join={user} --context=rehearsal\n\n\
                 Bring the volumes back:\n  tepui volume restore / --missing --context=rehearsal\n\n\
                 To run tasks on more spare hosts, run this there:\n  tepui agent --join={agent}{host_flags}\n\n\
                 The tokens are secret, and expire in 24 hours. `tepui token create` makes new ones."
            );
        };

        format!(
            "The cluster is running. Its console is at https://{gateway}/\n\n{install}\
             Run this on each host that should run tasks:\n  tepui agent --join={agent}{host_flags}\n\n\
             Run this on your own machine, to log in as the administrator:\n  tepui login --join={user}\n\n\
             For high availability, run this on two more hosts:\n  tepui server --join={server}{host_flags}\n\n\
             The tokens are secret, and expire in 24 hours. `tepui token create` makes new ones."
        )
    }
}
